"""The rules of `once`, as pure functions over one required daily payment. README.md has the scope."""

from typing import NamedTuple

EARLY, LATE, MIDNIGHT = range(3)
STEPS_PER_DAY = 3
UNFINISHED = ("pending", "running")
SETTLED = "settled"
"""The resolution of a failure that a later success has made up for."""


class Rules(NamedTuple):
    """Each rule that the search can switch off, to show what it prevents."""

    permit_checks_holder: bool = True
    earlier_runs_hold: bool = True
    waiting_runs_take_new_id: bool = True
    waiting_runs_keep_former_id: bool = True
    pruned_days_possibly_held: bool = True
    compacted_days_possibly_held: bool = True
    decisions_hold: bool = True
    only_a_match_settles: bool = True
    success_settles_failures: bool = True
    only_a_match_settles_failures: bool = True
    only_a_match_closes_gap: bool = True
    gap_uses_pruned_definition: bool = True
    gap_uses_former_id: bool = True
    undo_keeps_other_holds: bool = True
    forced_runs_hold: bool = True
    forced_range_keeps_holders: bool = True
    settled_skips_offer_report: bool = True
    one_report_per_day: bool = True


class Definition(NamedTuple):
    time_of_day: int
    once: str | None
    start_day: int = 0


class Run(NamedTuple):
    """A run, or an occurrence that never got one.

    Attributes:
        time_of_day: None for a manual run.
        row: its schedule's row. A rename keeps the row, and a deletion gives the next schedule a new one.
        ids: the values of `once` under which it takes its day.
        is_test: it has other parameters than the schedule's, so it pays nobody.
        state: also `skipped`, for an occurrence in a held day, and `gap`, for one that an edit left out.
        is_pruned: retention has removed it. It keeps its index, but only a hold may still read its result.
        force: what a person overrode: `possible` for a backfill of a range, or else `holder`.
    """

    day: int
    time_of_day: int | None
    row: int
    ids: frozenset[str]
    state: str = "pending"
    is_test: bool = False
    has_launched: bool = False
    resolution: str | None = None
    is_pruned: bool = False
    force: str | None = None


class Hold(NamedTuple):
    once: str
    day: int
    run: int


class State(NamedTuple):
    """The replicated state.

    Attributes:
        definition: that of the latest row, even if it is deleted.
        possibly_held: for each value of `once`, the days whose holder is no longer known.
        gap: the day that an edit left without an occurrence, and its former time, until that time has come.
        reports: the day and time of each run of a dependant, which has no `once`.
        offers: likewise, its outstanding occurrences, which a backfill runs.
    """

    definition: Definition
    now: int = 0
    row: int = 0
    is_deleted: bool = False
    is_paused: bool = False
    runs: tuple[Run, ...] = ()
    holds: frozenset[Hold] = frozenset()
    possibly_held: frozenset[tuple[str, int]] = frozenset()
    gap: tuple[int, int] | None = None
    reports: frozenset[tuple[int, int]] = frozenset()
    offers: frozenset[tuple[int, int]] = frozenset()

    @property
    def today(self):
        return self.now // STEPS_PER_DAY

    def with_run(self, index, **changes):
        changed = self.runs[index]._replace(**changes)
        return self._replace(runs=(*self.runs[:index], changed, *self.runs[index + 1 :]))


def ids_of(definition):
    return frozenset({definition.once} - {None})


def holders(state, ids, day):
    return {hold.run for hold in state.holds if hold.once in ids and hold.day == day}


def is_blocked(state, ids, day, index=None):
    """Return whether a run must not get its first permit. `index` is its own, if it exists already."""
    found = holders(state, ids, day)
    if index in found:
        return False
    return bool(found) or any((once, day) in state.possibly_held for once in ids)


def take_day(state, index):
    run = state.runs[index]
    return state._replace(holds=state.holds | {Hold(once, run.day, index) for once in run.ids})


def is_done(run):
    return run.state == "succeeded" or run.resolution == "done"


