"""Scenarios of one worker and its owner on virtual time, with a real ledger."""

import asyncio
from contextlib import suppress

import pytest
from msgspec.structs import replace

from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import SubmissionUnknown, TemporarilyRefused
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import Consume
from fencepost.worker.ledger.syncer import Syncer
from fencepost.worker.protocol import (
    Accept,
    CannotTell,
    Claim,
    CommandTarget,
    Finish,
    Forfeit,
    Permits,
    Poll,
    PollReply,
)
from tests.support.clock import VirtualLoop
from tests.support.fake_owner import Attempt
from tests.support.worker import FakeWork, World

RUN: Key = ("r1", 1)


def report_types(world: World, key: Key = RUN) -> list[type]:
    return [type(report) for report in world.owner.attempts[key].reports]


def test_a_run_succeeds(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts[RUN].state == "Succeeded"
    assert report_types(world) == [Accept, Finish]


@pytest.mark.parametrize("alive", [True, False])
def test_an_unknown_submission_reports_whether_the_work_is_alive(loop: VirtualLoop, world: World, alive: bool) -> None:
    async def submit(capability: LaunchCapability, _: Claim) -> FakeWork:
        capability.spend(*RUN)
        if alive:
            world.alive.add(RUN)
        raise SubmissionUnknown("the connection broke")

    world.submit = submit
    world.owner.ready = [RUN]
    assert loop.run_until_complete(world.run_incarnation())
    (report,) = world.owner.attempts[RUN].reports
    assert isinstance(report, CannotTell)
    assert (report.alive, "the connection broke" in report.evidence) == (alive, True)


@pytest.mark.parametrize(("submit_takes_s", "work_s"), [(0.0, 0.08), (0.2, 0.0)])
def test_a_short_run_is_sent_as_one_report(
    loop: VirtualLoop, world: World, submit_takes_s: float, work_s: float
) -> None:
    world.owner.ready = [RUN]
    world.submit_takes_s, world.work_s = submit_takes_s, work_s
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts[RUN].state == "Succeeded"
    (report,) = world.owner.attempts[RUN].reports
    assert isinstance(report, Finish)
    assert report.accepted is not None
    assert report.accepted.execution_id == "x/r1"


def test_longer_work_is_reported_as_accepted_while_it_runs(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.work_s = 100.0
    assert loop.run_until_complete(
        world.run_incarnation(lambda: RUN in world.owner.attempts and world.owner.attempts[RUN].state == "Accepted")
    )
    (report,) = world.owner.attempts[RUN].reports
    assert isinstance(report, Accept)


def test_a_lost_acceptance_is_reported_once_the_engine_confirms_the_job(loop: VirtualLoop, world: World) -> None:
    submit = world.submit

    async def losing(capability: LaunchCapability, claim: Claim) -> FakeWork:
        work = await submit(capability, claim)
        return FakeWork(world, work.key, None, late=work.receipt)

    world.submit = losing
    world.owner.ready = [RUN]
    world.work_s = 100.0
    assert loop.run_until_complete(
        world.run_incarnation(lambda: RUN in world.owner.attempts and world.owner.attempts[RUN].state == "Accepted")
    )
    (report, *_) = world.owner.attempts[RUN].reports
    assert isinstance(report, Accept)
    assert report.execution_id == "x/r1"


def test_concurrent_runs_share_commits(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [(f"r{n}", 1) for n in range(100)]
    world.work_s = 0.0
    assert loop.run_until_complete(world.run_incarnation(slots=100))
    assert all(attempt.state == "Succeeded" for attempt in world.owner.attempts.values())
    commits = [place for place in world.crashes.passed if place.startswith("after commit")]
    assert len(commits) == 6, (
        "expected one commit each for the lineage, reservations, consumptions, receipts, results and acknowledgements"
    )


def test_a_poll_says_which_pools_this_process_serves(loop: VirtualLoop, world: World) -> None:
    async def polled(pools: set[str] | None) -> list[str] | None:
        with world.worker(pools=pools) as worker:
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: any(isinstance(message, Poll) for message in world.sent))
                worker.drain()
        (first, *_) = [message for message in world.sent if isinstance(message, Poll)]
        world.sent.clear()
        return first.pools

    assert loop.run_until_complete(polled({"tape", "gpu"})) == ["gpu", "tape"]
    assert loop.run_until_complete(polled(None)) is None


def test_a_lost_permit_reply_is_recovered_with_the_same_reservation(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    lost = iter([True, True, False])
    world.lose_reply = lambda message: isinstance(message, Permits) and next(lost)
    assert loop.run_until_complete(world.run_incarnation())
    asks = [message.items[0].reservation for message in world.sent if isinstance(message, Permits)]
    assert len(asks) == 3
    assert len(set(asks)) == 1
    assert world.owner.tokens == 1
    assert world.submitted[RUN] == 1


def test_a_late_grant_is_forfeited_even_if_the_host_was_suspended(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]

    def sleep(attempt: Attempt) -> None:
        world.clock.suspended_s += 60.5 if attempt.key == RUN else 0.0

    world.owner.before_permit = sleep
    assert loop.run_until_complete(world.run_incarnation())
    assert (world.owner.attempts[RUN].state, world.owner.attempts[RUN].reason) == ("Failed", "not_consumed")
    assert report_types(world) == [Forfeit]
    assert world.submitted[RUN] == 0
    assert world.owner.attempts[("r1", 2)].state == "Succeeded"


def test_a_worker_paused_between_consume_and_start_starts_nothing(
    loop: VirtualLoop, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By then a human may have attested the attempt, since its permit could not be used any more."""
    world.owner.ready = [RUN]
    consume = Ledger.consume

    async def slowly(self: Ledger, run_id: str, attempt: int, command: Consume, **kwargs) -> object:
        capability = await consume(self, run_id, attempt, command, **kwargs)
        world.clock.suspended_s += 60.5 if (run_id, attempt) == RUN else 0.0
        return capability

    monkeypatch.setattr(Ledger, "consume", slowly)
    assert loop.run_until_complete(world.run_incarnation())
    assert world.submitted[RUN] == 0
    assert (world.owner.attempts[RUN].state, world.owner.attempts[RUN].reason) == ("Failed", "not_started")


def test_a_slow_ledger_commit_does_not_extend_the_permit(loop, world, monkeypatch):
    world.owner.ready = [RUN]
    steps, consume, remaining_s = Ledger.steps, Ledger.consume, []

    async def slow_steps(self, commands):
        world.clock.suspended_s += 50 * sum(isinstance(command, Consume) for _, command in commands)
        return await steps(self, commands)

    async def record_expiry(self, *args, **kwargs):
        capability = await consume(self, *args, **kwargs)
        remaining_s.append(capability.expires_at_s - world.clock.mono_s())
        return capability

    monkeypatch.setattr(Ledger, "steps", slow_steps)
    monkeypatch.setattr(Ledger, "consume", record_expiry)
    assert loop.run_until_complete(world.run_incarnation())
    assert 9 < remaining_s[0] <= 10  # of the permit's 60 s


def test_an_unanswered_permit_request_is_given_up_at_its_limit(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    begun_s = loop.time()
    world.lose_reply = lambda message: isinstance(message, Permits) and loop.time() < begun_s + 70
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts[RUN].reason == "not_consumed", "the unused permit must be forfeited"
    assert world.submitted[RUN] == 0


@pytest.mark.parametrize("denial", ["not_due", "frozen"])
def test_a_temporarily_denied_permit_is_requested_again(loop: VirtualLoop, world: World, denial: str) -> None:
    world.owner.ready = [RUN]
    world.owner.denial = denial

    def thawed() -> bool:
        if sum(isinstance(message, Permits) for message in world.sent) == 3:
            world.owner.denial = None
        return world.owner.settled

    assert loop.run_until_complete(world.run_incarnation(thawed))
    assert world.owner.attempts[RUN].state == "Succeeded"


def test_a_denied_permit_is_fenced_by_the_quorum(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.owner.denial = "run_cancelling"

    def allow_after_denial() -> bool:
        if world.owner.attempts and world.owner.attempts[RUN].state == "NotLaunched":
            world.owner.denial = None
        return world.owner.settled

    assert loop.run_until_complete(world.run_incarnation(allow_after_denial))
    assert world.owner.attempts[RUN].state == "NotLaunched"
    assert world.submitted[RUN] == 0
    assert world.owner.attempts[("r1", 2)].state == "Succeeded"


def test_a_temporary_refusal_by_the_host_is_not_started(loop: VirtualLoop, world: World) -> None:
    """Another tenant may have taken all there is."""

    async def submit(capability: LaunchCapability, _: Claim) -> FakeWork:
        capability.spend(*RUN)
        raise TemporarilyRefused("Resource temporarily unavailable")

    world.submit = submit
    world.owner.ready = [RUN]
    assert loop.run_until_complete(world.run_incarnation())
    attempt = world.owner.attempts[RUN]
    assert (attempt.state, attempt.reason) == ("Failed", "not_started")


def test_a_target_that_does_not_match_its_digest_never_reaches_an_engine(loop: VirtualLoop, world: World) -> None:
    def altered(reply: PollReply) -> PollReply:
        tree = CommandTarget(argv=("tree",))
        claims = [replace(each, target=tree) if each.binding.attempt == 1 else each for each in reply.claims]
        return replace(reply, claims=claims)

    world.owner.alter = altered
    world.owner.ready = [RUN]
    assert loop.run_until_complete(world.run_incarnation())
    attempt = world.owner.attempts[RUN]
    assert (attempt.state, attempt.reason) == ("Failed", "not_started")
    assert world.submitted[RUN] == 0


def test_a_refusal_of_the_engine_is_a_definite_failure(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.refusal_reason = "nosuch: No such file or directory"
    assert loop.run_until_complete(world.run_incarnation())
    attempt = world.owner.attempts[RUN]
    assert (attempt.state, attempt.reason) == ("Failed", "refused")
    (finish,) = attempt.reports
    assert isinstance(finish, Finish)
    assert (finish.tail, finish.retry_after_ms) == ("nosuch: No such file or directory", 1_000)


def test_a_claim_listed_again_is_not_started_again(loop: VirtualLoop, world: World) -> None:
    """An owner's old reply arrives late: to the ledger the attempt is known, whatever became of it."""
    world.owner.ready = [RUN]

    def again(reply: PollReply) -> PollReply:
        return replace(reply, claims=[each.claim for each in world.owner.attempts.values()])

    world.owner.alter = again
    assert loop.run_until_complete(
        world.run_incarnation(lambda: sum(isinstance(message, Poll) for message in world.sent) > 5)
    )
    assert world.owner.settled
    assert sum(isinstance(message, Permits) for message in world.sent) == 1
    assert world.submitted[RUN] == 1


@pytest.mark.parametrize("field", ["worker", "incarnation", "ledger"])
def test_a_claim_for_another_worker_incarnation_or_ledger_is_ignored(
    loop: VirtualLoop, world: World, field: str
) -> None:
    world.owner.ready = [RUN]

    def mistaken(reply: PollReply) -> PollReply:
        claims = [replace(each, binding=replace(each.binding, **{field: "another"})) for each in reply.claims]
        return replace(reply, claims=claims)

    world.owner.alter = mistaken
    loop.run_until_complete(world.run_incarnation(lambda: sum(isinstance(message, Poll) for message in world.sent) > 5))
    assert RUN in world.owner.attempts
    assert not any(isinstance(message, Permits) for message in world.sent)
    assert world.count_unanswered_rows() == 0


def test_replies_from_a_replaced_owner_are_ignored(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    polled = 0

    def older_and_older(reply: PollReply) -> PollReply:
        nonlocal polled
        polled += 1
        reply = replace(reply, epoch=9 - min(polled, 5))
        return reply if polled > 1 else replace(reply, claims=[])

    world.owner.alter = older_and_older
    loop.run_until_complete(world.run_incarnation(lambda: polled > 10))
    assert not any(isinstance(message, Permits) for message in world.sent)
    assert {message.epoch for message in world.sent if isinstance(message, Poll)} == {0, 8}


def test_a_broken_ledger_stops_the_worker(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]

    async def scenario() -> None:
        with world.worker() as worker:
            worker._ledger._db.connection.execute("PRAGMA query_only = ON")
            await worker.run()

    with pytest.raises(LedgerBroken, match="readonly"):
        loop.run_until_complete(scenario())
    assert not world.submitted


def test_a_failed_sync_that_nothing_waits_for_stops_an_idle_worker(loop, world, monkeypatch):
    def fail(_):
        raise OSError(5, "Input/output error")

    async def scenario():
        with world.worker() as worker:
            running = asyncio.ensure_future(worker.run())
            await asyncio.sleep(1)
            monkeypatch.setattr(Syncer, "_sync", fail)
            await worker._ledger.retention.store_sweep(worker._ledger.retention.sweep())
            await asyncio.wait_for(running, 1)

    with pytest.raises(LedgerBroken, match="Input/output error"):
        loop.run_until_complete(scenario())


def test_cancelling_the_worker_leaves_work_and_row_alone(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.work_s = 500.0

    async def scenario() -> None:
        with world.worker() as worker:
            async with asyncio.TaskGroup() as group:
                task = group.create_task(worker.run())
                await world.wait_until(lambda: RUN in world.alive)
                task.cancel()
            with suppress(asyncio.CancelledError):
                await task
            row = worker._ledger.row(*RUN)
            assert row is not None
            assert row.state.value in {"consumed", "accepted"}

    loop.run_until_complete(scenario())
    assert RUN in world.alive
