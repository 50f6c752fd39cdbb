"""A ledger row is pruned only after its last report was acknowledged and the owner has pruned its run."""

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from fencepost.worker.admission import pruning
from fencepost.worker.admission.client import Unreachable
from fencepost.worker.admission.pruning import BATCH, LedgerPruner
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import Lineage
from fencepost.worker.ledger.row import (
    Acknowledge,
    Command,
    Consume,
    Fence,
    MarkLost,
    RecordStop,
    Reserve,
    StoreOutcome,
    StoreReceipt,
)
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol import (
    Answer,
    CannotTell,
    ConfirmStopped,
    FenceRequest,
    Fences,
    Finish,
    Forfeit,
    Permits,
    Poll,
    PollReply,
    Reports,
)
from fencepost.worker.protocol.history import RollbackProof
from fencepost.worker.timing import DAY_S, Timing
from tests.support.clock import VirtualClock, VirtualLoop
from tests.support.fake_owner import claim
from tests.support.worker import START_MS

CONSUME = Consume("i1", 7, 1.0, 60.0)
ENDED = StoreOutcome(Outcome(succeeded=True, reason=None, exit_code=0, ended_ms=9))
RECEIPT = StoreReceipt(Receipt(execution_id="x", started_ms=4))


@dataclass
class Owner:
    """Answers as told by run, and remembers what was said."""

    gone: set[str] = field(default_factory=set)
    away: bool = False
    received: list[Any] = field(default_factory=list)
    lineages: set[tuple[str, int]] = field(default_factory=set)

    async def reports(self, message: Reports) -> Sequence[Answer]:
        self.lineages.add((message.cluster_id, message.generation))
        return self._answers(message.items, "evidence")

    async def fences(self, message: Fences) -> Sequence[Answer]:
        self.lineages.add((message.cluster_id, message.generation))
        return self._answers(message.items, "fenced")

    async def permits(self, message: Permits) -> Sequence[Answer]:
        self.lineages.add((message.cluster_id, message.generation))
        self.received += message.items
        runs = [each.binding.run_id for each in message.items]
        return [Answer("denied", "no_such_run" if run_id in self.gone else "already_permitted") for run_id in runs]

    async def poll(self, message: Poll) -> PollReply:
        raise AssertionError(message)

    def _answers(self, items: Sequence[Any], kept: Any) -> list[Answer]:
        if self.away:
            raise Unreachable("nobody owns")
        self.received += items
        runs = [one.binding.run_id if isinstance(one, FenceRequest) else one.run_id for one in items]
        return [Answer("no_such_run" if run_id in self.gone else kept) for run_id in runs]


@dataclass
class Place:
    loop: VirtualLoop
    ledger: Ledger
    owner: Owner
    forgetter: LedgerPruner
    deleted: list[tuple[str, int]]

    def pass_time(self, seconds: float) -> None:
        async def scenario() -> None:
            task = asyncio.ensure_future(self.forgetter.run())
            await asyncio.sleep(seconds)
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

        self.loop.run_until_complete(scenario())

    def put(self, run_id: str, *commands: Command, answer: str | None = "recorded") -> None:
        binding = replace(claim((run_id, 1), incarnation="i1", ledger="l1").binding)
        steps = [((run_id, 1), command) for command in (Reserve(binding, "x1"), *commands)]
        self.loop.run_until_complete(self.ledger.steps(steps))
        if answer:
            self.loop.run_until_complete(self.ledger.step(run_id, 1, Acknowledge(answer)))

    def rows(self) -> list[str]:
        found = self.ledger._db.connection.execute("SELECT run_id FROM attempt ORDER BY run_id").fetchall()
        return [run_id for (run_id,) in found]


@pytest.fixture
def place(loop: VirtualLoop, folder: Path) -> Iterator[Place]:
    clock, timing, owner = VirtualClock(START_MS, loop), Timing(retention_s=30 * DAY_S, prune_every_s=3_600), Owner()
    ledger = Ledger.open(folder / "w1", worker="w1", clock=clock, randomness=Random(1))
    life = Incarnation(
        worker="w1", ledger=ledger.id, start_count=ledger.start_count, lineage=Lineage("c", 3), randomness=Random(2)
    )
    deleted: list[tuple[str, int]] = []
    forgetter = LedgerPruner(
        ledger, owner, life, clock=clock, timing=timing, delete_files=lambda *key: deleted.append(key)
    )
    yield Place(loop, ledger, owner, forgetter, deleted)
    ledger.close()


def test_a_row_outlives_its_retention_while_the_owner_keeps_the_run(place: Place) -> None:
    place.put("r1", CONSUME, RECEIPT, ENDED)
    place.pass_time(29.9 * DAY_S)
    assert place.owner.received == []
    place.pass_time(0.2 * DAY_S)
    assert [type(word) for word in place.owner.received] == [Finish]
    place.owner.gone.add("r1")
    place.pass_time(29.5 * DAY_S)
    assert (place.rows(), len(place.owner.received)) == (["r1"], 1), "it was asked for 30 days"
    place.pass_time(1 * DAY_S)
    assert (place.rows(), len(place.owner.received)) == ([], 2)


def test_engine_files_are_deleted_with_their_row(place: Place) -> None:
    place.put("r1", CONSUME, RECEIPT, ENDED)
    place.put("r2", CONSUME, RECEIPT, ENDED)
    place.put("r3", MarkLost("why"), answer="no_such_run")
    place.owner.gone.add("r1")
    place.pass_time(31 * DAY_S)
    assert (place.rows(), sorted(place.deleted)) == (["r2"], [("r1", 1), ("r3", 1)])


