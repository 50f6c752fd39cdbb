"""Draws careless plans: bursts of edits, commands and faults around a payment with `once`."""

from random import Random

from tests.explore.simulate.plan import Action, Plan

BURSTS = 9
HOUR_S = 3_600
STEP_S = 60
"""Between the steps of a burst, so that the work of one has finished before the next."""
PERIOD_HOURS = {"day": 24, "weekday": 24, "week": 7 * 24, "month": 30 * 24}
HOURS = (0, 5, 9, 17, 23)
ZONES = ("UTC", "Europe/Berlin", "America/New_York", "Asia/Kolkata", "Pacific/Auckland", "Pacific/Honolulu")
CALENDARS = (
    *[("day", "day")] * 4,
    ("weekday", "day"),
    *[("week", "week")] * 2,
    *[("month", "month")] * 2,
    ("week", "day"),
    ("month", "day"),
    ("month", "week"),
)
"""Pairs of a rhythm and `per`."""
SHAPE_ODDS = {
    "has_load": 0.35,
    "load_has_once": 0.5,
    "has_receipt": 0.35,
    "is_required": 0.85,
    "is_pruned": 0.4,
    "queues": 0.4,
    "adopts_later": 0.2,
}
RENAMES = ("declared", "pruned", "forgotten")
"""The old name is in `renamed_from`, is only pruned, or is left as it is."""
_PLAIN_EDITS = {"day", "hour", "zone", "timeout", "version", "rename", "start_in_hours", "is_immediate"}
_ACCOUNTS = ("payment", "payment", "payment", "load", "receipt")
_FAILURE_MADE_UP_FOR = (("make_up",), ("read_advice",), ("paste",), ("end_next", "payment", "failed"))
"""Its last step causes the failure that the next burst may make up for."""


