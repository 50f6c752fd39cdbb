"""The current build produces exactly the results, rows, digests and notification text that each release did.

Voters hash and compare all of these, so a difference stops a voter in a mixed cluster. Gate the change on
a `Feature` ("Versions" in cluster/DESIGN.md); the fixtures are never regenerated.
"""

import hashlib
import json
from functools import cache
from typing import get_args

import msgspec
import pytest

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.legacy import legacy_text
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import NotificationEvent
from fencepost.runner.schedule_spec import OnEvents
from fencepost.worker.protocol.frozen_target import target_bytes, target_digest
from fencepost.worker.protocol.targets import IDEMPOTENT_EXTENSION, Target, extensions_of
from tests.support.releases import CLUSTER_VERSIONS, PREVIOUS, fixtures_of
from tests.upgrades.freeze import HERE, MANIFEST, RELEASES, VERSIONS, checksums, freeze, run_recorder
from tests.upgrades.log_recorder import LogRecorder
from tests.upgrades.replay import load_logs, replay

PINNED = {
    "saved": "7876805c92b44fab9f80a55ba3974c3e559376b4f23a5274bd79bc6c560843d6",
    "releases/052dd86": "5d24ffb087c9079257281e4d5d4ff0ddbdddc75fa1e871dfe7c7a321de319611",
    "releases/3f39708": "06789cfc5d57c78cf4c8182f26915752bb04fb3991038dc7300a0725dffc9ab9",
    "releases/bd6db154": "c67b2bcad49764722c4d1f0eda05130047048d52b0b211a0bb9ab0d18ffbf25b",
    "releases/95503831": "59de7cb909515e5e09996e29228696e185860077ec8dcb204224fa0c152b7181",
    "releases/eab74386": "bc815221b2fb3162b67112ada92b761a6cb4fea8161e366302cd367c86767ec6",
    "releases/75f278d1": "33c84e873d50ac3913caa963bd7a56021f0d551c96de42eb44e9ec546c91d9c7",
    "releases/c7c48549": "60e2602993dc9c6c191d2d5741251e1641600d4fdf2e5cda518f9a02757989b6",
    "releases/511af674": "0ebcea39d46f2aa1473708d31931fa9ff25a112baa22426ed857f631e1ceb437",
    "releases/fdecfd0a": "3fdbe1ee1540243b375a3a72985129f592db5e344030dab95091f2ffeed7e354",
    "releases/1670b361": "185773ec7f1188993977452b19c6220e267a12d820a9f3d72a7a81f1c4fdcac0",
    "releases/e651c33e": "5bd76f3b95e3ab76aecbc389b5f1b798532c2ec962db2be91e5127bc5d1813fd",
    "releases/e3e1547a1": "6831ffd8760dc9e28bf9bfc5b3cd44cccadef0ec01e948a1c88e09025d236b7f",
    "releases/c0fa5852c": "2bdb335ae9d7c0229bafe0bbd66eeecaa8d19d6dc0464597e0623c5f1f5f9726",
    "versions/7": "f8ad17cbe2e57871c7be78109822fe1ad970010f35a3d4c6418e47f475a8c02f",
    "versions/8": "f0ffa55a8968c3f499642f871285f389a219c7b4f49fbc1c76168c09b539dd25",
    "versions/9": "84240590f249615b558f6d7b78fb61ad83346c8adffe5e1a1c7cdb223131f4d2",
    "versions/10": "882810b549cf3325a4fa245d834d2c0c7e705862d938dae49fc4711860ab952f",
    "versions/11": "f925fe36f225c14715634495d40d04b892737d5c556ab5921936965b1eff70ee",
    "versions/12": "2f04adae466a603ab387d4f2069aae2e3941a8619cb8d9eb1e4f0535f1928c09",
}
"""The SHA-256 of each folder's checksum list. Add a line for a new release; never change one."""

each_release = pytest.mark.parametrize("release", CLUSTER_VERSIONS)


@cache
def logs_of(release):
    return load_logs(fixtures_of(release))


