"""Requests work until it is killed, and prints the ID of each acknowledged run or job: `python busy_load.py CONFIG`.

It runs under every release since 0.1.0, against the definitions of `busy_cluster.py`.
"""

import itertools
import re
import sys
from contextlib import redirect_stdout
from io import StringIO

import fencepost
from fencepost.main import main


def trigger(config):
    with redirect_stdout(StringIO()) as out:
        exit_code = main(["trigger", "busy/pay", "--config", config])
    assert exit_code == 0
    return re.search(r"[0-9a-f]{8}-[0-9a-f-]{27}", out.getvalue())[0]


def acknowledged_work(config):
    if not hasattr(fencepost, "Client"):  # release 0.1.0 has no one-off jobs
        while True:
            yield trigger(config)
    with fencepost.Client.from_config(config) as client:
        for order in itertools.count():
            if order % 4 == 0:
                yield trigger(config)
            else:
                delay_s = 3 if order % 4 == 1 else 0
                yield client.submit("busy.charge", namespace="busy", id=f"Order-{order}", delay=delay_s).id


if __name__ == "__main__":
    for each in acknowledged_work(sys.argv[1]):
        sys.stdout.write(f"{each}\n")
        sys.stdout.flush()