def draw_careless(seed):
    random = Random(f"{seed} careless")
    naming = Random(f"{seed} named periods")
    shape = {key: random.random() < odds for key, odds in SHAPE_ODDS.items()}
    shape["relies_on_default"] = seed % 2 == 1
    rhythm, per = random.choice(CALENDARS)
    times = {"rhythm": rhythm, "is_interval": random.random() < 0.2} | _draw_times(random, 3)
    steps = [(0, "define", times, per, shape)]
    hour = 0
    if shape["adopts_later"]:
        hour += random.randint(1, 2 * PERIOD_HOURS[rhythm])
        steps.append((hour, "adopt", _draw_times(random, random.randrange(3))))
    for _ in range(BURSTS):
        hour += random.randint(1, random.choice((4, 24, PERIOD_HOURS[rhythm], PERIOD_HOURS[rhythm])))
        for _ in range(random.randint(1, 4)):
            steps += [(hour, *step) for step in _draw_steps(random, rhythm)]
        if seed % 4 == 3:
            steps += [(hour, *step) for step in _FAILURE_MADE_UP_FOR]
        if seed % 8 in {0, 1}:
            steps.append((hour, *_draw_named_period(naming, rhythm)))
        if random.random() < 0.15:
            hours = random.randint(1, 3 * PERIOD_HOURS[rhythm] // 2)
            steps.append((hour, "outage", hours))
            hour += hours
        elif random.random() < 0.1:
            hours = random.randint(1, 3 * PERIOD_HOURS[rhythm] // 2)
            steps.append((hour, "lose_history", hours))
            hour += hours
    return careless_plan(without_declarations(steps) if seed % 4 == 2 else steps, seed)


def without_declarations(steps):
    """Return the steps of a plain plan, whose schedules declare neither `once`, `idempotent` nor `required`.

    Without `once`, a trigger may repeat a period after a warning. A new rhythm has no period in common with the old
    one.
    """
    (_, _, times, _, shape), *rest = steps
    unit = "day" if times["rhythm"] == "weekday" else times["rhythm"]
    plain = [(0, "define", times, unit, shape | {"is_plain": True, "adopts_later": False})]
    for hour, kind, *args in rest:
        if kind in {"edit", "adopt"}:
            plain.append((hour, "edit", {key: value for key, value in args[0].items() if key in _PLAIN_EDITS}))
        elif kind != "trigger":
            plain.append((hour, kind, *args))
    return plain


def _draw_named_period(random, rhythm):
    account = random.choice(_ACCOUNTS)
    days_ago = random.choice((None, None, 0, random.randint(1, PERIOD_HOURS[rhythm] // 12)))
    choices = (
        ("trigger_period", account, days_ago),
        ("resolve_period", account, days_ago, random.random() < 0.7),
        ("lose_early_payment",),
    )
    return random.choices(choices, (3, 3, 1))[0]


def _draw_times(random, how_many):
    choices = {"day": (1, 2, 5, 14, 27, 28), "hour": HOURS, "zone": ZONES}
    return {key: random.choice(choices[key]) for key in random.sample(list(choices), how_many)}


def _draw_edit(random, rhythm):
    edit = _draw_times(random, random.choice((0, 1, 1, 2, 3)))
    other_rhythm, other_per = random.choice(CALENDARS)
    extras = (
        (0.2, {"timeout": random.choice(("10d", "20d"))}),
        (0.2, {"version": random.randrange(1, 4)}),
        (0.2, {"rename": [random.choice(_ACCOUNTS), random.choice(RENAMES)]}),
        (0.1, {"start_in_hours": random.randint(1, 3 * PERIOD_HOURS[rhythm])}),
        (0.1, {"rhythm": other_rhythm, "per": other_per}),
        (0.1, {"per": other_per}),
        (0.1, {"removes_once": True}),
        (0.1, {"further_runs": random.randrange(4)}),
        (0.06, {"is_immediate": True}),
    )
    for odds, keys in extras:
        if random.random() < odds:
            edit |= keys
    return edit


def _draw_steps(random, rhythm):
    account = random.choice(_ACCOUNTS)
    edit = ("edit", _draw_edit(random, rhythm))
    backfill = ("backfill", account, random.randint(1, 3 * PERIOD_HOURS[rhythm]), random.random() < 0.7)
    choices = (
        (8, [edit]),
        (4, [("edit", _draw_times(random, random.randint(1, 3)))]),
        (2, [("roll_back",)]),
        (1, [("delete", account), edit]),
        (1, [("prune",), edit]),
        (1, [random.choice((("delete", account), ("prune",)))]),
        (3, [("trigger", account, False)]),
        (2, [("trigger", account, True)]),
        (3, [backfill]),
        (3, [("read_advice",), ("paste",)]),
        (1, [("read_advice",)]),
        (2, [("paste",)]),
        (2, [("resolve", random.randrange(9), random.random() < 0.5)]),
        (1, [("cancel", random.randrange(9))]),
        (3, [("end_next", account, random.choice(("failed", "failed", "lost", "slow")))]),
        (1, [("attest",)]),
        (2, [("pause", account)]),
        (1, [("trigger", account, False), ("pause", random.choice((account, "load"))), edit]),
        (3, [("resume", random.random() < 0.5)]),
        (2, [("occupy_worker", random.randint(1, 2 * PERIOD_HOURS[rhythm]))]),
        (1, [("failover",)]),
        (2, [("lose_reply", random.choice(("command", "permit")))]),
    )
    weights, steps = zip(*choices, strict=True)
    return random.choices(steps, weights)[0]


def careless_plan(steps, seed=0):
    """Return the plan of steps that each begin with their hour. Hour 0 is Monday, 21 September 2026, at 15:00 UTC."""
    actions = []
    for hour, kind, *args in steps:
        # Plans begin at 14:20. A burst lasts from 5 past an hour, so it meets no occurrence in any of the zones.
        at_s = max(hour * HOUR_S + 45 * 60, actions[-1].at_s + STEP_S if actions else 0)
        actions.append(Action(at_s, kind, tuple(args)))
    return Plan(seed, "careless", actions=tuple(actions))
