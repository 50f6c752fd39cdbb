"""A copy of `examples/billing` from release 0.8.0 keeps passing its own tests and its guide's walkthrough."""

import json
import re
import signal
from functools import partial

import pytest

from tests.support.processes import HANG_S, ROOT, free_base_port, wait_for
from tests.support.releases import COMMITS, export_source, release_build
from tests.upgrades.shipped import Shipped, Terminal

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(600)]

RELEASE = "0.8.0"
shipped = partial(Shipped, RELEASE)


@pytest.fixture(params=[pytest.param("current", marks=pytest.mark.gate), RELEASE])
def terminal(request, tmp_path):
    export_source(f"{COMMITS[RELEASE]}:examples/billing", tmp_path / "project")
    return Terminal(tmp_path / "project", ROOT if request.param == "current" else release_build(RELEASE))


def test_its_own_tests_pass(terminal):
    assert "Found 46 test" in terminal.run("python -W error manage.py test", timeout_s=5 * HANG_S)


def test_the_walkthrough_pays_each_customer_once(terminal):
    guide, port = shipped("docs/jobs/billing.md"), free_base_port(2) + 1

    def run(words, day=""):
        (line,) = (each for each in guide.commands if words in each)
        return terminal.run(line.replace(":8001", f":{port + 1}").replace("$DAY", day))

    with terminal.background(f"{guide.commands[0]} --port {port}", until="billing/nightly", stop=signal.SIGTERM):
        terminal.env["FENCEPOST_CONFIG"] = ".fencepost/operator.toml"
        run("trigger")
        day = re.search(r"charge-([\d-]+)", wait_for("a charge", lambda: run("/statement")))[1]
        wait_for("two doubts", lambda: set(re.findall(r"customer-(\d+)", run("--outstanding"))) == {"6", "8"})
        run("resolve", day)
        run("rerun billing/", day)
        declined = "customer-9 declined\ncustomer-10 declined\n"
        wait_for("the sweep", lambda: run("not_charged", day) == declined, 2 * HANG_S)
        charged = [json.loads(line)["customer"] for line in run("/statement").splitlines()]
    assert sorted(charged) == list(range(1, 9))