def is_outstanding(rules, state, run):
    if run.resolution or run.is_pruned:
        return False
    if run.state not in {"skipped", "gap"}:
        return run.state == "failed"
    needs_match = rules.only_a_match_settles if run.state == "skipped" else rules.only_a_match_closes_gap
    for holder in (state.runs[index] for index in holders(state, run.ids, run.day)):
        if holder is run or (holder.is_test and needs_match):
            continue
        if is_done(holder) or holder.state in UNFINISHED:
            return False
        if holder.state == "failed" and not holder.resolution:  # one item for the day is enough
            return False
    return True


def advance(state):
    """Pass the next time of day, and record what falls due at it."""
    day, time_of_day = divmod(state.now, STEPS_PER_DAY)
    definition = state.definition
    is_gap = state.gap == (day, time_of_day)
    state = state._replace(now=state.now + 1, gap=None if is_gap else state.gap)
    if state.is_deleted or state.is_paused:
        return state
    run = Run(day, time_of_day, state.row, ids_of(definition))
    if time_of_day == definition.time_of_day and day >= definition.start_day:
        is_held = is_blocked(state, run.ids, day)
        return state._replace(runs=(*state.runs, run._replace(state="skipped" if is_held else "pending")))
    if is_gap:
        return state._replace(runs=(*state.runs, run._replace(state="gap")))
    return state


def permit(rules, state, index):
    run = state.runs[index]
    is_checked = rules.permit_checks_holder and not run.has_launched
    if is_checked and is_blocked(state, run.ids, run.day, index) and not _is_overridden(rules, state, run):
        return state.with_run(index, state="skipped", force=None)
    state = state.with_run(index, state="running", has_launched=True)
    return state if run.force and not rules.forced_runs_hold else take_day(state, index)


def _is_overridden(rules, state, run):
    if run.force == "possible" and rules.forced_range_keeps_holders:
        return not holders(state, run.ids, run.day)
    return run.force is not None


def settle_failures(rules, state, index):
    """Resolve the earlier failures of a success's day, and withdraw their waiting reruns."""
    success = state.runs[index]
    is_payment = not success.is_test or not rules.only_a_match_settles_failures
    if not rules.success_settles_failures or not is_payment or state.is_deleted:
        return state
    for other in holders(state, success.ids & ids_of(state.definition), success.day):
        run = state.runs[other]
        if run.has_launched and run.state in {"failed", "pending"} and not run.is_test and not run.resolution:
            state = state.with_run(other, state="failed", resolution=SETTLED)
    return state


def succeed(rules, state, index):
    """Finish a run. A scheduled one starts the dependant for its own time."""
    run = state.runs[index]
    state = settle_failures(rules, state.with_run(index, state="succeeded"), index)
    return state if run.time_of_day is None else run_report(state, (run.day, run.time_of_day))


def run_report(state, time):
    return state._replace(reports=state.reports | {time}, offers=state.offers - {time})


def offer_reports(rules, state):
    """Make the dependant outstanding for each skip that a matching success has settled. This follows every step."""
    for run in state.runs if rules.settled_skips_offer_report else ():
        if run.state not in {"skipped", "gap"} or run.time_of_day is None or run.is_pruned or run.resolution:
            continue
        others = (state.runs[index] for index in holders(state, run.ids, run.day))
        if not any(each.state == "succeeded" and not each.is_test for each in others):
            continue
        time, known = (run.day, run.time_of_day), state.reports | state.offers
        has_report = any(day == run.day for day, _ in known) if rules.one_report_per_day else time in known
        if not has_report:
            state = state._replace(offers=state.offers | {time})
    return state


def force_trigger(state, is_test):
    run = Run(state.today, None, state.row, ids_of(state.definition), is_test=is_test, force="holder")
    return state._replace(runs=(*state.runs, run))


