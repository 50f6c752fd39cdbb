"""A copy of `examples/billing` from any release keeps passing its own tests and its guide's walkthrough."""

import json
import re
import signal
from functools import partial

import pytest

from tests.support.processes import HANG_S, ROOT, free_base_port, wait_for
from tests.support.releases import CLUSTER_VERSIONS, COMMITS, GATE_RELEASES, export_source, release_build
from tests.upgrades.shipped import Shipped, Terminal

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(600)]

TEST_COUNTS = {"0.8.0": 46, "0.9.0": 72, "0.10.0": 72}
STORED_ERRORS = {"0.8.0": [], "0.9.0": ["11"], "0.10.0": ["11"]}
"""The customers for whom the provider stores an error. The walkthrough leaves their charges in doubt."""


def examples_on_builds():
    """Yield each release's example with this build and with its own. The gate runs recent ones on this build."""
    for release in (name for name, version in CLUSTER_VERSIONS.items() if version >= 8):
        marks = pytest.mark.gate if release in GATE_RELEASES else ()
        yield pytest.param((release, "current"), id=f"{release}-on-current", marks=marks)
        yield pytest.param((release, release), id=release)


@pytest.fixture(params=list(examples_on_builds()))
def versions(request):
    """The release whose example is run, and the one that runs it."""
    return request.param


@pytest.fixture
def release(versions):
    return versions[0]


@pytest.fixture
def terminal(versions, tmp_path):
    release, build = versions
    export_source(f"{COMMITS[release]}:examples/billing", tmp_path / "project")
    return Terminal(tmp_path / "project", ROOT if build == "current" else release_build(build))


def test_its_own_tests_pass(terminal, release):
    assert f"Found {TEST_COUNTS[release]} test" in terminal.run("python -W error manage.py test", timeout_s=5 * HANG_S)


def test_the_walkthrough_pays_each_customer_once(terminal, release):
    shipped = partial(Shipped, release)
    guide, port = shipped("docs/jobs/billing.md"), free_base_port(2) + 1

    def run(words, day="", mark=""):
        (line,) = (each for each in guide.commands if words in each)
        return terminal.run(line.replace(":8001", f":{port + 1}").replace("$DAY", day).replace("$MARK", mark))

    with terminal.background(f"{guide.commands[0]} --port {port}", until="billing/nightly", stop=signal.SIGTERM):
        terminal.env["FENCEPOST_CONFIG"] = ".fencepost/operator.toml"
        run("trigger")
        day = re.search(r"charge-([\d-]+)", wait_for("a charge", lambda: run("/statement")))[1]
        doubted = {"6", "8", *STORED_ERRORS[release]}
        wait_for("the doubts", lambda: set(re.findall(r"customer-(\d+)", run("--outstanding"))) == doubted)
        run("resolve", day)
        marked = re.search(r"--as-of (\w+)", terminal.run(f"fencepost job show billing/customer-8/charge-{day}"))
        run("rerun billing/", day, marked[1] if marked else "")  # 0.8.0 prints no mark
        unpaid = ["customer-9 declined", "customer-10 declined"]
        unpaid += [f"customer-{number} sent" for number in STORED_ERRORS[release]]
        wait_for("the sweep", lambda: run("not_charged", day).splitlines() == unpaid, 2 * HANG_S)
        charged = [json.loads(line)["customer"] for line in run("/statement").splitlines()]
    assert sorted(charged) == list(range(1, 9))
