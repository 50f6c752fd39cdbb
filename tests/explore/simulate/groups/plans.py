"""Draws group plans: backlogs in a pool with limits, and faults that tempt the owner to exceed them."""

from random import Random

from tests.explore.simulate.plan import Action, Plan

BUSY_S = 120
GROUPS = ("a", "a", "b", "ü/'c'", None)


def draw_groups(seed):
    random = Random(f"{seed} groups")
    rate = random.choice((None, (3, 5), (6, 30)))
    group_rate = random.choice((None, (1, 4), (2, 20)))
    steps = [(0, "cluster", random.choice((1, 2, 4)), rate, random.choice((None, 1, 1, 2)), group_rate)]
    steps += [(random.uniform(1, BUSY_S), *_work(random)) for _ in range(random.randrange(6, 10))]
    steps += [(random.uniform(1, BUSY_S), *_fault(random)) for _ in range(random.randrange(4, 9))]
    if random.random() < 0.3:
        at_s = random.uniform(1, BUSY_S)
        steps += [(at_s, "backup"), (at_s + 1, *_work(random)), (at_s + 4, "restore"), (at_s + 5, *_work(random))]
    if random.random() < 0.4:
        steps[0] += ("declared",)
        steps.append((random.uniform(1, BUSY_S), "roll_back"))
    actions = (Action(round(at_s, 3), kind, tuple(args)) for at_s, kind, *args in steps)
    return Plan(seed, "groups", actions=tuple(sorted(actions, key=lambda action: action.at_s)))


def _work(random):
    if random.random() < 0.2:
        return "trigger", random.randrange(1, 4)
    script = random.choice((["quick"], ["quick"], ["finishes anyway"], ["retries later", "quick"]))
    return "jobs", random.randrange(1, 5), random.choice(GROUPS), script, random.choice(("hold", "release"))


def _fault(random):
    worker = random.choice(("w1", "w2"))
    return random.choice(
        (
            ("failover",),
            ("kill", worker),
            ("cut_off", worker, random.randrange(5, 25)),
            ("delay_permits", random.randrange(2, 10)),
            ("step_clock", random.choice((-20, -3, 4, 30, 1_800))),
            ("cancel",),
            ("attest",),
        )
    )
