"""Each simulator checker accepts a valid history and rejects an invalid one."""

import sqlite3
from typing import Any

from tests import promises
from tests.explore.linearizability.checker import check
from tests.explore.linearizability.history import Done, Operation, Unknown
from tests.explore.simulate.client_history import (
    Advance,
    Fence,
    Observation,
    PermitModel,
    RequestPermit,
    RunModel,
    RunSnapshot,
    Seen,
)
from tests.explore.simulate.dependencies import DependencyChecker
from tests.explore.simulate.occurrences import OccurrenceChecker
from tests.explore.simulate.overlaps import OverlapChecker
from tests.explore.simulate.plan import Plan
from tests.explore.simulate.slots import SlotDemand, free_slots, slot_usage
from tests.support.in_memory import InMemory


def schedule(watermark_ms: int, **changed: Any) -> dict[str, Any]:
    spec = {"trigger": {"type": "every", "interval_s": 2}}
    row = {"schedule_id": "s", "spec": spec, "anchor_ms": 1_000, "watermark_ms": watermark_ms, "enabled": 1}
    return {**row, **changed}


def checkpoint(runs: list[int], skips: list[tuple[int, int, int]]) -> sqlite3.Connection:
    db = InMemory()
    db.execute("CREATE TABLE schedules (schedule_id, pruned_before_ms)")
    db.execute("CREATE TABLE runs (schedule_id, scheduled_for_ms)")
    db.execute("CREATE TABLE skips (schedule_id, first_ms, last_ms, count)")
    db.executemany("INSERT INTO runs VALUES ('s', ?)", [(at_ms,) for at_ms in runs])
    db.executemany("INSERT INTO skips VALUES ('s', ?, ?, ?)", skips)
    return db


def instants() -> OccurrenceChecker:
    """Planned: 3, 5, 7, 9 and 11 s; none while it was disabled."""
    found = OccurrenceChecker()
    found.on_watermark_moved(schedule(1_000), schedule(7_500))
    found.on_watermark_moved(schedule(7_500), schedule(11_000, enabled=0))
    found.on_watermark_moved(schedule(11_000, enabled=0), schedule(15_000))
    return found


def test_occurrences_covered_by_runs_and_skip_ranges_pass() -> None:
    assert instants().check(checkpoint([3_000, 11_000], [(5_000, 9_000, 3)])) == []


def test_detects_a_missing_or_duplicate_occurrence() -> None:
    for runs, skips in (
        ([3_000], [(5_000, 9_000, 3)]),
        ([3_000, 5_000, 11_000], [(5_000, 9_000, 3)]),
        ([3_000, 11_000], [(5_000, 9_000, 2)]),
        ([3_000, 11_000], [(5_000, 10_000, 3)]),
        ([3_000, 11_000, 13_000], [(5_000, 9_000, 3)]),
        ([3_000, 4_000, 11_000], [(5_000, 9_000, 3)]),
    ):
        assert instants().check(checkpoint(runs, skips)), (runs, skips)


def test_detects_a_duplicate_run_whose_row_replaced_the_first() -> None:
    found = instants()
    for _ in range(2):
        found.materialised({"schedule_id": "s", "scheduled_for_ms": 3_000}, 0)
    assert found.check(checkpoint([3_000, 11_000], [(5_000, 9_000, 3)]))


def test_detects_rematerialising_a_possibly_pruned_occurrence() -> None:
    found = instants()
    found.materialised({"schedule_id": "s", "scheduled_for_ms": 3_000}, 3_000)
    assert found.check(checkpoint([3_000, 11_000], [(5_000, 9_000, 3)]))


def test_a_notification_rule_has_no_occurrences() -> None:
    found, rule = OccurrenceChecker(), {"spec": {"trigger": {"type": "news"}}}
    found.on_watermark_moved(schedule(1_000, **rule), schedule(1_000, **rule, troubled_by="failed"))
    assert found.check(checkpoint([], [])) == []


def asked(call: object, result: object, called: float, answered: float) -> Operation:
    return Operation("a", call, called, Done(result, answered))


def test_a_permit_is_granted_to_one_reservation_or_fenced() -> None:
    hidden = Operation("a", Fence(), 0.0, Unknown())
    again = [
        asked(RequestPermit("x"), "granted", 1, 2),
        asked(RequestPermit("x"), "granted", 3, 4),
        asked(Seen("permit"), True, 5, 6),
    ]
    assert not check([*again, hidden], PermitModel())
    assert not check([asked(Seen("fence"), True, 3, 4), hidden], PermitModel())
    assert check([*again, asked(RequestPermit("y"), "granted", 7, 8)], PermitModel())
    assert check([*again, asked(Seen("fence"), True, 7, 8), hidden], PermitModel())
    assert check([asked(Fence(), "fenced", 1, 2), asked(RequestPermit("x"), "granted", 3, 4)], PermitModel())


def test_run_reads_must_be_linearizable() -> None:
    pending, active = (
        RunSnapshot("Pending", cancelled=False, revision=0),
        RunSnapshot("Active", cancelled=False, revision=7),
    )
    moves = [asked(Advance(None, pending), True, 1, 2), asked(Advance(pending, active), True, 5, 6)]
    assert not check([*moves, asked(Observation(state="Pending"), True, 4, 8)], RunModel())
    assert not check([*moves, asked(Observation(state="Active", revision=7), True, 4, 8)], RunModel())
    assert check([*moves, asked(Observation(state="Pending"), True, 7, 8)], RunModel()), "a stale read"
    assert check([*moves, asked(Observation(cancelled=True), True, 7, 8)], RunModel()), "a cancel that was lost"
    assert check([*moves, asked(Observation(state="Active"), True, 2, 4)], RunModel()), "before it was so"


