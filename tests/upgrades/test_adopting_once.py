"""A payment adopts `once` on the data of release 0.10.0, later on a day that the release has paid."""

import json
from contextlib import contextmanager
from datetime import datetime, timedelta
from functools import partial
from zoneinfo import ZoneInfo

import pytest

from fencepost.runner.checkpoint.ops import VERSION
from tests.support.processes import running_cluster, wait_for
from tests.support.releases import fixtures_of
from tests.support.shifted_clock import shift_clock
from tests.upgrades.test_release_data import saved_cluster

pytestmark = pytest.mark.processes

RELEASE = "0.10.0"
PAYMENT = """
[[schedule]]
namespace = "demo"
name = "retimed"
cron = "{due.minute} {due.hour} * * *"
timezone = "{due.tzinfo}"
idempotent = false
retention = "3650d"
once = {{ id = "payment", per = "day" }}
command.shell = 'echo "$FENCEPOST_SCHEDULED_FOR_LOCAL" >> retimed'
"""


@contextmanager
def running_at(cluster, monkeypatch, time):
    monkeypatch.undo()  # a shift counts from the real time
    shift_clock(cluster, monkeypatch, time)
    with running_cluster(cluster.folder, made=cluster):
        cluster.wait_for_owner()
        yield


def adopt(cluster, due):
    wait_for("the cluster version to rise", lambda: cluster.json("status")["cluster_version"] == VERSION)
    assert cluster.cli("undrain", "worker1").returncode == 0
    path = cluster.folder / "retimed.toml"
    path.write_text(PAYMENT.format(due=due))
    done = cluster.cli("apply", "-f", str(path), "--immediately")  # or the cutover would leave nothing to skip
    assert done.returncode == 0, done.stderr


def finished_occurrence(cluster, due):
    for run in cluster.runs("--schedule", "demo/retimed"):
        if datetime.fromisoformat(run["scheduled_for"]) == due and run["state"] not in {"Pending", "Active"}:
            return run
    return None


def test_the_run_of_the_release_holds_its_day_and_no_other(tmp_path, monkeypatch):
    listings = json.loads((fixtures_of(RELEASE) / "listings.json").read_text())
    (saved,) = (each for each in listings["schedules"] if each["name"] == "retimed")
    paid_at = datetime.fromisoformat(saved["last_success"]).astimezone(ZoneInfo(saved["timezone"]))
    today = paid_at.replace(hour=17, minute=0, second=0, microsecond=0)  # it paid at noon
    tomorrow = today + timedelta(days=1)
    cluster, _ = saved_cluster(tmp_path, RELEASE, monkeypatch)

    with running_at(cluster, monkeypatch, paid_at + timedelta(minutes=30)):
        adopt(cluster, today)
        refused = cluster.cli("trigger", "demo/retimed")
        assert (refused.returncode, saved["last"]["run_id"] in refused.stderr) == (1, True), refused.stderr

    with running_at(cluster, monkeypatch, today):
        assert wait_for("the skip", partial(finished_occurrence, cluster, today))["state"] == "Skipped"

    with running_at(cluster, monkeypatch, tomorrow):
        assert wait_for("the payment", partial(finished_occurrence, cluster, tomorrow))["state"] == "Succeeded"
    assert (tmp_path / "retimed").read_text() == f"{tomorrow.isoformat()}\n"
