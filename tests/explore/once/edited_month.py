"""Searches every series of edits in one month of a required payment, for a payment that is repeated or lost."""

from collections import deque
from itertools import product
from typing import NamedTuple

DAYS = range(1, 5)
"""An edit on a day precedes that day's occurrence."""


class Rules(NamedTuple):
    """Each rule that the search can switch off, to show what it prevents."""

    repeats_are_skipped: bool = True
    passed_times_are_outstanding: bool = True
    passed_upstreams_are_outstanding: bool = True
    lost_times_are_outstanding: bool = True
    lost_times_survive_edits: bool = True
    a_coming_time_withdraws: bool = True


class Definition(NamedTuple):
    """When the month is paid.

    Attributes:
        kind: `timed`; `after`, with an upstream that runs on `day`; `shifted`, which runs a day before the excluded
            `day`; `delayed`, whose `start` is in the next month; or `excluded`, which omits the month on purpose.
    """

    kind: str
    day: int

    @property
    def due(self):
        return {"timed": self.day, "after": self.day, "shifted": self.day - 1}.get(self.kind)


class State(NamedTuple):
    """The month so far.

    Attributes:
        omitted_day: the former day of a month that has lost its run. It becomes outstanding then.
        is_owed: the bank's view. The month had a run to come, and no exclusion has replaced that.
    """

    definition: Definition
    today: int = DAYS[0]
    payments: int = 0
    is_outstanding: bool = False
    omitted_day: int | None = None
    is_owed: bool = False

    @property
    def has_coming_run(self):
        return self.today <= (self.definition.due or 0)


DEFINITIONS = [Definition(*each) for each in product(("timed", "after", "shifted", "delayed", "excluded"), DAYS[1:])]


def edit(rules, before, definition):
    state = before._replace(definition=definition)
    if state.has_coming_run:
        is_outstanding = state.is_outstanding and not rules.a_coming_time_withdraws
        return state._replace(is_outstanding=is_outstanding, omitted_day=None, is_owed=True)
    if definition.kind == "excluded":
        return state._replace(omitted_day=None, is_owed=state.is_outstanding)
    if not before.has_coming_run or state.payments:
        return state if rules.lost_times_survive_edits else state._replace(omitted_day=None)
    if definition.kind == "timed":
        return state._replace(is_outstanding=rules.passed_times_are_outstanding)
    if definition.kind == "after":
        return state._replace(is_outstanding=rules.passed_upstreams_are_outstanding)
    # No time of the new definition has passed that a backfill could run.
    return state._replace(omitted_day=before.definition.due if rules.lost_times_are_outstanding else None)


def pass_day(rules, state):
    is_due = state.definition.due == state.today
    if is_due and not (state.payments and rules.repeats_are_skipped):
        state = state._replace(payments=state.payments + 1)
    if state.omitted_day == state.today:
        state = state._replace(is_outstanding=True, omitted_day=None)
    return state._replace(today=state.today + 1)


def steps(rules, state):
    if state.today in DAYS:
        yield "the day passes", pass_day(rules, state)
        yield from ((f"apply {each}", edit(rules, state, each)) for each in DEFINITIONS)
    if state.is_outstanding:
        yield "run the item", state._replace(is_outstanding=False, payments=state.payments + 1)


def violation_of(state):
    if state.payments > 1:
        return "the month is paid twice"
    is_lost = state.is_owed and state.today not in DAYS and not (state.payments or state.is_outstanding)
    return "the month is lost" if is_lost else None


def search(rules):
    """Return the number of states, and the first violation with its history. A new schedule owes nothing that is past."""
    created = (State(definition, today) for definition, today in product(DEFINITIONS, DAYS))
    histories = {each._replace(is_owed=each.has_coming_run): (f"create {each}",) for each in created}
    queue = deque(histories)
    while queue:
        state = queue.popleft()
        for label, after in steps(rules, state):
            if after not in histories:
                histories[after] = (*histories[state], label)
                queue.append(after)
                if violation := violation_of(after):
                    return len(histories), (*histories[after], violation)
    return len(histories), None
