"""The compact encoding of routine events is invisible to readers of the audit log."""

import msgspec
import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.records import Event
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import events, routine_events
from fencepost.runner.checkpoint.tables.batch_writes import execute_for_rows
from fencepost.runner.checkpoint.tables.change_events import CHANGES
from fencepost.runner.checkpoint.tables.cursors import EventCursor
from tests.support.checkpoint import CheckpointDriver, owned_checkpoint
from tests.support.releases import fixtures_of
from tests.upgrades import replay

RUN = "019b76da-a800-8001-a417-3dc0b004bce8"
CLAIM = Event(7, 3, 0x019B76DAA800 + 25, "node1", RUN, 1, "claim", None, "Claimed", "Active", None)


def test_stored_form_is_stable():
    assert routine_events.encode(CLAIM) == (7, 3, 25, "node1", 0x019B76DAA8008001, 0xA4173DC0B004BCE8 - 2**64, 1, 1)


def test_every_kind_round_trips_with_extreme_values():
    db = owned_checkpoint().db
    run_ids = (RUN, "00000000-0000-0000-0000-000000000000", "ffffffff-ffff-ffff-ffff-ffffffffffff")
    written = [
        Event(kind, ordinal, 5, "wörker/'1", run_id, attempt, *fields, None)
        for fields, kind in routine_events.KINDS.items()
        for ordinal, (run_id, attempt) in enumerate(zip(run_ids, (None, 1, 2**40), strict=True))
    ]
    execute_for_rows(db, routine_events.INSERT, list(map(routine_events.encode, written)))
    assert [Event(*row[:-2]) for row in db.execute(f"SELECT * FROM {routine_events.DECODED}")] == written
    assert db.execute(f"SELECT * FROM {routine_events.DECODED} WHERE {CHANGES}").fetchall() == []


@pytest.mark.parametrize(
    "change",
    [
        *({name: ""} for name in ("why", "evidence", "fact")),
        *({"run_id": run_id} for run_id in (None, "r1", RUN.upper(), RUN.replace("-", ""))),
        {"attempt": 0},
        {"run_state": None},
    ],
)
def test_an_event_that_would_lose_information_is_not_encoded(change):
    assert routine_events.encode(replace(CLAIM, **change)) is None


def test_runs_that_share_an_index_key_stay_separate():
    db, neighbor = owned_checkpoint().db, replace(CLAIM, ordinal=4, run_id=f"{RUN[:-1]}9")
    execute_for_rows(db, routine_events.INSERT, list(map(routine_events.encode, (CLAIM, neighbor))))
    assert queries.events(db, run_id=RUN, limit=9) == [CLAIM]
    events.delete_of_runs(db, [RUN])
    assert queries.events(db, run_id=RUN, limit=9) == []
    assert queries.events(db, run_id=neighbor.run_id, limit=9) == [neighbor]


def test_a_successful_run_is_stored_compactly_and_restore_recognizes_its_events():
    driver = owned_checkpoint()
    driver.finish(run_id := driver.admitted())
    assert driver.db.execute("SELECT * FROM events WHERE run_id = ?", (run_id,)).fetchall() == []
    found = queries.events(driver.db, run_id=run_id, limit=9)
    assert [event.op for event in found] == ["finish", "admit", "claim", "materialise"]
    assert all(events.has_event(driver.db, event) for event in found)
    assert not any(events.has_event(driver.db, replace(event, actor="other")) for event in found)


def pages(db, **query):
    """Return all pages of an audit log query, three events at a time."""
    found = [queries.events(db, limit=3, **query)]
    while found[-1]:
        found.append(queries.events(db, limit=3, before=EventCursor.of(found[-1][-1]), **query))
    return found


def answers_after_upgrade(log, db, *, use_short_path=True):
    """Replay a log, upgrading after a third, and roll back; return all answers and the compact kinds stored."""
    machine, answers = Checkpoint(log.cluster_id, use_short_path=use_short_path), []
    db.execute("BEGIN")
    db.execute("UPDATE head SET cluster_id = ?", (log.cluster_id,))
    for n, (kind, step) in enumerate(log.steps):
        version = 1 if n < len(log.steps) // 3 else 2
        if kind == "command":
            answers.append(machine.apply(db, ops.encode(replace(ops.decode(step), version=version))))
            machine.flush(db)
        else:
            answers.append(restore(db, replace(msgspec.msgpack.decode(step, type=Restore), version=version)))
            machine.clear_caches()
    run_ids = sorted({event.run_id or "" for event in queries.events(db, run_id=None, limit=-1)})
    answers += [pages(db, run_id=run_id, changes=changes) for run_id in (None, *run_ids) for changes in (False, True)]
    answers += [events.newest_of_attempt_ms(db, run_id, n) for run_id in run_ids for n in (1, 2)]
    kinds = {kind for (kind,) in db.execute("SELECT kind FROM routine_events")}
    db.execute("ROLLBACK")
    return answers, kinds


def test_answers_equal_those_from_a_single_table(monkeypatch):
    kinds, db = set(), CheckpointDriver().db
    for name, log in replay.load_logs(fixtures_of("0.1.0")).items():
        compact, stored = answers_after_upgrade(log, db)
        kinds |= stored
        with monkeypatch.context() as patch:
            patch.setattr(routine_events, "encode", lambda _event: None)
            assert answers_after_upgrade(log, db, use_short_path=False) == (compact, set()), name
    assert kinds == set(routine_events.KINDS.values())
