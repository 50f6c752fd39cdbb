"""Draws date plans: a daily, weekly or monthly payment is moved to other days, hours and zones, on any day."""

from random import Random

from tests.explore.simulate.dates.openings import openings
from tests.explore.simulate.dates.times import PERIOD_DAYS
from tests.explore.simulate.plan import Action, Plan

DAY_S = 86_400
EDITS = 10
ZONES = ("UTC", "UTC", "Europe/Berlin", "America/New_York", "America/Los_Angeles", "Asia/Kolkata", "Pacific/Auckland")
HOURS = (0, 0, 1, 5, 9, 9, 17, 21, 23)
DAYS = {"day": (None,), "week": (1, 1, 3, 5, 7, 7), "month": (1, 1, 2, 15, 28, "L")}
"""Days of the week count from Monday."""
SHAPE_ODDS = {
    "has_load": 0.3,
    "is_required": 0.7,
    "has_origin": 0.2,
    "is_listed": 0.15,
    "is_idempotent": 0.15,
    "is_pruned": 0.3,
    "follows_advice": 0.5,
}
VERSION_WITHOUT_CUTOVERS = 12
INHERITS_EVERY = 4  # seeds


def draw_dates(seed):
    random = Random(f"{seed} dates")
    if seed % INHERITS_EVERY == 1:
        return _draw_after_opening(random, seed)
    unit = list(DAYS)[seed % len(DAYS)]
    shape = {key: random.random() < odds for key, odds in SHAPE_ODDS.items()}
    shape["has_origin"] &= unit != "month" and not shape["is_listed"]
    times = {"day": random.choice(DAYS[unit]), "hour": random.choice(HOURS), "zone": random.choice(ZONES)}
    upgrades_after = random.randrange(EDITS // 2) if random.random() < 0.15 else None
    # The plans begin on 21 September, so this reaches both of the autumn's clock changes.
    day = random.uniform(0, 45)
    steps = [(day, "define", unit, times, shape)]
    steps += _draw_steps(random, unit, day + PERIOD_DAYS[unit], upgrades_after, (0, 0.2, 0.5, 1, 2))
    return date_plan(steps, seed, None if upgrades_after is None else VERSION_WITHOUT_CUTOVERS)


def _draw_after_opening(random, seed):
    """Continue from a log of 0.12.0, in steps so short that most meet its repairs."""
    number = random.randrange(len(openings()))
    opening, upgrades_after = openings()[number], random.choice((None, None, 0, 1))
    day = opening.ended_s / DAY_S
    steps = [(day, "inherit", number, random.random() < SHAPE_ODDS["follows_advice"])]
    steps += [(day, "upgrade")] * (upgrades_after is None)
    steps += _draw_steps(random, opening.unit, day, upgrades_after, (0, 0.1, 0.2, 0.5))
    return date_plan(steps, seed, VERSION_WITHOUT_CUTOVERS)


def _draw_steps(random, unit, day, upgrades_after, longest_gaps):
    """Yield the steps that follow a day. Their gaps are in periods."""
    for number in range(EDITS):
        day += random.uniform(0, random.choice(longest_gaps) * PERIOD_DAYS[unit])
        kind, *args = _draw_step(random, unit)
        yield (day, kind, *args)
        if kind == "lose_history":
            day += args[0] / 24
        if number == upgrades_after:
            yield (day, "upgrade")


def _draw_step(random, unit):
    choices = {"day": DAYS[unit], "hour": HOURS, "zone": ZONES}
    changed = random.sample(list(choices), random.randint(1, len(choices)))
    edit = {key: random.choice(choices[key]) for key in changed}
    extras = (
        (0.3, {"timeout": random.choice(("1h", "2h", "3h"))}),
        (0.15, {"is_renamed": True}),
        (0.08, {"start_in_days": random.randint(1, 2 * PERIOD_DAYS[unit])}),
        (0.06, {"is_immediate": True}),
    )
    whole = edit | {key: value for odds, keys in extras if random.random() < odds for key, value in keys.items()}
    steps = (
        (28, ("edit", whole)),
        (6, ("roll_back",)),
        (2, ("apply_again", random.random() < 0.5)),
        (2, ("toggle_after", edit)),
        (2, ("lose_history", random.randint(1, 24 * PERIOD_DAYS[unit]), random.choice((edit, edit, None)))),
        (1, ("leap_and_rewind", random.randint(1, 3 * PERIOD_DAYS[unit]))),
    )
    weights, steps = zip(*steps, strict=True)
    return random.choices(steps, weights)[0]


def date_plan(steps, seed=0, version=None):
    """Return the plan of steps that each begin with their time, in days."""
    # Plans begin at 14:20, so each action is at a quarter past an hour, when no occurrence is due in any zone.
    actions = (Action(int(day * 24) * 3_600 + 3_300, kind, tuple(args)) for day, kind, *args in steps)
    return Plan(seed, "dates", version=version, actions=tuple(actions))
