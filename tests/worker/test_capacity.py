"""A worker's polls, slots and batches, on virtual time."""

from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

import pytest

from fencepost.worker.protocol import (
    Accept,
    Finish,
    Permits,
    Poll,
    Reports,
)
from fencepost.worker.protocol.slots import Places
from fencepost.worker.timing import Timing
from tests.support.clock import VirtualLoop
from tests.support.worker import World
from tests.worker.test_worker import RUN, report_types


def test_reports_wait_on_disk_while_no_owner_answers(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [RUN]
    world.down = lambda: RUN in world.submitted and loop.time() < 300
    assert loop.run_until_complete(world.run_incarnation())
    assert loop.time() > 300
    assert world.owner.attempts[RUN].state == "Succeeded"
    assert world.submitted[RUN] == 1
    assert len(world.sent) < 200, "the worker must back off while no owner answers"


def test_empty_poll_replies_are_retried_at_once_then_with_backoff(loop: VirtualLoop, world: World) -> None:
    """An owner may answer at once for reasons of its own; a claim that comes then must not wait for a deaf worker."""
    world.owner.has_updates = lambda: True
    polls_s: list[float] = []
    world.owner.alter = lambda reply: polls_s.append(loop.time()) or reply
    loop.run_until_complete(world.run_incarnation(lambda: len(polls_s) > 20))
    pauses_s = [later - earlier for earlier, later in pairwise(polls_s)]
    assert max(pauses_s[:3]) < 0.05
    assert min(pauses_s[4:20]) > 0.2


def test_capacity_freed_by_acknowledgements_is_offered_at_once(
    loop: VirtualLoop, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A poll lists all rows that have something to say: a worker has room for as many as it could list."""
    monkeypatch.setattr("fencepost.worker.admission.poller.MAX_SLOTS", 2)
    world.owner.ready = [(f"r{n}", 1) for n in range(8)]
    world.work_s = 0.0
    begun_s = loop.time()
    assert loop.run_until_complete(world.run_incarnation())
    assert all(attempt.state == "Succeeded" for attempt in world.owner.attempts.values())
    assert loop.time() - begun_s < 2.0, "freed capacity must be offered before the poll times out"


def test_slots_limit_running_jobs_and_a_freed_slot_is_offered_at_once(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [(f"r{n}", 1) for n in range(6)]
    most = 0
    begun_s = loop.time()

    def watched() -> bool:
        nonlocal most
        most = max(most, len(world.alive))
        return world.owner.settled

    assert loop.run_until_complete(world.run_incarnation(watched, slots=2))
    assert most == 2
    assert loop.time() - begun_s < 3 * (world.work_s + 1.0), "freed capacity must be offered before the poll times out"
    assert all(attempt.state == "Succeeded" for attempt in world.owner.attempts.values())


def test_a_full_disk_blocks_new_claims_but_not_running_work(loop: VirtualLoop, world: World) -> None:
    world.owner.ready, world.work_s = [RUN, ("r2", 1)], 20.0

    def first_succeeded() -> bool:
        world.disk_has_space = not world.submitted[RUN] or world.owner.attempts[RUN].state == "Succeeded"
        return world.disk_has_space and bool(world.submitted[RUN])

    assert loop.run_until_complete(world.run_incarnation(first_succeeded, slots=1))
    assert world.submitted == {RUN: 1}
    world.disk_has_space = False
    assert loop.run_until_complete(world.run_incarnation(lambda: len(world.sent) > 20))
    assert ("r2", 1) not in world.submitted
    world.disk_has_space = True
    assert loop.run_until_complete(world.run_incarnation())
    assert world.owner.attempts["r2", 1].state == "Succeeded"


def polls_with_held_runs(world: World) -> Iterator[tuple[Poll, set[str]]]:
    """Yield each poll with the runs that its worker holds, for all that it and those before it say."""
    listed: set[str] = set()
    for poll in world.sent:
        if isinstance(poll, Poll):
            listed = set(listed) if poll.since else set()
            listed |= {row.run_id for row in poll.held}
            listed -= {row.run_id for row in poll.held if row.phase == "gone"}
            yield poll, listed


def test_a_poll_after_a_permit_request_lists_its_reservation(loop: VirtualLoop, world: World) -> None:
    world.owner.ready = [(f"r{n}", 1) for n in range(5)]
    world.work_s = 12.0
    assert loop.run_until_complete(world.run_incarnation())
    asked = {
        item.binding.run_id: message.number
        for message in world.sent
        if isinstance(message, Permits)
        for item in message.items
    }
    answered = {
        item.run_id: message.number
        for message in world.sent
        if isinstance(message, Reports)
        for item in message.items
        if isinstance(item, Finish)
    }
    polls = list(polls_with_held_runs(world))
    between = [
        (listed, run_id)
        for poll, listed in polls
        for run_id, number in asked.items()
        if number < poll.number < answered[run_id]
    ]
    assert between
    assert all(report_types(world, key) == [Accept, Finish] for key in world.owner.attempts), (
        "each report must be sent once"
    )
    for listed, run_id in between:
        assert run_id in listed


@pytest.mark.parametrize("slots", [0, -1, 10_001])
def test_slots_out_of_range_prevent_startup(world: World, slots: int) -> None:
    with pytest.raises(ValueError, match=f"invalid slot count {slots}"), world.worker(slots=slots, timing=Timing()):
        pass


def test_a_worker_never_exceeds_its_slots_whatever_it_is_assigned(loop: VirtualLoop, world: World) -> None:
    """The owner here claims for every free place, of whatever kind; what finds none waits, and is taken at once when it does."""
    world.owner.ready = [(f"c{n}", 1) for n in range(4)] + [(f"w{n}", 1) for n in range(6)]
    world.owner.webhooks = frozenset(f"w{n}" for n in range(6))
    most: Counter[str] = Counter()
    begun_s = loop.time()

    def watched() -> bool:
        for kind, count in Counter(run_id[0] for run_id, _ in world.alive).items():
            most[kind] = max(most[kind], count)
        return world.owner.settled

    assert loop.run_until_complete(world.run_incarnation(watched, slots=Places(3, {"command": 1})))
    assert most == {"c": 1, "w": 3}
    assert all(attempt.state == "Succeeded" for attempt in world.owner.attempts.values())
    assert loop.time() - begun_s < 4 * (world.work_s + 1.0), "a freed slot must be offered before the poll times out"


def test_batches_shrink_when_the_owner_answers_too_slowly(loop: VirtualLoop, world: World) -> None:
    """Else the same thousand words would be said again and again, and no permit would come before it is void."""
    world.owner.ready = [(f"r{n:03}", 1) for n in range(200)]
    world.lose_reply = lambda message: isinstance(message, Permits | Reports) and len(message.items) > 20
    assert loop.run_until_complete(world.run_incarnation(slots=200))
    assert {attempt.state for attempt in world.owner.attempts.values()} == {"Succeeded"}
