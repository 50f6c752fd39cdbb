"""Searches every series of edits, pauses and restores in one month of a required payment, for a payment that is repeated or lost."""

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
    late_shifts_are_outstanding: bool = True
    a_paused_time_withdraws_nothing: bool = True
    items_that_stay_need_a_check: bool = True
    lost_history_skips_repeats: bool = True
    skips_for_lost_history_are_outstanding: bool = True
    restored_items_need_a_check: bool = True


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
        is_owed: the bank's view. The month had a run to come, and no exclusion or pause has replaced that.
        was_listed: also the bank's view. It has been outstanding, so no pause that has already begun excuses it.
        has_run: the cluster's view of `payments`.
        needs_check: the item has a caution, so the operator asks the bank before running it.
        missed_day: the scheduled day that a late `shift` has recorded as missed. It never runs by itself.
        backup: the state at a backup. A later edit, pause or resumption discards it, so a restore loses only runs.
    """

    definition: Definition
    today: int = DAYS[0]
    payments: int = 0
    is_outstanding: bool = False
    omitted_day: int | None = None
    is_owed: bool = False
    was_listed: bool = False
    has_run: bool = False
    needs_check: bool = False
    missed_day: int | None = None
    is_paused: bool = False
    is_restored: bool = False
    backup: State | None = None

    @property
    def has_coming_run(self):
        return self.today <= (self.definition.due or 0) and self.definition.day != self.missed_day


DEFINITIONS = [Definition(*each) for each in product(("timed", "after", "shifted", "delayed", "excluded"), DAYS[1:])]


def edit(rules, before, definition):
    state = before._replace(definition=definition, backup=None)
    if state.has_coming_run:
        return give_time(rules, state)
    if definition.kind == "excluded":
        return state._replace(omitted_day=None, is_owed=state.is_outstanding)
    if not before.has_coming_run or state.has_run:
        return state if rules.lost_times_survive_edits else state._replace(omitted_day=None)
    return take_time(rules, before, state)


def give_time(rules, state):
    """An item is withdrawn only if the new time is certain to run."""
    is_pause_in_the_way = state.is_paused and rules.a_paused_time_withdraws_nothing
    if state.is_restored or is_pause_in_the_way:
        state = state._replace(needs_check=state.needs_check or rules.items_that_stay_need_a_check)
    elif rules.a_coming_time_withdraws:
        state = state._replace(is_outstanding=False)
    return state._replace(omitted_day=None, is_owed=True, was_listed=state.was_listed and state.is_paused)


def take_time(rules, before, state):
    kind, day = state.definition
    if kind == "shifted" and before.definition == Definition("timed", day):
        is_outstanding = state.is_outstanding or rules.late_shifts_are_outstanding
        return state._replace(is_outstanding=is_outstanding, missed_day=day)
    if kind in {"timed", "after"} and not state.is_paused:
        is_recorded = rules.passed_times_are_outstanding if kind == "timed" else rules.passed_upstreams_are_outstanding
        return state._replace(is_outstanding=state.is_outstanding or is_recorded)
    # No time of the new definition has passed that a backfill could run, or the pause may yet excuse the month.
    return state._replace(omitted_day=before.definition.due if rules.lost_times_are_outstanding else None)


def pass_day(rules, state):
    is_due = state.has_coming_run and state.definition.due == state.today
    is_omitted = state.omitted_day == state.today
    state = state._replace(today=state.today + 1, omitted_day=None if is_omitted else state.omitted_day)
    if not (is_due or is_omitted):
        return state
    if state.is_paused:
        return state._replace(is_owed=state.is_owed and state.was_listed)
    if is_omitted:
        return state._replace(is_outstanding=state.is_outstanding or not state.has_run)
    if state.has_run and rules.repeats_are_skipped:
        return state
    if state.is_restored and rules.lost_history_skips_repeats:
        return state._replace(is_outstanding=state.is_outstanding or rules.skips_for_lost_history_are_outstanding)
    return state._replace(payments=state.payments + 1, has_run=True)


def restore(rules, state):
    """A time that has passed since the backup is outstanding, because it may or may not have run."""
    backup = state.backup
    due = backup.definition.due if backup.has_coming_run else backup.omitted_day
    has_passed = due is not None and due < state.today
    return state._replace(
        is_outstanding=backup.is_outstanding or (has_passed and not backup.is_paused and not backup.has_run),
        has_run=backup.has_run,
        needs_check=backup.needs_check or rules.restored_items_need_a_check,
        is_restored=True,
        backup=None,
    )


def run_item(state):
    is_paid_already = state.needs_check and state.payments > 0
    payments = state.payments if is_paid_already else state.payments + 1
    return state._replace(is_outstanding=False, payments=payments, has_run=True)


def steps(rules, state):
    state = state._replace(was_listed=state.was_listed or state.is_outstanding)
    if state.today in DAYS:
        yield "the day passes", pass_day(rules, state)
        yield from ((f"apply {each}", edit(rules, state, each)) for each in DEFINITIONS)
        yield "enable" if state.is_paused else "disable", state._replace(is_paused=not state.is_paused, backup=None)
    if state.is_outstanding:
        yield "run the item", run_item(state)
    if state.backup is not None:
        yield "restore", restore(rules, state)
    elif not state.is_restored:
        yield "back up", state._replace(backup=state)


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
