"""Local times, on real workers of this release and of 0.9.0."""

import re

import pytest

from tests.support.processes import ROOT, Cluster, wait_for
from tests.support.releases import release_build

pytestmark = pytest.mark.processes

PAGE = (ROOT / "docs/reference/cron-and-time-zones.md").read_text()
SCRIPT = re.search(r"(?s)```sh\n(local_time=.*?)```", PAGE)[1]
TASKS = """
import fencepost

def bill(run):
    day = run.local_time.date()
    with open(run.task, "a") as file:
        print("billing", day, file=file)

fencepost.task("plain")(bill)
fencepost.task("isolated", isolation="process")(bill)
"""
TARGETS = {
    "plain": 'call.task = "plain"',
    "isolated": 'call.task = "isolated"',
    "command": f"command.argv = ['sh', '-c', '''{SCRIPT.replace('echo', 'echo >> command')}''']",
}
SCHEDULE = """
[[schedule]]
namespace = "test"
name = "{name}"
cron = "30 0 29,30 3 *"
timezone = "Europe/London"
{target}
"""


@pytest.fixture
def cluster(tmp_path):
    made = Cluster(tmp_path, voters=1)
    (tmp_path / "billing.py").write_text(TASKS)
    try:
        made.start_voters()
        yield made
    finally:
        made.stop()


def backfill_two_days(cluster, state):
    cluster.apply("".join(SCHEDULE.format(name=name, target=target) for name, target in TARGETS.items()))
    for name in TARGETS:
        done = cluster.cli("backfill", f"test/{name}", "--from", "2026-03-29T00:00Z", "--to", "2026-03-30T00:00Z")
        assert done.returncode == 0, done.stderr
    wait_for(f"six {state} runs", lambda: len(cluster.runs("--state", state)) == 6)


def test_each_engine_tells_apart_two_days_with_the_same_utc_date(cluster):
    cluster.start("worker", options=["--tasks", "billing"])
    backfill_two_days(cluster, "Succeeded")
    for name in TARGETS:
        assert (cluster.folder / name).read_text() == "billing 2026-03-29\nbilling 2026-03-30\n"


@pytest.mark.host
def test_an_older_worker_bills_no_wrong_day(cluster):
    cluster.start("worker", program=release_build("0.9.0"), options=["--tasks", "billing"])
    backfill_two_days(cluster, "Failed")
    assert not any((cluster.folder / name).exists() for name in TARGETS)