def assert_same_replay(logs, prefix=""):
    for name, recorded in logs.items():
        if name.startswith(prefix) and (replayed := replay(recorded)) != recorded:
            for step, (now, then) in enumerate(zip(replayed.results, recorded.results, strict=True)):
                assert msgspec.msgpack.decode(now) == msgspec.msgpack.decode(then), f"{name}: result of step {step}"
            for table in sorted(replayed.rows | recorded.rows):
                assert replayed.rows.get(table) == recorded.rows.get(table), f"{name}: rows of {table}"
            pytest.fail(f"{name}: the results are encoded differently")


@pytest.mark.parametrize("release", CLUSTER_VERSIONS)
def test_logs_replay_to_the_same_results_and_rows(release):
    assert_same_replay(logs_of(release))


@pytest.mark.host
@pytest.mark.gate
def test_scenarios_replay_as_the_previous_release_runs_them(tmp_path, monkeypatch):
    run_recorder(PREVIOUS, "log_recorder", tmp_path)
    logs = load_logs(tmp_path)
    assert_same_replay(logs)
    monkeypatch.setattr(Feature.STALE_SUBMISSIONS, "since", ops.RELEASED_VERSION + 1)
    with pytest.raises(AssertionError, match="resubmission_after_restore"):
        assert_same_replay(logs, "scenarios::resubmission")


def test_this_build_can_record_the_scenarios():
    recorder = LogRecorder()
    recorder.record_scenarios()
    assert {"Rerun", "Redeliver", "PinZone"} <= set().union(
        *(replay(log).operations() for (log,) in recorder.logs.values())
    )


@pytest.mark.parametrize(
    ("feature", "scenario"),
    [
        (Feature.CONCURRENT_JOB_RERUNS, "outcome(task_job"),
        (Feature.DELIVERY_FAULTS, "circuit_breaker"),
        (Feature.EXACT_EDITS, "edit_to_an_equal_value"),
        (Feature.EXEMPT_NOTIFICATIONS, "notification_in_a_full_pool"),
        (Feature.HELD_RUNS, "pause"),
        (Feature.JOBS_RECOVER, "outcome(task_job"),
        (Feature.MAYBE_DELIVERED, "job_after_restore"),
    ],
)
def test_replay_detects_a_version_3_behavior_in_version_2(monkeypatch, feature, scenario):
    monkeypatch.setattr(feature, "since", 2)
    with pytest.raises(AssertionError, match=r": (result|rows) of"):
        assert_same_replay(logs_of("0.2.0"), f"scenarios::{scenario}")


@pytest.mark.parametrize(
    ("feature", "scenario"),
    [
        (Feature.BOUNDED_ATTEMPTS, "failed_starts"),
        (Feature.DEADLINE_AT_PERMIT, "permit_after_the_deadline"),
        (Feature.HELD_RUNS, "pause(command, hold)"),
        (Feature.STALE_SUBMISSIONS, "resubmission_after_restore"),
        (Feature.STOP_RESULTS, "outcome(command, cancel, stopped_succeeded)"),
    ],
)
def test_replay_detects_a_behavior_missing_from_version_3(monkeypatch, feature, scenario):
    monkeypatch.setattr(feature, "since", 4)
    with pytest.raises(AssertionError, match=r": (result|rows) of"):
        assert_same_replay(logs_of("0.3.0"), f"scenarios::{scenario}")


@pytest.mark.parametrize(
    ("feature", "scenario"),
    [
        (Feature.EVERY_DEADLINE_AT_PERMIT, "permit_after_the_deadline"),
        (Feature.CLOCK_REWIND, "rewind"),
        (Feature.UNLIMITED_DEFAULT_POOL, "rollback"),
    ],
)
def test_replay_detects_a_behavior_missing_from_version_4(monkeypatch, feature, scenario):
    monkeypatch.setattr(feature, "since", 5)
    with pytest.raises(AssertionError, match=r": (result|rows) of"):
        assert_same_replay(logs_of("0.4.0"), f"scenarios::{scenario}")


@pytest.mark.parametrize(
    ("feature", "scenario"),
    [(Feature.VALUE_CHANGES, "edited_arguments"), (Feature.POSTPONED_ATTEMPTS, "backoff_after_chosen_delays")],
)
def test_replay_detects_a_behavior_missing_from_version_5(monkeypatch, feature, scenario):
    monkeypatch.setattr(feature, "since", 6)
    with pytest.raises(AssertionError, match=r": (result|rows) of"):
        assert_same_replay(logs_of("0.5.0"), f"scenarios::{scenario}")


