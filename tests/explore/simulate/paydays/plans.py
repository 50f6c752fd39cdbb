"""Draws payday plans: bursts of edits, commands and faults within a few days of a payday."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from random import Random

from tests.explore.simulate.careless.plans import ZONES, careless_plan
from tests.explore.simulate.paydays.terms import DAY, Terms, dates_from

HOUR = timedelta(hours=1)
START = datetime(2026, 9, 21, 15, tzinfo=UTC)
"""Hour 0, a Monday."""
BURSTS = 10
HOURS = (0, 9, 17, 23)
RHYTHMS = (
    *[(("1", "10", "25", "26", "L"), "month")] * 3,
    (("1", "25", "L"), "day"),
    (("15,L", "1,15"), "day"),
    *[(("mon", "wed", "fri"), "week")] * 2,
    *[(("*",), "day")] * 2,
)
"""The values of `Terms.days` among which a plan is retimed, and the `per` that it has with `once`."""
SHIFTS = tuple([to, days] for to in ("next", "previous") for days in (0, 0, 0, 1, 3))
CATCH_UPS = (["none", 1], ["latest", 1], ["latest", 12 * 60], ["all", 3 * 24 * 60])
"""Policies, and windows in minutes."""


def draw_paydays(seed):
    random = Random(f"{seed} paydays")
    rhythm, per = random.choice(RHYTHMS)
    times = {"days": random.choice(rhythm), "hour": random.choice(HOURS), "zone": random.choice(ZONES)}
    times["shift"] = random.choice(SHIFTS) if random.random() < 0.85 else None
    shape = {
        "per": per if random.random() < 0.5 else None,
        "catch_up": random.choice(CATCH_UPS),
        "has_payslips": random.random() < 0.4,
        "is_pruned": random.random() < 0.3,
    }
    operator = _Operator(random, Terms(**times), rhythm)
    for _ in range(BURSTS):
        operator.draw_burst()
    return payday_plan([(0, "define", times, shape), *operator.steps], seed)


def payday_plan(steps, seed=0):
    """Return the plan of steps that each begin with their hour after `START`."""
    return replace(careless_plan(steps, seed), kind="paydays")


class _Operator:
    """Follows its own edits, so that it can aim the next ones at a payday."""

    def __init__(self, random, terms, rhythm):
        self._random, self._terms, self._rhythm = random, terms, rhythm
        self._hour, self._is_paused, self.steps = 0, False, []

    def _today(self):
        return self._terms.date_of(START + self._hour * HOUR)

    def _next_payday(self, since):
        return next(filter(self._terms.is_nominal, dates_from(since, 62)))

    def draw_burst(self):
        random = self._random
        self._hour += random.randint(1, random.choice((8, 30, 72)))
        payday = self._next_payday(self._today() - 3 * DAY)
        if payday > self._today() + 5 * DAY:
            self._hour += 24 * ((payday - self._today()).days - random.randint(0, 5))
        if self._is_paused and random.random() < 0.5:
            self._is_paused = False
            self.steps.append((self._hour, "resume", random.random() < 0.4))
        for _ in range(random.randint(1, 3)):
            self.steps += [(self._hour, *step) for step in self._draw_steps()]
        hours, chance = random.randint(2, 96), random.random()
        if chance < 0.1:
            self.steps.append((self._hour, "outage", hours))
            self._hour += hours
        elif chance < 0.2:
            lost_edit = self._draw_edit() if random.random() < 0.6 else None
            self.steps.append((self._hour, "lose_history", hours, lost_edit))
            self._hour += hours

    def _draw_steps(self):
        random = self._random
        choices = (
            (14, [("edit",)]),
            (1, [("prune_by_mistake",)]),
            (2, [("rename", random.choice(("payroll", "payslips")), random.random() < 0.7)]),
            (2, [("backfill", random.randint(24, 240), random.choice((0, 0, 96)))]),
            (3, [("read_advice",), ("paste",)]),
            (1, [("paste",)]),
            (1, [("resolve", random.randrange(9))]),
            (1, [("fail_next", random.choice(("payroll", "payslips")))]),
            (3, [("pause",)]),
            (2, [("pause", random.randint(2, 120))]),
            (2, [("failover",)]),
            (1, [("lose_reply", random.choice(("command", "permit")))]),
        )
        weights, steps = zip(*choices, strict=True)
        (chosen,) = random.choices(steps, weights)
        self._is_paused |= ("pause",) in chosen
        return [("edit", self._draw_edit())] if chosen == [("edit",)] else chosen

    def _draw_edit(self):
        random, terms = self._random, self._terms
        payday = self._next_payday(self._today() - random.choice((0, 3)) * DAY)
        first = random.choice((payday, terms.moved(payday) or payday, self._today()))
        nearby = sorted(terms.holidays.intersection(map(str, dates_from(self._today() - 7 * DAY, 50))))
        closing = {"close": list(map(str, dates_from(first - random.randrange(2) * DAY, random.randint(1, 3))))}
        choices = (
            (8, closing),
            (6, {"open": random.sample(nearby, random.randint(1, len(nearby)))} if nearby else closing),
            (0.3, {"close": list(map(str, dates_from(payday - random.choice((0, 35)) * DAY, 36)))}),
            (3 if terms.shift else 12, {"shift": random.choice(SHIFTS)}),
            (2, {"shift": None}),
            (5, {"hour": random.choice(HOURS)}),
            (5, {"days": random.choice(self._rhythm)}),
            (3, {"zone": random.choice(ZONES)}),
            (1, {"timeout": random.choice(("10d", "20d"))}),
        )
        weights, edits = zip(*choices, strict=True)
        edit = {}
        for each in random.choices(edits, weights, k=random.choice((1, 1, 1, 2))):
            edit |= each
        self._terms = terms.edited(edit)
        return edit
