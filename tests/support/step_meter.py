"""Measures the work of each iteration of the event loop, in SQLite steps and calendar searches."""

import asyncio
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass, field
from unittest.mock import patch

from fencepost.runner.calendar import timing

MAX_SQL_STEPS = 60_000
"""Instructions of SQLite's virtual machine in one iteration; 10 to 30 ms with the Python around them."""
MAX_CALENDAR_SEARCHES = 1_000
"""Times that one iteration asks a calendar for its next occurrence; about 30 ms."""
_STEPS_PER_CALL = 100


@dataclass
class Step:
    """The work of one iteration. `statements` holds the SQLite steps by statement, to explain a failure."""

    sql_steps: int = 0
    calendar_searches: int = 0
    statements: Counter = field(default_factory=Counter, repr=False)

    def __str__(self):
        dearest = max(self.statements, key=self.statements.get, default="")
        return (
            f"{self.sql_steps:,} SQLite steps and {self.calendar_searches:,} calendar searches;"
            f" the most in: {' '.join(dearest.split())[:600]}"
        )


class StepMeter:
    def __init__(self):
        self.steps = []
        self._is_in_step = False
        self._statement = ""

    @property
    def total(self):
        """The work of all iterations."""
        total = Step()
        for step in self.steps:
            total.sql_steps += step.sql_steps
            total.calendar_searches += step.calendar_searches
            total.statements.update(step.statements)
        return total

    def assert_within_budget(self, label="", max_sql_steps=MAX_SQL_STEPS):
        for step in self.steps:
            is_within = step.sql_steps <= max_sql_steps and step.calendar_searches <= MAX_CALENDAR_SEARCHES
            assert is_within, f"{label}: one iteration of the event loop took {step}"

    def on_statement(self, sql):
        self._statement = sql

    def on_sql_steps(self):
        step = self._current()
        step.sql_steps += _STEPS_PER_CALL
        step.statements[self._statement] += _STEPS_PER_CALL

    def on_calendar_search(self):
        self._current().calendar_searches += 1

    def _current(self):
        if not self._is_in_step:
            # The loop runs its callbacks in order, so this one precedes the task's next turn.
            asyncio.get_running_loop().call_soon(setattr, self, "_is_in_step", False)
            self._is_in_step = True
            self.steps.append(Step())
        return self.steps[-1]


@contextmanager
def metering_tables(db):
    """Measure the queries of a connection, and all calendar searches."""
    meter, search = StepMeter(), timing._trigger_occurrences

    def counted_search(*arguments):
        found = search(*arguments)
        while True:
            meter.on_calendar_search()
            if (occurrence := next(found, None)) is None:
                return
            yield occurrence

    db.set_trace_callback(meter.on_statement)
    db.set_progress_handler(meter.on_sql_steps, _STEPS_PER_CALL)
    try:
        with patch.object(timing, "_trigger_occurrences", counted_search):
            yield meter
    finally:
        db.set_progress_handler(None, 0)
        db.set_trace_callback(None)


@contextmanager
def yielding_after_each_read(management):
    """Let every read use up its credential's time, which a clock that stands still never does."""
    budget = management.read_budget
    with patch.object(budget, "has_time_left", lambda name: name not in budget._used_s):
        try:
            yield
        finally:
            budget._reset_budgets()  # the next test has another loop


@contextmanager
def yielding(site):
    """Let work on a `Site` yield where it would on a voter whose every read used up its time."""
    submit = site.live.submit

    async def submit_in_own_step(op):
        await asyncio.sleep(0)
        result = await submit(op)
        await asyncio.sleep(0)
        return result

    with patch.object(site.live, "submit", submit_in_own_step), yielding_after_each_read(site.voter.management):
        yield


@contextmanager
def metering(site):
    with yielding(site), metering_tables(site.db) as meter:
        yield meter
