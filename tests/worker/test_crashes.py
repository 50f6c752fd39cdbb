"""SIGKILL at every step of the worker never causes a second submission, and the owner learns the true state."""

from collections.abc import Callable
from pathlib import Path
from random import Random

import pytest

from fencepost.worker.ledger.ledger import Key
from fencepost.worker.protocol import AnyReport
from tests.support.clock import VirtualLoop
from tests.support.fake_owner import OPEN, Attempt
from tests.support.worker import CrashInjector, World, check_invariants

RUN: Key = ("r1", 1)


def places(loop: VirtualLoop, world: World, before: Callable[[World], None]) -> list[str]:
    before(world)
    assert loop.run_until_complete(world.run_incarnation())
    check_invariants(world)
    return world.crashes.passed


def plain(world: World) -> None:
    world.owner.ready = [RUN]


def refused(world: World) -> None:
    world.owner.ready = [RUN]
    world.refusal_reason = "no such program"


def cancelled(world: World) -> None:
    """Cancelled as soon as the engine has it."""
    world.owner.ready = [RUN]
    world.work_s = 30.0

    def cancel(_: AnyReport) -> None:
        if world.owner.attempts[RUN].state == "Accepted":
            world.owner.cancel(RUN)

    world.owner.after_report = cancel


def late(world: World) -> None:
    """The host sleeps while the permit is on its way."""
    world.owner.ready = [RUN]

    def sleep(attempt: Attempt) -> None:
        world.clock.suspended_s += 61.0 if attempt.key == RUN else 0.0

    world.owner.before_permit = sleep


STORIES = {"plain": plain, "refused": refused, "cancelled": cancelled, "late": late}


@pytest.mark.parametrize("scenario", STORIES)
def test_a_kill_at_any_point_never_submits_twice(scenario: str, folder: Path) -> None:
    loop = VirtualLoop()
    count = len(places(loop, World(loop, folder / "whole"), STORIES[scenario]))
    assert count > 10
    seen: set[str] = set()
    for at in range(count):
        world = World(loop, folder / f"cut{at}")
        STORIES[scenario](world)
        world.crashes = CrashInjector(at)
        if loop.run_until_complete(world.run_incarnation()):
            continue  # it ended before the fuse burnt
        before = {key: each.state for key, each in world.owner.attempts.items()}
        launched = world.submitted.copy()
        world.crashes = CrashInjector()
        assert loop.run_until_complete(world.run_incarnation()), "the second incarnation must exit normally"
        check_invariants(world)
        for key, state in before.items():
            if state in OPEN and launched[key]:
                assert world.submitted[key] == 1, "the attempt must be submitted exactly once"
            seen.add(world.owner.attempts[key].state)
    loop.close()
    assert "NotLaunched" in seen
    assert "Unknown" in seen or scenario == "cancelled"


@pytest.mark.parametrize("seed", range(120))
def test_repeated_crashes_with_lost_replies_and_cancels(seed: int, folder: Path) -> None:
    """Replay: pytest 'tests/worker/test_crashes.py::…[SEED]'; nothing here iterates a set or hashes text."""
    loop = VirtualLoop()
    world = World(loop, folder / "w1", seed=seed)
    random = Random(seed)
    world.owner.ready = [(f"r{n}", 1) for n in range(4)]
    world.work_s = random.choice([0.0, 0.3, 3.0])
    world.submit_takes_s = random.choice([0.0, 0.2])
    world.lose_reply = lambda _: random.random() < 0.25
    for _ in range(5):
        world.crashes = CrashInjector(random.randrange(2, 60))
        victim = (f"r{random.randrange(4)}", random.randrange(1, 3))
        due_s = loop.time() + random.random() * 3

        def cancel_when_due(victim: Key = victim, due_s: float = due_s) -> bool:
            if loop.time() >= due_s:
                world.owner.cancel(victim)
            return world.owner.settled

        loop.run_until_complete(world.run_incarnation(cancel_when_due, slots=random.choice([1, 4])))
    world.crashes = CrashInjector()
    world.lose_reply = lambda _: False
    assert loop.run_until_complete(world.run_incarnation())
    loop.close()
    check_invariants(world)