def test_an_unacknowledged_row_is_never_pruned(place: Place) -> None:
    place.owner.gone.add("r1")
    place.put("r1", CONSUME, RECEIPT, ENDED, answer=None)
    place.put("r2", CONSUME, answer=None)
    place.pass_time(100 * DAY_S)
    assert (place.rows(), place.owner.received) == (["r1", "r2"], [])


def test_pruning_waits_and_retries_while_there_is_no_owner(place: Place) -> None:
    place.put("r1", CONSUME, RECEIPT, ENDED)
    place.owner.away = True
    place.owner.gone.add("r1")
    place.pass_time(30.1 * DAY_S)
    assert place.rows() == ["r1"]
    place.owner.away = False
    place.pass_time(61)
    assert place.rows() == []


def test_a_no_such_run_row_is_pruned_without_asking_again(place: Place) -> None:
    place.put("r1", MarkLost("why"), answer="no_such_run")
    place.pass_time(31 * DAY_S)
    assert (place.rows(), place.owner.received) == ([], [])


@pytest.mark.parametrize(
    ("commands", "answer", "word"),
    [
        ((CONSUME, RECEIPT, ENDED), "evidence", Finish),
        ((CONSUME, RECEIPT, RecordStop(), ENDED), "recorded", ConfirmStopped),
        ((Fence("why"),), "fenced", FenceRequest),
        ((Fence("why", permit_known=True),), "recorded", Forfeit),
        ((RecordStop(),), "recorded", ConfirmStopped),
        ((CONSUME, MarkLost("why")), "recorded", CannotTell),
    ],
)
def test_the_prune_check_resends_the_last_report(
    place: Place, commands: tuple[Command, ...], answer: str, word: type
) -> None:
    place.put("r1", *commands, answer=answer)
    place.pass_time(31 * DAY_S)
    assert [type(each) for each in place.owner.received] == [word]
    assert place.owner.lineages == {("c", 3)}, "another cluster knows no such run either, and is not believed"
    assert place.rows() == ["r1"]


def test_rows_are_pruned_in_batches(place: Place) -> None:
    for n in range(2 * BATCH + 1):
        place.put(f"r{n:04d}", CONSUME, RECEIPT, ENDED)
    place.owner.gone.update(f"r{n:04d}" for n in range(0, 2 * BATCH + 1, 2))
    place.pass_time(31 * DAY_S)
    assert place.rows() == [f"r{n:04d}" for n in range(1, 2 * BATCH + 1, 2)]
    assert len(place.owner.received) == 2 * BATCH + 1, "each was asked for once"


def fill_beyond_limit(place, monkeypatch, ended=ENDED):
    """Store 30 attempts, of which the pruner may keep 10 in full, and return their run IDs."""
    monkeypatch.setattr(pruning, "MAX_FULL_ROWS", 10)
    monkeypatch.setattr(pruning, "BATCH", 4)
    monkeypatch.setattr(pruning, "COMPACT_BATCH", 6)
    runs = [f"r{n:04d}" for n in range(30)]
    for run_id in runs:
        place.put(run_id, CONSUME, RECEIPT, ended)
        place.loop.run_until_complete(asyncio.sleep(0.01))
    return runs


def test_excess_rows_are_compacted_without_an_owner_and_none_is_dropped(place, monkeypatch):
    place.put("lost", CONSUME, MarkLost("why"))
    place.put("open", CONSUME, answer=None)
    runs = fill_beyond_limit(place, monkeypatch)
    place.owner.away = True
    place.pass_time(10)
    assert place.rows() == ["lost", "open", *runs[20:]]
    assert [place.ledger.row(run_id, 1).is_compact for run_id in runs] == [True] * 20 + [False] * 10


def test_compact_rows_are_deleted_only_once_the_owner_has_pruned_them(place, monkeypatch):
    runs = fill_beyond_limit(place, monkeypatch)
    place.owner.gone.update(runs[:20:2])
    monkeypatch.setattr(place.forgetter, "_timing", Timing(prune_every_s=3_600))
    place.pass_time(7.9 * DAY_S)
    assert [run_id for run_id in runs if place.ledger.row(run_id, 1) is None] == runs[:20:2]
    assert sorted(place.deleted) == [(run_id, 1) for run_id in runs[:20:2]]
    asked = [each.binding.run_id for each in place.owner.received if not isinstance(each, Finish)]
    assert sorted(asked) == runs[:20], "each is checked once in eight days"
    assert place.owner.lineages == {("c", 3)}


def test_compact_rows_with_output_are_checked_in_every_pass_across_restarts(place, monkeypatch):
    runs = fill_beyond_limit(place, monkeypatch, StoreOutcome(replace(ENDED.outcome, output_sizes=(5, 0))))
    place.owner.gone.add(runs[19])
    for _ in range(10):
        place.pass_time(0.9)
    assert [each.binding.run_id for each in place.owner.received] == runs[:20]
    assert place.deleted == [(runs[19], 1)]


def test_nothing_is_pruned_after_a_rollback(place):
    place.put("r1", CONSUME, RECEIPT, ENDED)
    place.owner.gone.add("r1")
    place.loop.call_soon(place.ledger.record_rollback, RollbackProof("reported"))
    place.pass_time(31 * DAY_S)
    assert (place.rows(), place.deleted) == (["r1"], [])
