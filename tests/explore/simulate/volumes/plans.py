"""Draws volume plans: instances in two containers share a data directory, and start, reload and die in any order."""

from random import Random

from tests.explore.simulate.plan import Action, Plan

CONTAINERS = ("a", "b")
POLICIES = ("hold", "prove")


def draw_volumes(seed):
    random = Random(f"{seed} volumes")
    containers = CONTAINERS[: random.choice((1, 2))]

    def trigger():
        return "trigger", random.choice(POLICIES), random.choice((0, 4, 15, 50)), random.randrange(1, 5)

    steps = (
        *[trigger] * 4,
        lambda: ("start", random.choice(containers)),
        lambda: ("reload", random.randrange(4), random.random() < 0.5),
        lambda: ("stop", random.randrange(4), random.random() < 0.5),
        lambda: ("crash", random.randrange(4), random.choice((0, random.randrange(1, 150)))),
        lambda: ("replace", random.choice(containers), random.random() < 0.7),
        lambda: ("cancel", random.randrange(8)),
        lambda: random.choice((("failover",), ("outage", random.choice((5, 40))))),
    )
    actions, at_s = [Action(0, "start", (random.choice(containers),)) for _ in range(3)], 1
    for _ in range(random.randrange(12, 24)):
        at_s += random.choice((0.01, 0.01, 1, 4, 9))
        kind, *args = random.choice(steps)()
        actions.append(Action(round(at_s, 2), kind, tuple(args)))
    return Plan(seed, "volumes", actions=tuple(actions))
