"""A receipt that the engine knows in advance shares the commit that consumes the permit."""

import pytest

from fencepost.worker.engine.base import Refused
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.row import Consume, Denied, Reserve, RowState
from fencepost.worker.outcome import Receipt
from tests.support.fake_owner import claim

RUN = ("r1", 1)


@pytest.fixture
def stored(world, monkeypatch):
    """Make the engine issue receipts, and return the state and execution ID of each version of the row."""
    versions, write = [], Ledger._write

    def record(self, rows):
        versions.extend((row.state, row.receipt and row.receipt.execution_id) for row in rows.values())
        write(self, rows)

    monkeypatch.setattr(Ledger, "_write", record)
    world.receipt_in_advance = lambda _: Receipt("early", world.clock.wall_ms())
    world.owner.ready = [RUN]
    return versions


def test_the_permit_and_the_receipt_take_one_commit(loop, world, stored):
    assert loop.run_until_complete(world.run_incarnation())
    assert stored[:2] == [(RowState.RESERVED, None), (RowState.ACCEPTED, "early")]
    assert world.owner.attempts[RUN].state == "Succeeded"


def test_refused_work_is_not_reported_as_started(loop, world, stored):
    async def refuse(capability, _):
        capability.spend(*RUN)
        raise Refused("invalid arguments")

    world.submit = refuse
    assert loop.run_until_complete(world.run_incarnation())
    assert stored[2] == (RowState.ENDED, None)
    (finish,) = world.owner.attempts[RUN].reports
    assert (finish.reason, finish.accepted) == ("refused", None)


def test_an_expired_permit_stores_no_receipt(loop, world):
    ledger = world.open()
    binding = claim(RUN, incarnation="i", ledger=ledger.id).binding
    loop.run_until_complete(ledger.step(*RUN, Reserve(binding, "reservation")))
    consuming = ledger.consume(*RUN, Consume("i", 1, 61, 60), asked_mono_s=0, receipt=Receipt("early", 0))
    assert isinstance(loop.run_until_complete(consuming), Denied)
    assert (ledger.row(*RUN).state, ledger.row(*RUN).receipt) == (RowState.RESERVED, None)
    ledger.close()
