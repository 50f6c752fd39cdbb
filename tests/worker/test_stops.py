"""A worker's cancellations and unprovable outcomes, on virtual time."""

import asyncio

from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import (
    Accept,
    AnyReport,
    CannotTell,
    ConfirmStopped,
    Finish,
    Permits,
    Poll,
)
from tests.support.clock import VirtualLoop
from tests.support.worker import World, check_invariants
from tests.worker.test_worker import RUN, report_types


def test_an_unprovable_outcome_is_unknown_and_is_not_retried(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.unknown_reason = "not ended by SIGKILL: alive: process(es) 42"
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts[RUN].state == "Unknown"
    assert report_types(world) == [Accept, CannotTell]
    assert world.owner.attempts[RUN].reports[-1].evidence == f"outcome_unknown: {world.unknown_reason}"
    assert list(world.owner.attempts) == [RUN]


def test_new_evidence_about_lost_work_is_reported(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.unknown_reason = "not ended by SIGKILL: alive: process(es) 42"

    def goes_on(report: AnyReport) -> None:
        if isinstance(report, CannotTell) and report.alive:
            world.alive.discard(RUN)
        elif isinstance(report, CannotTell):
            world.ended_late[RUN] = Outcome(succeeded=False, reason="exit", exit_code=7, ended_ms=5)

    world.owner.after_report = goes_on
    assert loop.run_until_complete(
        world.run_incarnation(lambda: RUN in world.owner.attempts and report_types(world)[-1:] == [Finish])
    )
    assert report_types(world) == [Accept, CannotTell, CannotTell, Finish]
    assert world.owner.attempts[RUN].state == "Failed"
    check_invariants(world)


def test_unobservable_work_triggers_an_immediate_poll(loop: VirtualLoop, world: World) -> None:
    """As long as the last poll says that the work goes on, a human may not attest it."""
    world.owner.ready = [RUN]
    world.unknown_reason = "it is out of sight"

    def unseen() -> bool:
        last = [message for message in world.sent if isinstance(message, Poll)][-1:]
        return bool(last) and any(not each.observable for each in last[0].held)

    assert loop.run_until_complete(world.run_incarnation(unseen))
    assert loop.time() - world.ends_at_s[RUN] < 1.0, "the worker must not wait for its poll to time out"


def test_a_stop_that_cannot_be_proved_stays_unresolved(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.work_s = 100.0
    world.unknown_reason = "not ended by SIGKILL: alive: process(es) 42"

    def cancel(_: AnyReport) -> None:
        if world.owner.attempts[RUN].state == "Accepted":
            world.owner.cancel(RUN)

    world.owner.after_report = cancel
    assert loop.run_until_complete(world.run_incarnation())
    attempt = world.owner.attempts[RUN]
    assert (attempt.state, attempt.unresolved) == ("Cancelling", True)
    assert report_types(world) == [Accept, CannotTell]


def test_cancel_while_it_runs(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.work_s = 100.0

    async def scenario() -> None:
        async def cancel() -> None:
            await world.wait_until(
                lambda: RUN in world.owner.attempts and world.owner.attempts[RUN].state == "Accepted"
            )
            world.owner.cancel(RUN)

        async with asyncio.TaskGroup() as group:
            group.create_task(cancel())
            group.create_task(world.run_incarnation())

    begun_s = loop.time()
    loop.run_until_complete(scenario())
    assert loop.time() - begun_s < 50, "the work must be stopped before it finishes by itself"
    assert world.owner.attempts[RUN].state == "Cancelled"
    assert report_types(world) == [Accept, ConfirmStopped]


def test_cancel_between_permit_and_launch_never_launches(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    asked = iter([True])

    def lost(message: object) -> bool:
        if isinstance(message, Permits) and next(asked, False):
            world.owner.cancel(RUN)  # the permit is committed, its reply is lost, and now it is Cancelling
            return True
        return False

    world.lose_reply = lost
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts[RUN].state == "Cancelled"
    assert world.submitted[RUN] == 0
    assert any(
        isinstance(report, ConfirmStopped) and not report.consumed for report in world.owner.attempts[RUN].reports
    )


def test_a_stop_before_the_permit_reply_frees_the_slot_at_once(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.lose_reply = lambda message: isinstance(message, Permits)

    async def scenario() -> None:
        with world.worker() as worker:
            async with asyncio.TaskGroup() as group:
                group.create_task(worker.run())
                await world.wait_until(lambda: world.owner.tokens == 1)
                world.owner.cancel(RUN)
                await world.wait_until(lambda: not worker.live, within_s=10.0)
                worker.drain()

    loop.run_until_complete(scenario())
    assert world.owner.attempts[RUN].state == "Cancelled"
    assert world.submitted[RUN] == 0


def test_a_stop_during_submission_takes_effect_after_it(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.work_s, world.submit_takes_s = 100.0, 3.0

    async def scenario() -> None:
        async def cancel() -> None:
            await world.wait_until(lambda: "before submit" in world.crashes.passed)
            world.owner.cancel(RUN)

        async with asyncio.TaskGroup() as group:
            group.create_task(cancel())
            group.create_task(world.run_incarnation())

    begun_s = loop.time()
    loop.run_until_complete(scenario())
    assert world.submitted[RUN] == 1
    assert loop.time() < begun_s + 50, "the work must be stopped before it finishes by itself"
    assert world.owner.attempts[RUN].state == "Cancelled"
    assert RUN not in world.alive


def test_completion_that_was_recorded_first_wins(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]

    def cancel(report: AnyReport) -> None:
        if isinstance(report, Finish):
            world.owner.cancel(RUN)  # committed just before the finish arrives

    world.owner.before_report = cancel
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts[RUN].state == "Succeeded"


def test_a_stop_without_a_row_proves_nothing(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.work_s = 100.0

    async def scenario() -> None:
        await world.run_incarnation(lambda: RUN in world.alive)  # drains, and leaves it running
        (world.data_dir / "ledger.db").unlink()  # the disk is lost
        world.owner.attempts[RUN].state = "Cancelling"
        await world.run_incarnation()

    loop.run_until_complete(scenario())
    attempt = world.owner.attempts[RUN]
    assert (attempt.state, attempt.unresolved) == ("Cancelling", True)
    assert isinstance(attempt.reports[-1], CannotTell)
    assert "no row" in attempt.reports[-1].evidence
