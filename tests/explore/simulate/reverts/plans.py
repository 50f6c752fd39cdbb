"""Draws revert plans: routine events that must raise no alarm, then a revert of the voters, then the recovery."""

from random import Random

from tests.explore.simulate.plan import Action, Plan

VOTERS = ("signing", "signing", "new key", "new key")
"""After a revert, the voters can verify their earlier marks, cannot, or know nothing of witnesses."""
CHECK_AFTER_S = 45


def draw_reverts(seed):
    random = Random(f"{seed} reverts")
    restricted = [random.random() < 0.7 for _ in range(random.choice((1, 2, 2)))]
    steps = [("cluster", VOTERS[seed % len(VOTERS)], restricted)]
    for _ in range(2):
        steps += _routine(random, restricted, ("backup", "restore"))
        steps += [("submit", random.choice((0, 8, 20))) for _ in range(random.randrange(1, 4))]
        steps += [("snapshot",), *_routine(random, restricted, ()), ("wait", random.choice((0, 25)))]
        steps += [("revert", random.choice((None, random.randrange(len(restricted)))))]
        steps += [("submit", 0) for _ in range(random.randrange(4))]
        steps += [("wait", CHECK_AFTER_S), ("check",), *_routine(random, restricted, ()), ("recover",)]
    at_s, actions = 0, []
    for kind, *args in steps:
        at_s += args[0] if kind == "wait" else random.choice((0.1, 0.5, 3))
        if kind != "wait":
            actions.append(Action(round(at_s, 1), kind, tuple(args)))
    return Plan(seed, "reverts", actions=tuple(actions))


def _routine(random, workers, also):
    worker = random.randrange(len(workers))
    steps = [
        ("submit", 0),
        ("submit", 8),
        ("failover",),
        ("failover",),
        ("restart", worker),
        ("rerun", random.random()),
    ]
    return random.choices([*steps, *((kind,) for kind in also)], k=random.randrange(7))
