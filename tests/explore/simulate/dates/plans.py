"""Draws date plans: a daily, weekly or monthly payment is moved to other days, hours and zones, on any day."""

from random import Random

from tests.explore.simulate.plan import Action, Plan

DAY_S = 86_400
EDITS = 8
ZONES = ("UTC", "UTC", "Europe/Berlin", "America/New_York", "America/Los_Angeles", "Asia/Kolkata", "Pacific/Auckland")
HOURS = (0, 0, 1, 5, 9, 9, 17, 21, 23)
DAYS = {"day": (None,), "week": (1, 1, 3, 5, 7, 7), "month": (1, 1, 2, 15, 28, "L")}
"""Days of the week count from Monday."""
PERIOD_DAYS = {"day": 1, "week": 7, "month": 30}
SHAPE_ODDS = {"has_load": 0.3, "is_required": 0.5, "has_origin": 0.25, "is_pruned": 0.3, "follows_advice": 0.7}


def draw_dates(seed):
    random = Random(f"{seed} dates")
    unit = list(DAYS)[seed % len(DAYS)]
    shape = {key: random.random() < odds for key, odds in SHAPE_ODDS.items()}
    shape["has_origin"] &= unit != "month"
    times = {"day": random.choice(DAYS[unit]), "hour": random.choice(HOURS), "zone": random.choice(ZONES)}
    # The plans begin on 21 September, so this reaches both of the autumn's clock changes.
    day = random.uniform(0, 45)
    steps = [(day, "define", unit, times, shape)]
    day += PERIOD_DAYS[unit]
    for _ in range(EDITS):
        day += random.uniform(0, random.choice((0.5, 1, 2)) * PERIOD_DAYS[unit])
        choices = {"day": DAYS[unit], "hour": HOURS, "zone": ZONES}
        changed = random.sample(list(choices), random.randint(1, len(choices)))
        edit = {key: random.choice(choices[key]) for key in changed}
        if random.random() < 0.4:
            edit["timeout"] = random.choice(("1h", "2h", "3h"))
        if random.random() < 0.2:
            edit["is_renamed"] = True
        if random.random() < 0.15:
            edit["start_in_days"] = random.randint(1, 2 * PERIOD_DAYS[unit])
        steps.append((day, "edit", edit))
    return date_plan(steps, seed)


def date_plan(steps, seed=0):
    """Return the plan of steps that each begin with their time, in days."""
    # Plans begin at 14:20, so each action is at a quarter past an hour, when no occurrence is due in any zone.
    actions = (Action(int(day * 24) * 3_600 + 3_300, kind, tuple(args)) for day, kind, *args in steps)
    return Plan(seed, "dates", actions=tuple(actions))
