"""Compact rows still deny a launch and prove a rollback, and a large ledger opens without being read."""

import sqlite3
from contextlib import closing
from random import Random
from uuid import UUID

import pytest
from msgspec.structs import replace

from fencepost.worker.errors import LedgerBroken, Unfit
from fencepost.worker.ledger import file
from fencepost.worker.ledger.compact import consumed_binding
from fencepost.worker.ledger.row import Acknowledge, Consume, Denied, Fence, Reserve, StoreOutcome
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import Answer
from fencepost.worker.protocol.history import RollbackProof
from tests.support.fake_owner import Owner, claim
from tests.worker.test_rollback import finish, run_for, witnessed


def binding_of(run_id):
    return claim((run_id, 1), incarnation="i1", ledger="l1").binding


def settle(loop, ledger, runs, evidence=lambda _: ""):
    commands = [
        ((run_id, 1), command)
        for run_id in runs
        for command in (
            Reserve(binding_of(run_id), "x1"),
            Consume("i1", 1 << 40, 1.0, 60.0),
            StoreOutcome(Outcome(succeeded=True, reason=None, exit_code=0, ended_ms=9, evidence=evidence(run_id))),
            Acknowledge("recorded"),
        )
    ]
    loop.run_until_complete(ledger.steps(commands))


def compact_all(loop, world):
    with closing(world.open()) as ledger:
        assert loop.run_until_complete(ledger.retention.compact_oldest(keep=0, limit=10_000))


def run_ids(count):
    random = Random(1)
    return [str(UUID(int=(n << 80) + random.getrandbits(80))) for n in range(count)]


@pytest.mark.parametrize("run_id", ["r1", "019ca720-8100-7c1e-9a55-0b6f3d2e8a41"])
def test_a_compact_attempt_cannot_be_reserved_again(loop, world, run_id):
    with closing(world.open()) as ledger:
        settle(loop, ledger, [run_id])
        for command in (Reserve(binding_of("fenced"), "x1"), Fence("why"), Acknowledge("fenced")):
            loop.run_until_complete(ledger.step("fenced", 1, command))
    compact_all(loop, world)
    with closing(world.open()) as ledger:
        for each in (run_id, "fenced"):
            assert isinstance(loop.run_until_complete(ledger.step(each, 1, Reserve(binding_of(each), "x2"))), Denied)
        row, claimed = ledger.row(run_id, 1), binding_of(run_id)
        assert (row.is_compact, row.token, ledger.row("fenced", 1).token) == (True, 1 << 40, None)
        assert consumed_binding(row, claimed) == claimed, "a compact row must recognize its own claim"
        assert consumed_binding(row, other := replace(claimed, incarnation="i2")) != other


@pytest.mark.parametrize("finished", [("r1", 1), ("r1", 2)])
def test_a_compact_row_proves_a_rollback(loop, world, finished):
    finish(loop, world, finished)
    compact_all(loop, world)
    world.owner = Owner(ready=[("r1", 1)], tokens=50)
    run_for(loop, world)
    assert (list(world.submitted), witnessed(world).proof) == ([finished], RollbackProof("claim", "r1", 1))


@pytest.mark.parametrize(("denial", "launches"), [("fenced", 1), ("already_permitted", 2)])
def test_a_later_attempt_of_a_compact_row_runs_only_if_the_cluster_remembers_it(loop, world, denial, launches):
    finish(loop, world, ("r1", 1))
    compact_all(loop, world)
    owner = world.owner = Owner(ready=[("r1", 2)], tokens=50)
    permit = owner.permit
    owner.permit = lambda binding, key: Answer("denied", denial) if binding.attempt == 1 else permit(binding, key)
    run_for(loop, world)
    assert world.submitted.total() == launches


def test_a_compact_row_takes_under_80_bytes_and_a_corrupt_one_is_ignored(loop, world):
    runs = run_ids(3_000)
    with closing(world.open()) as ledger:
        settle(loop, ledger, runs)
    compact_all(loop, world)
    with closing(sqlite3.connect(world.data_dir / "ledger.db", isolation_level=None)) as db:
        pages, free, size = (
            db.execute(f"PRAGMA {name}").fetchone()[0] for name in ("page_count", "freelist_count", "page_size")
        )
        db.execute("UPDATE compact SET attempt = 2 WHERE run = ?", (UUID(runs[0]).bytes,))
    assert (pages - free) * size < 80 * len(runs)
    with closing(world.open()) as ledger:
        assert [row.binding.run_id for row in ledger.rows_of_runs(runs[:2])] == [runs[1]]


def test_no_text_of_a_deleted_row_remains_in_free_pages_or_the_wal(loop, world):
    runs = run_ids(2_000)
    Random(2).shuffle(runs)
    pruned = set(runs[:1_500])
    with closing(world.open()) as ledger:
        for at in range(0, len(runs), 50):
            settle(loop, ledger, runs[at : at + 50], lambda run_id: "private " * 9 if run_id in pruned else "kept")
        for at in range(0, 1_500, 250):
            loop.run_until_complete(ledger.retention.delete_rows([(run_id, 1) for run_id in runs[at : at + 250]]))
        stored = b"".join(path.read_bytes() for path in world.data_dir.iterdir())
    assert (stored.count(b"private"), stored.count(b"kept") >= 500) == (0, True)


def test_a_large_ledger_is_checked_at_startup_only_after_it_met_a_corrupt_page(loop, world, monkeypatch):
    monkeypatch.setattr(file, "MAX_CHECKED_BYTES", 0)
    with closing(world.open()) as ledger:
        settle(loop, ledger, runs := run_ids(100))
    content = bytearray((path := world.data_dir / "ledger.db").read_bytes())
    content[content.index(f'"run_id":"{runs[50]}"'.encode()) // 4096 * 4096] = 0xFF  # the page's type
    path.write_bytes(content)
    with closing(world.open()) as ledger, pytest.raises(LedgerBroken):
        ledger.row(runs[50], 1)
    with pytest.raises(Unfit, match=r"corrupt|malformed"):
        world.open()
