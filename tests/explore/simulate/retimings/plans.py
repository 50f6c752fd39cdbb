"""Draws retiming plans: an hourly payment, or the load before it, keeps being moved to another minute."""

from random import Random

from tests.explore.simulate.operations.timetable import START_S
from tests.explore.simulate.plan import Action, Plan

STEP_MINUTES = 7
STEPS = 40
ZONES = ("UTC", "UTC", "Asia/Tokyo")
SHAPE_ODDS = {"has_load": 0.5, "is_required": 0.5, "has_origin": 0.3, "is_pruned": 0.3}


def draw_retimings(seed):
    random = Random(f"{seed} retimings")
    shape = {key: random.random() < odds for key, odds in SHAPE_ODDS.items()}
    steps = [("define", random.randrange(60), shape)]
    while len(steps) < STEPS:
        retime = ("retime", random.randrange(60), random.choice(ZONES))
        later = ("retime", random.randrange(31, 45), "UTC")
        missed = missed_payment(random.randrange(8))
        restore = [("restore",), ("until", random.randrange(60)), ("redeploy",)]
        choices = (
            *[[retime]] * 6,
            [retime, ("roll_back",), ("roll_back",)],  # old and new replicas start in turn
            [retime, ("roll_back",)],
            [(*retime, True)] if random.random() < 0.5 else [retime, (*retime, True)],  # with `--immediately`
            [("rename",)],
            [("fail_next",)],
            [("failover",)],
            [("backup",), retime, ("until", random.randrange(60)), *restore],
            [retime, ("backup",), *restore],
            [*missed, *random.sample([("make_up",), later], 2)],
            [*missed, later, ("read_advice",), ("until", 58), ("paste",)],
        )
        steps += random.choice(choices)
    return retiming_plan(steps, seed)


def missed_payment(minute):
    """Return the steps that miss an occurrence at one of the first minutes of an hour."""
    return [("retime", minute, "UTC"), ("until", 59), ("freeze",), ("until", 9), ("unfreeze",)]


def retiming_plan(steps, seed=0):
    """Space the steps evenly, except that `until` moves the next one to a minute of the hour."""
    actions = []
    minutes = 0
    for kind, *args in steps:
        if kind == "until":
            minutes += (args[0] - START_S // 60 - minutes) % 60
            continue
        # Half a minute keeps the actions apart from the occurrences.
        actions.append(Action(minutes * 60 + 30, kind, tuple(args)))
        minutes += STEP_MINUTES
    return Plan(seed, "retimings", actions=tuple(actions))