def trigger(rules, state, is_test):
    """Return the state with a manual run, or None if it is refused."""
    ids, day = ids_of(state.definition), state.today
    if ids:
        if day < state.definition.start_day or is_blocked(state, ids, day):
            return None
        earlier = [run for run in state.runs if run.day < day and run.ids & ids]
        if any(run.state == "pending" or is_outstanding(rules, state, run) for run in earlier):
            return None
    return state._replace(runs=(*state.runs, Run(day, None, state.row, ids, is_test=is_test)))


def decide(rules, state, index, /, **changes):
    """Record a person's cancellation or resolution. That of a scheduled occurrence holds its day."""
    state = state.with_run(index, **changes)
    is_scheduled = state.runs[index].time_of_day is not None
    return take_day(state, index) if is_scheduled and rules.decisions_hold else state


def undo(rules, state, index):
    run = state.runs[index]
    state = state.with_run(index, resolution=None)
    if not rules.undo_keeps_other_holds:
        return state._replace(holds=frozenset(hold for hold in state.holds if hold.day != run.day))
    if run.has_launched:
        return state
    return state._replace(holds=frozenset(hold for hold in state.holds if hold.run != index))


def next_occurrence(definition, now):
    day, time_of_day = divmod(now, STEPS_PER_DAY)
    first_day = day if time_of_day <= definition.time_of_day else day + 1
    return max(first_day, definition.start_day), definition.time_of_day


def apply(rules, state, definition):
    """Edit the schedule, or create it again after its deletion. Return the state, and the days that it warns of."""
    former = state.definition
    was_deleted = state.is_deleted
    state = state._replace(definition=definition, is_deleted=False)
    if was_deleted:
        state = state._replace(row=state.row + 1, is_paused=False)
    elif definition.once not in {None, former.once}:
        state = _adopt(rules, state, definition.once)
    elif definition.once is None and not rules.waiting_runs_keep_former_id:
        state = state._replace(runs=tuple(run._replace(ids=frozenset()) for run in state.runs))

    first_day, _ = next_occurrence(definition, state.now)
    if state.gap and first_day <= state.gap[0]:  # this edit gives the day an occurrence again
        state = state._replace(gap=None)
    if was_deleted:
        is_same_payment = definition.once == former.once and rules.gap_uses_pruned_definition
    else:
        is_same_payment = definition.once == former.once or rules.gap_uses_former_id
    former_next = next_occurrence(former, state.now)
    left_out = range(former_next[0], first_day)
    if definition.once is None or not is_same_payment or not left_out:
        return state, ()
    return state._replace(gap=state.gap or former_next), left_out


def _adopt(rules, state, once):
    """Put the schedule's earlier runs and decisions under a new value of `once`."""
    for index, run in enumerate(state.runs):
        if run.row != state.row:
            continue
        if run.is_pruned:
            if rules.pruned_days_possibly_held:
                state = state._replace(possibly_held=state.possibly_held | {(once, run.day)})
            continue
        is_decided = run.time_of_day is not None and (run.resolution or run.state == "cancelled")
        if run.has_launched or is_decided:
            state = state.with_run(index, ids=run.ids | {once})
            state = take_day(state, index) if rules.earlier_runs_hold else state
        elif rules.waiting_runs_take_new_id:
            state = state.with_run(index, ids=run.ids | {once})
    return state


def prune(rules, state):
    """Remove the runs that need nobody, as the shortest retention would. Their holds stay."""
    for index, run in enumerate(state.runs):
        if run.state not in UNFINISHED and not is_outstanding(rules, state, run):
            state = state.with_run(index, is_pruned=True)
    return state


def compact(rules, state):
    """Forget who holds the days of pruned runs, which bounds the storage for each value of `once`."""
    forgotten = {hold for hold in state.holds if state.runs[hold.run].is_pruned}
    state = state._replace(holds=state.holds - forgotten)
    if not rules.compacted_days_possibly_held:
        return state
    return state._replace(possibly_held=state.possibly_held | {(hold.once, hold.day) for hold in forgotten})
