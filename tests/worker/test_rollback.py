"""A worker protects its finished work from reverted voters that know nothing of witnesses."""

import asyncio
import sqlite3
from contextlib import closing

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from fencepost.worker.ledger.file import update_metadata_checksum
from fencepost.worker.ledger.lineage import advance, contradicts
from fencepost.worker.protocol import Answer, Poll
from fencepost.worker.protocol.history import HistoryMark, RollbackProof, Witnessed
from tests.support.fake_owner import Owner, claim


def run_for(loop, world, seconds=20):
    until_s = loop.time() + seconds
    assert loop.run_until_complete(world.run_incarnation(lambda: loop.time() >= until_s))


def witnessed(world):
    with closing(world.open()) as ledger:
        return ledger.witnessed


def finish(loop, world, *keys):
    world.owner.ready = list(keys)
    assert loop.run_until_complete(world.run_incarnation())


@pytest.mark.parametrize(
    ("finished", "claimed", "tokens", "kind"),
    [
        pytest.param(("r1", 1), ("r1", 1), 50, "claim", id="the same attempt"),
        pytest.param(("r1", 2), ("r1", 1), 50, "claim", id="an earlier attempt"),
        pytest.param(("r1", 1), ("r2", 1), 0, "token", id="a used token"),
    ],
)
def test_a_contradiction_stops_the_worker_across_restarts_until_a_restore(loop, world, finished, claimed, tokens, kind):
    finish(loop, world, finished)
    world.owner = Owner(ready=[claimed], tokens=tokens)
    with capture_logs() as logs:
        run_for(loop, world)
    assert any(line["log_level"] == "error" and "backup --from" in line["fix"] for line in logs)
    assert witnessed(world).proof == RollbackProof(kind, *claimed)

    world.sent.clear()
    run_for(loop, world)
    assert list(world.submitted) == [finished]
    assert {each.slots for each in world.sent if isinstance(each, Poll)} == {0}

    world.owner = Owner(alter=lambda reply: replace(reply, generation=2))
    run_for(loop, world)
    assert witnessed(world) == Witnessed(epoch=1)


@pytest.mark.parametrize(("denial", "launches"), [("fenced", 1), ("worker_differs", 1), ("already_permitted", 2)])
def test_a_later_attempt_of_finished_work_runs_only_if_the_cluster_remembers_it(loop, world, denial, launches):
    finish(loop, world, ("r1", 1))
    owner = world.owner = Owner(ready=[("r1", 2)], tokens=50)
    permit = owner.permit
    owner.permit = lambda binding, key: Answer("denied", denial) if binding.attempt == 1 else permit(binding, key)
    run_for(loop, world)
    assert world.submitted.total() == launches


def test_a_permit_that_arrives_after_the_alarm_is_not_used(loop, world):
    owner = world.owner
    owner.ready, owner.denial = [("r1", 1)], "not_due"

    async def scenario():
        with world.worker() as worker:
            running = asyncio.create_task(worker.run())
            await world.wait_until(lambda: worker.live)
            owner.alter = lambda reply: replace(reply, rollback=True)
            await asyncio.sleep(10)
            owner.denial = None
            await world.wait_until(lambda: not worker.live)
            worker.drain()
            await running

    loop.run_until_complete(scenario())
    assert (owner.tokens, world.submitted.total()) == (1, 0)


def test_an_owner_that_stays_behind_is_ignored_and_logged_also_after_a_restart(loop, world):
    world.owner.alter = lambda reply: replace(reply, epoch=5)
    run_for(loop, world)
    world.owner = Owner(ready=[("r1", 1)])
    with capture_logs() as logs:
        run_for(loop, world, 30)
    assert not world.submitted
    assert [(line["epoch"], line["worker_epoch"]) for line in logs if line["log_level"] == "error"] == [(1, 5)]
    assert witnessed(world).proof is None, "an older epoch alone must not count as a rollback"


def test_what_was_witnessed_expires_if_an_earlier_release_adopts_a_generation(loop, world):
    finish(loop, world, ("r1", 1))
    assert witnessed(world) == Witnessed(epoch=1, token=1)
    with closing(sqlite3.connect(world.data_dir / "ledger.db", isolation_level=None)) as db:
        db.execute("UPDATE ledger SET value = '2' WHERE name = 'generation'")
        update_metadata_checksum(db)
    assert witnessed(world) == Witnessed()


@pytest.mark.parametrize(
    ("consumed", "claimed", "reply_epoch"),
    [
        pytest.param({}, {}, 1, id="redelivered"),
        pytest.param({}, {"attempt": 2}, 1, id="retried"),
        pytest.param({"attempt": 2, "epoch": 2}, {}, 1, id="from a deposed owner"),
        pytest.param({}, {"generation": 2, "epoch": 2}, 2, id="restored"),
        pytest.param({"attempt": 1_001}, {"attempt": 1_001, "epoch": 2}, 2, id="backfilled with force"),
    ],
)
def test_claims_of_a_healthy_cluster_contradict_nothing(consumed, claimed, reply_epoch):
    binding = claim(("r1", 1), incarnation="i", ledger="l").binding
    assert not contradicts(replace(binding, **claimed), replace(binding, **consumed), reply_epoch)


def test_a_mark_of_the_reverted_history_does_not_replace_the_evidence():
    seen = Witnessed(3, 9, HistoryMark(1, 3, 0, 9, "lost"))
    assert advance(seen, 1, epoch=0, token=0, mark=HistoryMark(1, 4, 0, 8, "new")) == replace(seen, epoch=4)
    assert advance(seen, 1, epoch=0, token=0, mark=HistoryMark(2, 4, 0, 10, "restored")) == seen


@pytest.mark.parametrize(("epoch", "acquired_ms", "kept"), [(1, 0, "permit"), (2, 7, "poll"), (1, 7, "poll")])
def test_only_the_owner_that_signed_the_stored_mark_replaces_it_with_a_permit(loop, world, epoch, acquired_ms, kept):
    owner, permit = world.owner, world.owner.permit
    owner.alter = lambda reply: replace(reply, mark=None if owner.tokens else HistoryMark(1, 1, 0, 0, "poll"))
    owner.permit = lambda *request: replace(permit(*request), mark=HistoryMark(1, epoch, acquired_ms, 1, "permit"))
    finish(loop, world, ("r1", 1))
    seen = witnessed(world)
    assert (seen.token, seen.mark.signature) == (1, kept)
