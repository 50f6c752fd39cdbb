"""Prints the seconds that Procrastinate takes to store jobs with one `batch_defer`. Runs in the peers' environment.

Usage: python -m bench.peers.procrastinate_defer CONNINFO JOBS
"""

import sys
import time

from procrastinate import App, SyncPsycopgConnector


def charge(order: int) -> None:
    """Never runs, because there is no worker."""


if __name__ == "__main__":
    app, jobs = App(connector=SyncPsycopgConnector(conninfo=sys.argv[1])), int(sys.argv[2])
    task = app.task(name="charge")(charge)
    with app.open():
        start_s = time.perf_counter()
        stored = task.batch_defer(*({"order": n} for n in range(jobs)))
        print(time.perf_counter() - start_s)
    assert len(stored) == jobs
