"""A copy of `examples/billing` from the previous release keeps passing its own tests and its walkthrough."""

import json
import re
import signal

import pytest

from tests.support.processes import HANG_S, free_base_port, wait_for
from tests.support.releases import COMMITS, PREVIOUS, export_source
from tests.upgrades.shipped import BUILDS, Shipped, Terminal, build_named

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(600)]


@pytest.fixture(params=BUILDS)
def terminal(request, tmp_path):
    export_source(f"{COMMITS[PREVIOUS]}:examples/billing", tmp_path / "project")
    return Terminal(tmp_path / "project", build_named(request.param))


def test_its_own_tests_pass(terminal):
    done = terminal.call("python -W error manage.py test", timeout_s=5 * HANG_S)
    assert done.returncode == 0, done.stderr
    assert re.search(r"Ran [1-9]\d+ tests", done.stderr)


def test_the_walkthrough_pays_each_customer_once(terminal):
    guide, port = Shipped("examples/billing/README.md"), free_base_port(2) + 1

    def run(words, day="", mark=""):
        (line,) = (each for each in guide.commands if words in each)
        return terminal.run(line.replace(":8001", f":{port + 1}").replace("$DAY", day).replace("$MARK", mark))

    with terminal.background(f"{guide.commands[0]} --port {port}", until="billing/nightly", stop=signal.SIGTERM):
        terminal.env["FENCEPOST_CONFIG"] = ".fencepost/operator.toml"
        run("trigger")
        day = re.search(r"charge-([\d-]+)", wait_for("a charge", lambda: run("/statement")))[1]
        doubted = {"6", "8", "11"}  # the provider stores an error for 11, whose charge stays in doubt
        wait_for("the doubts", lambda: set(re.findall(r"customer-(\d+)", run("--outstanding"))) == doubted)
        run("resolve", day)
        marked = re.search(r"--as-of (\w+)", terminal.run(f"fencepost job show billing/customer-8/charge-{day}"))
        run("rerun billing/", day, marked[1])
        unpaid = ["customer-9 declined", "customer-10 declined", "customer-11 sent"]
        wait_for("the sweep", lambda: run("not_charged", day).splitlines() == unpaid, 2 * HANG_S)
        charged = [json.loads(line)["customer"] for line in run("/statement").splitlines()]
    assert sorted(charged) == list(range(1, 9))
