"""The owner compares each poll with its history: a rollback halts the cluster, and nothing else does."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from fencepost.cluster.errors import NotApplied
from fencepost.runner.admission.service import Admission
from fencepost.runner.checkpoint.apply.recovery.freeze import current_rollback
from fencepost.runner.checkpoint.ops.management_ops import SetFrozen
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import OnEvents
from fencepost.runner.settings import Timing
from fencepost.worker.protocol.history import RollbackProof, Witnessed
from tests.support.clock import simulate
from tests.support.fake_node import FakeLog
from tests.support.runner import URLS, FakeWorker, operation, running, tick, trigger_run, voter

RESTRICTED = {"pools": frozenset({"default"})}


def signing_voter(log=None, key=b"secret", **options):
    one = voter(log, **options)
    parts = {"runner": one.runner, "node": one.node, "memory": one.log.machine, "clock": one.clock}
    one.admission = Admission(**parts, urls=URLS, timing=Timing(), keys=lambda: [key])
    return one


def copy_of(image):
    log = FakeLog()
    log.db.deserialize(image)
    return log


async def present(one, seen, generation=1, **worker_fields):
    """Poll as a worker that has witnessed `seen`."""
    worker = FakeWorker(one, **worker_fields)
    return await one.admission.poll(worker.principal, replace(worker.message(), generation=generation, witnessed=seen))


async def launch(one, key, name="w9"):
    """Run one attempt to completion, and return what its worker has then witnessed."""
    await trigger_run(one, key)
    worker = FakeWorker(one, name, incarnation=key, life=one.log.term * 100 + len(one.log.commands))
    claim = await worker.claim()
    permit = await worker.permit(claim)
    worker.slots = 0
    await worker.report(worker.finish(claim))
    await worker.poll()
    return Witnessed(worker.epoch, permit.token, permit.mark)


@asynccontextmanager
async def reverted(*, later_epochs=0, key=b"secret", specs=()):
    """Yield an owner that has lost one permit and that many epochs, and what that permit's worker witnessed."""
    first = signing_voter()
    async with running(first):
        await first.apply(tick(every_s=86_400), *specs)
    image = first.log.db.serialize()
    for n in range(later_epochs + 1):
        async with running(lost := signing_voter(first.log)):
            seen = await launch(lost, f"lost{n}")
    async with running(one := signing_voter(copy_of(image), key)):
        yield one, seen


def halted_by(one):
    rollback = current_rollback(one.log.db)
    return rollback and (rollback.worker, rollback.evidence)


@pytest.mark.parametrize(("later_epochs", "evidence"), [(0, "token"), (1, "epoch")])
def test_a_signed_mark_of_a_restricted_worker_halts_the_cluster(later_epochs, evidence):
    async def scenario():
        async with reverted(later_epochs=later_epochs) as (one, seen):
            await trigger_run(one)
            bystander = FakeWorker(one, "w2")
            claim = await bystander.claim()
            assert (await present(one, seen, **RESTRICTED)).rollback
            assert halted_by(one) == ("w1", evidence)
            assert (await bystander.permit(claim)).kind == "denied"
            assert (await bystander.poll()).rollback
            assert (await one.runner.submit(SetFrozen(operation("u"), frozen=False))).reason == "rollback"

    simulate(scenario)


def test_evidence_counts_only_after_a_committed_barrier():
    async def scenario():
        async with reverted() as (one, seen):
            before = one.node.committed_barriers
            assert (await present(one, seen)).rollback
            assert one.node.committed_barriers == before + 1

    simulate(scenario)


def test_later_permits_do_not_hide_the_loss():
    async def scenario():
        async with reverted() as (one, seen):
            await launch(one, "new1")
            assert (await launch(one, "new2")).token > seen.token
            await present(one, seen, **RESTRICTED)
            assert halted_by(one) == ("w1", "token")

    simulate(scenario)


@pytest.mark.parametrize(
    "seen", [Witnessed(epoch=9), Witnessed(token=1 << 50), Witnessed(proof=RollbackProof("claim"))], ids=str
)
@pytest.mark.parametrize("scope", [{}, RESTRICTED, {"namespaces": frozenset({"demo"})}], ids=str)
def test_unsigned_evidence_halts_only_if_its_worker_is_unrestricted(seen, scope):
    async def scenario():
        async with running(one := signing_voter()):
            await one.apply(tick(every_s=86_400))
            await trigger_run(one)
            worker = FakeWorker(one, **scope)
            claim = await worker.claim()
            reply = await one.admission.poll(worker.principal, replace(worker.message(), generation=1, witnessed=seen))
            assert reply.rollback
            assert (await worker.permit(claim)).kind == "denied"
            assert list(one.runner.rollback_reports()) == ["w1"]
            assert (halted_by(one) is None) is bool(scope)
            if scope:
                other = FakeWorker(one, "w2")
                assert (await other.launched()).binding.attempt == 2
                assert not (await other.poll()).rollback

    simulate(scenario)


@pytest.mark.parametrize("change", [{"token": 1 << 50}, {"epoch": 9}, {"acquired_ms": 1}, {"signature": "é"}])
def test_an_altered_mark_is_not_authentic(change):
    async def scenario():
        async with running(one := signing_voter()):
            await one.apply(tick(every_s=86_400))
            seen = await launch(one, "t")
            await present(one, replace(seen, epoch=9, mark=replace(seen.mark, **change)), **RESTRICTED)
            assert halted_by(one) is None

    simulate(scenario)


@pytest.mark.parametrize("sees_successor", [False, True])
def test_a_deposed_owner_raises_no_alarm(sees_successor):
    async def scenario():
        async with running(old := signing_voter()):
            await old.apply(tick(every_s=86_400))
            old.node.unblocked.clear()
            log = old.log if sees_successor else copy_of(old.log.db.serialize())
            async with running(new := signing_voter(log, name="node2")):
                seen = await launch(new, "t")
                assert old.runner.is_owner or sees_successor
                if old.runner.is_owner:
                    with pytest.raises(NotApplied):
                        await present(old, seen)
                assert not old.runner.rollback_reports()
                assert not (await present(new, seen)).rollback
                assert halted_by(old) is halted_by(new) is None

    simulate(scenario)


@pytest.mark.parametrize("frozen_by_operator", [False, True])
def test_the_halt_outlasts_its_owner_and_ends_with_a_restore(frozen_by_operator):
    async def scenario():
        async with reverted() as (one, seen):
            await present(one, seen)
            if frozen_by_operator:
                await one.runner.submit(SetFrozen(operation("f"), frozen=True))
        async with running(successor := signing_voter(one.log)):
            assert (await FakeWorker(successor).poll()).rollback
        one.log.restore(one.clock.wall_ms())
        async with running(restored := signing_voter(one.log)):
            assert not (await present(restored, replace(seen, epoch=9, proof=RollbackProof("reported")))).rollback
            assert halted_by(restored) is None
            assert queries.head(one.log.db).frozen is frozen_by_operator

    simulate(scenario)


def test_a_halted_cluster_still_sends_notifications():
    async def scenario():
        async with reverted(specs=[replace(tick("on-call"), trigger=OnEvents(("failed",)))]) as (one, seen):
            await trigger_run(one)
            worker = FakeWorker(one, "w2", reserve=1)
            claim = await worker.launched()
            await present(one, seen)
            await worker.report(worker.finish(claim, succeeded=False))
            await asyncio.sleep(1)
            assert (await worker.launched()).binding.is_notification

    simulate(scenario)