@pytest.mark.parametrize(
    ("feature", "prefix"),
    [
        (Feature.CHECKED_DEPLOYMENTS, "scenarios::deployments"),
        (Feature.DEPENDANTS_FOLLOW, "scenarios::forced_dependant"),
        (Feature.HIDDEN_LOGINS, "scenarios::edited_arguments"),
        (Feature.LASTING_EARLY_SPANS, "test_due_after_rewind::test_a_backfill_after_two"),
        (Feature.QUEUED_EVENTS, "test_event_queue::test_structured_events"),
        (Feature.QUEUED_RERUNS, "scenarios::live_runs_behind_a_rerun"),
        (Feature.RESTORED_LIVENESS, "test_withdrawn_reruns::test_the_worker_of_a_restored"),
        (Feature.RESTORED_WEBHOOK_KEYS, "scenarios::webhook_backfill_after_restore"),
    ],
)
def test_replay_detects_a_behavior_missing_from_version_6(monkeypatch, feature, prefix):
    monkeypatch.setattr(feature, "since", 7)
    with pytest.raises(AssertionError, match=r": (result|rows) of"):
        assert_same_replay(logs_of("0.6.0"), prefix)


@pytest.mark.parametrize(
    ("feature", "scenario"),
    [
        (Feature.LASTING_FAILURES, "success_of_another_occurrence"),
        (Feature.ORDERED_JOB_WRITES, "batch_of_jobs"),
        (Feature.RECORDED_DEPENDANTS, "tenants_with_the_same_dependant(command, ran, False)"),
        (Feature.REPAIRED_RULES, "repaired_rule"),
        (Feature.STORED_REFUSALS, "deployments"),
        (Feature.UNCERTAIN_HOLDERS, "live_runs_behind_a_rerun"),
    ],
)
def test_replay_detects_a_behavior_missing_from_version_7(monkeypatch, feature, scenario):
    monkeypatch.setattr(feature, "since", 8)
    with pytest.raises(AssertionError, match=r": (result|rows) of"):
        assert_same_replay(logs_of("0.7.0"), f"scenarios::{scenario}")


@pytest.mark.parametrize(
    ("feature", "prefix"),
    [
        (Feature.SHARED_TARGETS, "scenarios::backfill_before_a_dependants_creation"),
        (Feature.UNSPLIT_RANGES, "scenarios::failure_inside_an_unsplit_range"),
        (Feature.UNSTARTED_RUNS_FOLLOW, "scenarios::edit_after_a_permit_that_started_nothing"),
    ],
)
def test_replay_detects_a_behavior_missing_from_version_8(monkeypatch, feature, prefix):
    monkeypatch.setattr(feature, "since", 9)
    with pytest.raises(AssertionError, match=r": (result|rows) of"):
        assert_same_replay(logs_of("0.8.0"), prefix)


@pytest.mark.parametrize(
    ("feature", "scenario"),
    [
        (Feature.CHAINED_FAILURES, "unsuccessful_backfill_before_a_chain"),
        (Feature.CONFIRMED_EXITS, "exit_of_a_main_process"),
        (Feature.DECLARED_RETRIES, "listed_exit_around_an_edit_to_false"),
        (Feature.MARKS, "change_that_outdates_a_mark"),
        (Feature.RESTORED_RECHECKS, "rerun_of_restored_work_before_an_edit_to_false"),
        (Feature.RETRYING_WORK, "listed_exit_around_an_edit_to_false"),
    ],
)
def test_replay_detects_a_behavior_missing_from_version_9(monkeypatch, feature, scenario):
    monkeypatch.setattr(feature, "since", 10)
    with pytest.raises(AssertionError, match=r": (result|rows) of"):
        assert_same_replay(logs_of("0.9.0"), f"scenarios::{scenario}")