class Open:
    """Rows of one schedule, as far as overlap looks at them; what is found wrong with them."""

    def __init__(self, **spec: Any) -> None:
        self.found: list[str] = []
        self.runs: dict[str, dict[str, Any]] = {}
        self.overlaps = OverlapChecker(self)  # type: ignore[arg-type]  # the few members that it asks for
        self.schedules: dict[str, dict[str, Any]] = {}
        self.define(1, **spec)

    def define(self, revision: int, **spec: Any) -> None:
        row = {"schedule_id": "s", "name": "e", "definition_revision": revision, "spec": spec, "slot_run_id": None}
        self.schedules["s"] = row
        self.overlaps.defined(row)

    def command(self, *born: str, beside: int = 0, launched: tuple[str, ...] = ()) -> list[str]:
        """Let runs be born or launched, and return what is wrong with that."""
        self.found.clear()
        self.overlaps.before_command()
        for run_id in born:
            revision = self.schedules["s"]["definition_revision"]
            row = {"run_id": run_id, "schedule_id": "s", "schedule": "e", "schedule_revision": revision, "apart": 0}
            self.runs[run_id] = {**row, "state": "Pending", "beside": beside, "trigger_id": None}
        for run_id in launched:
            self.runs[run_id] = {**self.runs[run_id], "state": "Active"}
        self.overlaps.after_command(list(born), list(launched))
        return self.found

    def is_over(self, run: dict[str, Any]) -> bool:
        return run["state"] == "Succeeded"

    def _expect(self, holds: object, what: str) -> None:
        self.found += [] if holds else [what]


def test_detects_exceeding_the_overlap_policy() -> None:
    rows = Open(overlap="queue_one")
    assert rows.command("a", "b") == [], "a batch that found the slot free"
    assert rows.command("c"), "one waits already"
    rows = Open(overlap="queue_all", queue_limit=2)
    assert rows.command("a", launched=("a",)) == rows.command("b") == rows.command("c") == []
    assert rows.command("d", "e")
    rows = Open(overlap="skip")
    assert rows.command("a") == []
    assert rows.command("b")
    rows = Open(overlap="allow", max_concurrent=2)
    assert rows.command("a", "b", beside=1, launched=("a", "b")) == []
    assert rows.command("c", beside=1)
    assert Open(overlap="skip").command("a", beside=1), "nobody goes beside under skip"


def test_detects_a_launch_that_overlaps_a_run_from_an_earlier_policy() -> None:
    rows = Open(overlap="allow", max_concurrent=2)
    rows.command("a", beside=1, launched=("a",))
    rows.define(2, overlap="queue_one")
    assert rows.command("b") == []
    assert rows.command(launched=("b",))
    rows.define(3, overlap="allow", max_concurrent=3)
    assert rows.command(launched=("b",)) == []
    rows.schedules["s"]["slot_run_id"] = "a"
    assert rows.command(), "a run beside holds the slot"


def test_dependants_are_checked_against_definitions_before_the_commands_edits() -> None:
    after = {"trigger": {"type": "after", "schedule": "load"}}
    row = {"schedule_id": "s", "namespace": "acme", "spec": after, "enabled": 1, "deleted_ms": None}
    run = {"schedule_id": "s", "scheduled_for_ms": 2_000}
    for enabled, right in ((1, True), (0, False)):
        found, before = DependencyChecker(), {**row, "enabled": enabled}
        found.defined(None, before, 1_000)
        assert list(found.check_new_runs([])) == []
        found.defined(before, {**row, "enabled": 1 - enabled}, 3_000)
        upstream = {"namespace": "acme", "schedule": "load", "scheduled_for_ms": 2_000}
        found.record_success(upstream, {"s": before})
        assert (list(found.check_new_runs([run])) == []) is right


def test_detects_a_worker_exceeding_its_slots() -> None:
    """Two for commands, one for webhooks, and of each kind one that the pool `small` has for itself."""
    plan = Plan(seed=0, slots=2, webhooks=1, small=1)
    command, sent, small = SlotDemand(False, "default"), SlotDemand(True, "default"), SlotDemand(False, "small")
    for right in ([command, small, sent], [sent], []):
        assert not [*promises.check_slots(slot_usage(plan, right))], right
    for wrong in ([command, command], [small, small], [sent, sent], [command, small, command]):
        assert [*promises.check_slots(slot_usage(plan, wrong))], wrong
    assert [free_slots(plan, [command], each) for each in (command, small, sent)] == [0, 1, 1]
    assert not [*promises.check_slots(slot_usage(Plan(seed=0, slots=2), [command, sent]))]
    assert [*promises.check_slots(slot_usage(Plan(seed=0, slots=2), [command, sent, small]))]


def test_four_notifications_fit_beyond_the_slots() -> None:
    plan, command, notification = Plan(seed=0, slots=1), SlotDemand(False, "default"), SlotDemand(True, "default", True)
    assert not [*promises.check_slots(slot_usage(plan, [command, *[notification] * 4]))]
    assert [*promises.check_slots(slot_usage(plan, [command, *[notification] * 5]))]
