"""Every engine gives its job the time to which `shift` moved the run. `zoneinfo` supplies the expected times."""

from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.worker.engine import task_process
from fencepost.worker.engine.commands.command import attempt_environment
from fencepost.worker.engine.http.webhook_request import build_request
from fencepost.worker.engine.pods.manifest import build_manifest
from fencepost.worker.engine.python_tasks.task_attempt import build_run
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.protocol import RemoteTarget, TaskTarget, WebhookTarget
from fencepost.worker.protocol.targets import PodTarget
from tests.support.fake_owner import claim
from tests.support.pods import pod_claim
from tests.support.receiver import delivery_claim

TASK = claim(("r1", 1), incarnation="i", ledger="l", target=TaskTarget("pay"))


def utc(time):
    return time.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def moved(made, scheduled, shifted):
    shifted_to = UNSET if shifted == scheduled else utc(shifted)
    offset_s = int(scheduled.utcoffset().total_seconds())
    made = replace(made, scheduled_for=utc(scheduled), utc_offset_s=offset_s, shifted_to=shifted_to)
    return replace(made, shifted_offset_s=int(shifted.utcoffset().total_seconds()))


@pytest.mark.parametrize(
    ("zone", "scheduled", "shifted"),
    [
        ("Europe/Berlin", "2027-01-25T09:00", "2027-01-25T09:00"),
        ("Pacific/Auckland", "2028-01-01T09:00", "2027-12-31T09:00"),
        ("Europe/London", "2027-03-28T00:30", "2027-03-30T00:30"),  # the scheduled offset would give the 29th
        ("America/New_York", "2027-03-14T23:30", "2027-03-12T23:30"),  # and here the 13th
        ("Australia/Lord_Howe", "2027-04-03T23:45", "2027-04-05T23:45"),
        ("America/New_York", "2027-03-14T03:00", "2027-03-15T02:30"),  # 02:30 on the 14th is in a gap
        ("America/New_York", "2027-03-13T02:30", "2027-03-14T03:00"),
    ],
)
def test_tasks_commands_and_pods_get_the_local_time(monkeypatch, zone, scheduled, shifted):
    scheduled, shifted = (datetime.fromisoformat(each).replace(tzinfo=ZoneInfo(zone)) for each in (scheduled, shifted))
    made = moved(TASK, scheduled, shifted)
    run = build_run(made, 7, 0)
    assert (run.local_time.isoformat(), run.shifted_to.isoformat()) == (scheduled.isoformat(), shifted.isoformat())

    variables = attempt_environment(made, 7)
    assert variables["FENCEPOST_SHIFTED_TO"] == shifted.isoformat()

    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    request = {"task": "pay", "args": {}, "deadline_ms": None, "utc_offset_s": made.utc_offset_s}
    isolated = task_process._build_run(request)
    assert isolated.shifted_to.isoformat() == shifted.isoformat()

    pod = moved(pod_claim(PodTarget(image="debian:13")), scheduled, shifted)
    (container,) = build_manifest(pod, 7, worker="w", namespace="jobs", account="default")["spec"]["containers"]
    assert {"name": "FENCEPOST_SHIFTED_TO", "value": shifted.isoformat()} in container["env"]


def test_a_claim_without_the_offset_gets_it_from_the_time_of_day():
    made = replace(TASK, scheduled_for="2027-03-28T00:30:00Z", utc_offset_s=0, shifted_to="2027-03-29T23:30:00Z")
    assert attempt_environment(made, 7)["FENCEPOST_SHIFTED_TO"] == "2027-03-30T00:30:00+01:00"


def test_a_run_without_a_local_time_has_no_shifted_time():
    made = replace(TASK, shifted_to="2025-12-31T00:00:00Z")
    assert "FENCEPOST_SHIFTED_TO" not in attempt_environment(made, 7)
    with pytest.raises(RuntimeError, match="no local time"):
        _ = build_run(made, 7, 0).shifted_to


@pytest.mark.parametrize("target", [WebhookTarget(endpoint="hook"), RemoteTarget(endpoint="hook")])
def test_a_request_has_the_header_only_if_its_run_moved(tmp_path, target):
    made = replace(delivery_claim("https://bank.example/pay"), target=target)
    plain, shifted = (
        build_request(replace(made, shifted_to=each), SecretFiles(tmp_path), now_ms=0).headers
        for each in (UNSET, "2025-12-31T00:00:00Z")
    )
    assert "X-Shifted-To" not in plain
    assert (shifted["X-Scheduled-For"], shifted["X-Shifted-To"]) == ("2026-01-01T00:00:00Z", "2025-12-31T00:00:00Z")
