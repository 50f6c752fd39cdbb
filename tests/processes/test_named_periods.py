"""The manual's commands for a named period, on real processes."""

from contextlib import closing
from datetime import UTC, datetime

import pytest

from tests.processes.test_trigger_params import loopback_cluster
from tests.support.processes import running_cluster, wait_for
from tests.support.webhook_receiver import WebhookReceiver

pytestmark = pytest.mark.processes

YEARLY = """
[[schedule]]
namespace = "hr"
name = "{name}"
cron = "0 0 1 7 *"
timezone = "Asia/Tokyo"
once = {{ id = "{name}", per = "year" }}
command.argv = ["sh", "-c", "echo $FENCEPOST_SCHEDULED_FOR $FENCEPOST_SCHEDULED_FOR_LOCAL >> {name}.log"]
"""
REQUESTED = """
[[endpoint]]
namespace = "hr"
name = "{kind}"
url = "{url}/{kind}"
sign_with = []

[[schedule]]
namespace = "hr"
name = "{kind}"
cron = "0 0 1 7 *"
timezone = "Asia/Tokyo"
once = {{ id = "{kind}", per = "year" }}
{kind}.endpoint = "{kind}"
"""


def test_a_command_receives_the_time_of_its_named_period_and_a_resolved_one_is_refused(tmp_path):
    year = str(datetime.now(UTC).year + 1)
    with running_cluster(tmp_path, voters=1) as cluster:
        cluster.apply(YEARLY.format(name="rent") + YEARLY.format(name="lease"))
        resolved = cluster.call("resolve", "hr/lease", "--period", year, "--done", "--because", "paid by bank transfer")
        assert f"the occurrence due {year}-06-30T15:00:00Z" in resolved.stdout
        assert cluster.call("trigger", "hr/lease", "--period", year).returncode == 1
        assert cluster.call("trigger", "hr/rent", "--period", year).returncode == 0
        log = tmp_path / "rent.log"
        wait_for("its launch", lambda: log.exists() and log.read_text())
        assert cluster.call("trigger", "hr/rent", "--period", year).returncode == 1
    assert log.read_text() == f"{year}-06-30T15:00:00Z {year}-07-01T00:00:00+09:00\n"
    assert not (tmp_path / "lease.log").exists()


def test_the_request_for_a_named_period_has_the_scheduled_time_of_its_occurrence(tmp_path):
    year, kinds = datetime.now(UTC).year + 1, ("webhook", "remote")
    with (
        closing(WebhookReceiver(tmp_path)) as hooks,
        running_cluster(tmp_path, made=loopback_cluster(tmp_path)) as cluster,
    ):
        hooks.answer = lambda _path, _request: 400
        cluster.apply("".join(REQUESTED.format(kind=kind, url=hooks.url) for kind in kinds))
        for kind in kinds:
            assert cluster.call("trigger", f"hr/{kind}", "--period", str(year)).returncode == 0
        wait_for("both requests", lambda: len(hooks.received) == len(kinds))
    for first, *_ in hooks.received.values():
        assert first.headers["x-scheduled-for"] == f"{year}-06-30T15:00:00Z"
        assert first.headers["x-scheduled-for-local"] == f"{year}-07-01T00:00:00+09:00"


def test_a_backfilled_request_has_its_local_time(tmp_path):
    year, kinds = datetime.now(UTC).year - 1, ("webhook", "remote")
    with (
        closing(WebhookReceiver(tmp_path)) as hooks,
        running_cluster(tmp_path, made=loopback_cluster(tmp_path)) as cluster,
    ):
        hooks.answer = lambda _path, _request: 400
        cluster.apply("".join(REQUESTED.format(kind=kind, url=hooks.url) for kind in kinds))
        for kind in kinds:
            done = cluster.call("backfill", f"hr/{kind}", "--from", f"{year}-06-01", "--to", f"{year}-08-01")
            assert done.returncode == 0, done.stderr
        wait_for("both requests", lambda: len(hooks.received) == len(kinds))
    for first, *_ in hooks.received.values():
        assert first.headers["x-scheduled-for-local"] == f"{year}-07-01T00:00:00+09:00"
