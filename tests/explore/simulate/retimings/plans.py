"""Draws retiming plans: an hourly payment, or the load before it, keeps being moved to another minute."""

from random import Random

from tests.explore.simulate.plan import Action, Plan

STEP_S = 420
STEPS = 30
ZONES = ("UTC", "UTC", "Asia/Tokyo")


def draw_retimings(seed):
    random = Random(f"{seed} retimings")
    shape = {"has_load": random.random() < 0.5, "is_required": random.random() < 0.3}
    steps = [("define", random.randrange(60), shape)]
    while len(steps) < STEPS:
        retime = ("retime", random.randrange(60), random.choice(ZONES))
        choices = (
            *[[retime]] * 4,
            [retime, ("roll_back",), ("roll_back",)],  # old and new replicas start in turn
            [("rename",)],
            [("fail_next",)],
            [("failover",)],
            [("backup",), retime, ("restore",)],
            [retime, ("backup",), ("restore",)],
        )
        steps += random.choice(choices)
    # Half a minute keeps the actions apart from the occurrences.
    actions = (Action(30 + n * STEP_S, kind, tuple(args)) for n, (kind, *args) in enumerate(steps))
    return Plan(seed, "retimings", actions=tuple(actions))