@pytest.mark.parametrize(
    ("feature", "prefix"),
    [
        (Feature.CONFIRMED_OUTCOMES, "scenarios::confirmed_cancellation_of_a_lost_run"),
        (Feature.IDEMPOTENCE_RECHECKS, "scenarios::bulk_rerun_before_an_edit_to_false"),
        (Feature.LOCAL_TIMES, "scenarios::edit_of_a_time_zone"),
        (Feature.RESULT_CALLERS, "scenarios::stored_result_of_a_cancellation"),
        (Feature.WAITING_RESOLUTIONS, "scenarios::resolution_of_a_waiting_dependant"),
    ],
)
def test_replay_detects_a_behavior_missing_from_version_10(monkeypatch, feature, prefix):
    monkeypatch.setattr(feature, "since", 11)
    with pytest.raises(AssertionError, match=r": (result|rows) of"):
        assert_same_replay(logs_of("0.10.0"), prefix)


@pytest.mark.parametrize(
    ("release", "count"),
    [
        ("0.1.0", 34),
        ("0.2.0", 40),
        ("0.3.0", 43),
        ("0.4.0", 48),
        ("0.5.0", 49),
        ("0.6.0", 49),
        ("0.7.0", 53),
        ("0.8.0", 55),
        ("0.9.0", 55),
        ("0.10.0", 55),
        ("0.11.0", 56),
        ("0.12.0", 58),
    ],
)
def test_the_logs_cover_every_operation_type(release, count):
    structs = json.loads((fixtures_of(release) / "formats.json").read_text())["structs"]
    released = {op.__name__ for op in get_args(ops.Op)} & structs.keys()
    assert len(released) == count
    assert set().union(*(log.operations() for log in logs_of(release).values())) == released


def test_replay_detects_a_reworded_notification(monkeypatch):
    monkeypatch.setitem(
        legacy_text._TEXTS, "failed", legacy_text._TEXTS["failed"].replace("its run of", "run scheduled for")
    )
    with pytest.raises(AssertionError, match=r"test_notices::.*: (result|rows) of"):
        assert_same_replay(logs_of("0.1.0"), "test_notices")


def test_replay_detects_a_reworded_audit_event(monkeypatch):
    monkeypatch.setitem(legacy_text.EVENT_EVIDENCE, "blocked", "run {run_id} is unfinished")
    with pytest.raises(AssertionError, match="rows of events"):
        assert_same_replay(logs_of("0.1.0"), "test_stories")


def test_version_1_notifications_keep_their_text():
    saved = json.loads((fixtures_of("0.1.0") / "notifications.json").read_text())
    news = msgspec.convert(saved["news"], list[NotificationEvent])
    for trigger, body in saved["bodies"]:
        assert legacy_text.notification_body(msgspec.convert(trigger, OnEvents).body, "demo/rule", news, 99) == body
    assert legacy_text.notification_env(news, 99) == saved["environment"]


@each_release
def test_existing_targets_keep_their_bytes_and_digests(release):
    saved = json.loads((fixtures_of(release) / "targets.json").read_text())
    assert {json.loads(text)["kind"] for text in saved.values()} >= {"command", "webhook", "task", "remote"}
    for digest, text in saved.items():
        target = msgspec.json.decode(text, type=Target)
        assert (target_bytes(target).decode(), target_digest(target)) == (text, digest)
        extensions = ("webhook.method", "webhook.secret_fields", "task.retry_on")
        extensions += ("task.unset", "task.defaults", "task.base64_args", "command.pipefail")
        used = {name for name in extensions if name.partition(".")[2] in text}
        assert extensions_of(target) == {IDEMPOTENT_EXTENSION, *used}


FROZEN_FOLDERS = [str(path.relative_to(HERE)) for path in (*RELEASES.iterdir(), *VERSIONS.iterdir())]


@pytest.mark.parametrize("name", sorted({*PINNED, *FROZEN_FOLDERS}))
def test_fixtures_are_never_regenerated(name):
    folder = HERE / name
    found = pinned = checksums(folder).splitlines(keepends=True)
    if name != "saved":
        pinned = sorted((folder / MANIFEST).read_text().splitlines(keepends=True), key=lambda line: line.split()[1])
        # Only the previous release's surface is tested, so the snapshots of older ones are deleted.
        assert found == [line for line in pinned if folder == fixtures_of(PREVIOUS) or "  surface-" not in line]
    digest = hashlib.sha256("".join(pinned).encode()).hexdigest()
    assert digest == PINNED.get(name), "restore the folder, or pin a new release"


def test_freeze_refuses_an_existing_release():
    with pytest.raises(SystemExit, match="never regenerated"):
        freeze(PREVIOUS)
