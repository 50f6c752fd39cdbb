"""Reads the evidence by which `advice.rerun.verdict` decides whether past work may have run.

The *period* of an occurrence begins at the occurrence before it, because a person may do the work early. It has no end,
because a person may make up for the work at any later time. Every search is bounded, and one that stops early counts
as doubt.
"""

import sqlite3
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.models.common import ActionForm, Launch
from fencepost.models.outstanding.resolutions import DONE
from fencepost.models.rerun.verdicts import Assessment
from fencepost.runner.calendar.periods import length_ms, unit_of
from fencepost.runner.checkpoint.apply.rerun.marks import is_settled
from fencepost.runner.checkpoint.apply.retries.retry_lists import was_list_shortened
from fencepost.runner.checkpoint.apply.runs.new_run import repeat_policy
from fencepost.runner.checkpoint.apply.runs.write_run import effective_idempotent
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Attempt, Head, Run, Schedule
from fencepost.runner.checkpoint.states.occurrence import RESTORED, coverage_of
from fencepost.runner.checkpoint.states.once import stamp_of
from fencepost.runner.checkpoint.states.repeats import may_have_had_effect, may_have_started
from fencepost.runner.checkpoint.states.resolution import resolution_of
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.checkpoint.tables.legacy import surplus
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.rerun.nearby_runs import MAX_NEARBY, MAX_SUMMARIES, RunSummary
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.checkpoint.tables.webhooks.deliveries import may_have_been_delivered
from fencepost.runner.ids import MAX_TIMESTAMP_MS, format_timestamp
from fencepost.runner.local_dates import Dates, local_date, period_dates
from fencepost.runner.management.advice.once import once_evidence
from fencepost.runner.management.advice.rerun.early_occurrences import earlier_time_ms
from fencepost.runner.management.advice.rerun.edit_history import edits_since, removal_ms
from fencepost.runner.management.advice.rerun.manual_params import have_other_params
from fencepost.runner.management.advice.rerun.same_work import find_same_work
from fencepost.runner.management.advice.rerun.verdict import Evidence, OtherRun, OtherRunKind, decide
from fencepost.runner.management.advice.rerun.waiting_occurrences import find_awaited_run
from fencepost.runner.management.forms import lost_work
from fencepost.runner.owner.local_times import occurrence_offset_s
from fencepost.runner.schedule_spec import After, Manual

MAX_DEPENDANTS: Final = 64
"""How many schedules down a chain are searched."""
_OVERLAP_REASONS: Final = frozenset({"overlap", "queue_full", "superseded"})

Span = tuple[int, int]
Chain = Sequence[Schedule]
"""A schedule and then its upstreams. Passing it on spares each of its dependants several walks to the root."""


def assess_run(commit: Commit, run: Run, attempts: Sequence[Attempt] | None = None) -> Assessment:
    """Return the verdict on a run's work, from its cached rows, since a list may have thousands of runs.

    Args:
        attempts: those of its attempts that count; by default all.
    """
    return decide(_evidence_of_run(commit, run, attempts))


def examine_run(commit: Commit, run: Run) -> tuple[Assessment, str | None]:
    """Return `assess_run`, and any unfinished run with the same work. That takes too many reads for a list."""
    evidence = _evidence_of_run(commit, run)
    return decide(evidence), find_same_work(commit.cache.db, evidence, run)


def _evidence_of_run(commit: Commit, run: Run, attempts: Sequence[Attempt] | None = None) -> Evidence:
    # Not `commit.tables`: its flush would evict the finished runs.
    db, head, schedule = commit.cache.db, commit.head, commit.cache.schedule_of(run)
    attempts = commit.cache.attempts(run.run_id) if attempts is None else attempts
    if run.is_job or run.is_notification:  # it has no period, and no other run
        evidence = Evidence(restored_ms=_if_since(head.restored_ms, run.created_ms))
    elif run.scheduled_for_ms is None:
        evidence = _evidence_for_manual_run(db, head, schedule, run)
    else:
        due_ms = (run.scheduled_for_ms, run.scheduled_for_ms)
        overlaps = _find_overlaps(db, run.schedule_id, due_ms, [due_ms, *_busy_spans(run, attempts)])
        if not overlaps and run.reason in _OVERLAP_REASONS:
            overlaps = [OtherRun("overlapping", None)]
        evidence = _evidence_for_period(db, head, schedule, due_ms, overlaps)
    if coverage.is_from_backup(db, head, run, attempts):  # after a rewind, times do not show that
        evidence = replace(evidence, restored_ms=head.restored_ms)
    evidence = _under_once(db, schedule, evidence, run)
    resolution, stamp = resolution_of(run), stamp_of(run)
    has_started = any(map(may_have_started, attempts)) and not lost_work.never_launched(head, attempts)
    return replace(
        evidence,
        other_runs=_with_params_compared(db, run, evidence.other_runs),
        is_resolved_done=resolution is not None and resolution.outcome == DONE and not resolution.contradiction,
        may_have_launched=evidence.may_have_launched or has_started or bool(stamp and stamp.verdict),
        is_forced=run.backlog == "forced",
        is_partly_done=events.is_partly_done(db, run),
        effects=() if run.is_delivery else _effects(head, schedule, run, attempts),
        is_idempotent=_is_idempotent(run, schedule),
        may_be_delivered=may_have_been_delivered(db, run),
    )


def _with_params_compared(db: sqlite3.Connection, run: Run, others: Sequence[OtherRun]) -> list[OtherRun]:
    """Only the first are read. The rest count as having the same parameters, which is the more cautious."""
    nearby = _runs(db, (each.run.run_id for each in others[:MAX_NEARBY] if each.run))
    differing = {each.run_id for each in nearby if have_other_params(db, run, each)}
    return [
        replace(each, has_other_params=True) if each.run and each.run.run_id in differing else each for each in others
    ]


def assess_occurrences(
    db: sqlite3.Connection, schedule: Schedule, first_ms: int, last_ms: int, *, resolves_upstream: bool = False
) -> Assessment:
    """Return the verdict on the occurrences in an inclusive span that have no run.

    Args:
        resolves_upstream: the request is about to resolve their upstream as done.
    """
    return decide(_evidence_of_occurrences(db, schedule, (first_ms, last_ms), resolves_upstream=resolves_upstream))


def examine_occurrences(db: sqlite3.Connection, schedule: Schedule, due_ms: Span) -> tuple[Assessment, str | None]:
    """Return `assess_occurrences`, and any unfinished run with the same work."""
    evidence = _evidence_of_occurrences(db, schedule, due_ms, resolves_upstream=False)
    return decide(evidence), find_same_work(db, evidence, due_ms[0])


def _evidence_of_occurrences(
    db: sqlite3.Connection, schedule: Schedule, due_ms: Span, *, resolves_upstream: bool
) -> Evidence:
    overlaps = _find_blockers(db, schedule, due_ms) + _find_overlaps(db, schedule.schedule_id, due_ms, [due_ms])
    head = queries.head(db)
    evidence = _evidence_for_period(db, head, schedule, due_ms, overlaps)
    edits = edits_since(db, schedule, earlier_time_ms(db, schedule, due_ms[0]), head.now_ms)
    upstream_run = _find_upstream_run(db, schedule, due_ms, is_resolving=resolves_upstream)
    # The resolved times are occurrences of the upstream, even in the middle of a range that has yet to be split.
    may_have_launched = _may_have_launched(db, head, schedule, due_ms, reproduced=resolves_upstream)
    evidence = replace(evidence, may_have_launched=may_have_launched)
    return replace(_under_once(db, schedule, evidence, due_ms), edits=edits, upstream_run=upstream_run)


def _may_have_launched(
    db: sqlite3.Connection, head: Head, schedule: Schedule, due_ms: Span, *, reproduced: bool
) -> bool:
    """Return whether a backfill would doubt either end of a span, or another scheduler may have run it."""
    is_decided = once_evidence.once_decides(db, schedule)
    ends = (
        coverage.classify(db, head, schedule, at_ms, reproduced=reproduced, once_decides=is_decided)
        for at_ms in set(due_ms)
    )
    return due_ms[0] < coverage_of(schedule).created_ms or any(each.launch is Launch.POSSIBLE for each in ends)


def _find_upstream_run(
    db: sqlite3.Connection, dependant: Schedule, due_ms: Span, *, is_resolving: bool
) -> RunSummary | None:
    """Return a manual run of the upstream that finished after its resolution or has yet to, unless one succeeded.

    `trigger` advises resolving a waiting occurrence at once, so "done" can come before the work.
    """
    if (upstream := coverage.upstream_of(db, dependant)) is None:
        return None
    resolved_ms = [MAX_TIMESTAMP_MS] if is_resolving else []  # only unfinished runs can finish after this request
    for at_ms in set(due_ms):
        record = queries.run_or_skip_at(db, upstream.schedule_id, at_ms)
        resolution = None if record is None else resolution_of(record)
        if resolution is not None and resolution.outcome == DONE:
            resolved_ms.append(resolution.at_ms)
    if not resolved_ms:
        return None
    runs = nearby_runs.manual(db, upstream.schedule_id, max(resolved_ms))
    return None if any(each.is_success for each in runs) else next(iter(runs), None)


def backfill_action(
    db: sqlite3.Connection,
    schedule: Schedule,
    first_ms: int,
    last_ms: int,
    *,
    include_skipped: bool = True,
    resolves_upstream: bool = False,
) -> ActionForm:
    """Return the backfill of an inclusive span, with its verdict."""
    action = ActionForm(
        verb="backfill",
        schedule=schedule.spec.qualified_name,
        first=format_timestamp(first_ms),
        last=format_timestamp(last_ms),
        include_skipped=include_skipped,
    )
    return action.assessed(assess_occurrences(db, schedule, first_ms, last_ms, resolves_upstream=resolves_upstream))


def has_harmful_effects(commit: Commit, run: Run) -> bool:
    """Return whether a run is not idempotent, and one of its attempts may have had an effect."""
    schedule, attempts = commit.cache.schedule_of(run), commit.cache.attempts(run.run_id)
    return is_harmful_to_repeat(commit, run) and bool(_effects(commit.head, schedule, run, attempts))


def is_harmful_to_repeat(commit: Commit, run: Run) -> bool:
    """Return whether a run is not idempotent, by a declaration or by default."""
    schedule = commit.cache.schedule_of(run)
    if effective_idempotent(run, schedule.spec) is False:
        return True
    if run.is_delivery or run.is_notification:
        return False
    return not _is_idempotent(run, schedule)


def _is_idempotent(run: Run, schedule: Schedule) -> bool:
    """Return whether the run and its schedule both say so. After an edit, the advice may run the current definition."""
    return effective_idempotent(run, schedule.spec) is True and schedule.spec.idempotent is True


def _stored_effects(db: sqlite3.Connection, run: Run) -> list[Attempt]:
    return _effects(queries.head(db), _schedule(db, run.schedule_id), run, queries.attempts(db, run.run_id))


def _effects(head: Head, schedule: Schedule, run: Run, attempts: Sequence[Attempt]) -> list[Attempt]:
    if lost_work.never_launched(head, attempts):
        return []
    policy = repeat_policy(run)
    is_shortened = was_list_shortened(run, schedule)
    return [attempt for attempt in attempts if may_have_had_effect(policy, attempt, is_list_shortened=is_shortened)]


def _evidence_for_period(
    db: sqlite3.Connection, head: Head, schedule: Schedule, due_ms: Span, overlaps: list[OtherRun]
) -> Evidence:
    chain = coverage.up_chain(db, schedule)
    since_ms = _period_start_ms(db, schedule, due_ms[0])
    first_ms = earlier_time_ms(db, chain[-1], due_ms[0])
    since_ms = min(since_ms, first_ms)  # `shift` can make it due before the previous scheduled time
    evidence = _evidence_of_schedule(head, chain, since_ms, due_ms[0])
    if evidence.restored_ms is None and _was_due_at_restore(db, head, schedule, due_ms):
        evidence = replace(evidence, restored_ms=head.restored_ms)
    started, has_more = _find_started_dependants(db, chain, due_ms)
    return replace(
        evidence,
        other_runs=[
            *_find_manual_runs(db, schedule.schedule_id, since_ms),
            *overlaps,
            *_find_retimed(db, chain, due_ms),
        ],
        removed_ms=removal_ms(db, schedule, first_ms, due_ms[1]),
        dependants={
            each[0].spec.qualified_name: _evidence_of_dependant(db, head, each, since_ms, due_ms) for each in started
        },
        has_more_dependants=has_more,
    )


def _evidence_of_dependant(db: sqlite3.Connection, head: Head, chain: Chain, since_ms: int, due_ms: Span) -> Evidence:
    """Return the evidence for the occurrences that an upstream's success would start. They share its period."""
    dependant = chain[0]
    schedule_id = dependant.schedule_id
    overlaps = _find_overlaps(db, schedule_id, due_ms, [due_ms])
    first_ms = earlier_time_ms(db, chain[-1], due_ms[0])
    evidence = replace(
        _evidence_of_schedule(head, chain, since_ms, due_ms[0]),
        other_runs=_find_manual_runs(db, schedule_id, since_ms) + overlaps + _find_retimed(db, chain, due_ms),
        removed_ms=removal_ms(db, dependant, first_ms, due_ms[1]),
        edits=edits_since(db, dependant, first_ms, head.now_ms),
    )
    return _under_once(db, dependant, evidence, due_ms)


def _was_due_at_restore(db: sqlite3.Connection, head: Head, schedule: Schedule, due_ms: Span) -> bool:
    """Return whether the chain's first schedule may have a record of these times that a restore kept or caused.

    Times alone do not show that after a rewind, which moves the restore's time back, but not those of early work.
    """
    if head.restored_ms is None:
        return False
    root, restore_revision = coverage.root_of(db, schedule), coverage.restore_revision(db)
    skips = coverage.skips_within(db, root.schedule_id, *due_ms, MAX_NEARBY)
    if any(each.reason == RESTORED or each.line_revision <= restore_revision for each in skips):
        return True
    revisions = nearby_runs.created_revisions(db, root.schedule_id, due_ms)
    if any(each is not None and each <= restore_revision for each in revisions):
        return True
    has_unread_records = MAX_NEARBY in {len(skips), len(revisions)}
    has_early_work = any(first_ms <= due_ms[1] and due_ms[0] <= last_ms for first_ms, last_ms in root.early_spans_ms)
    return has_unread_records and has_early_work


def _evidence_for_manual_run(db: sqlite3.Connection, head: Head, schedule: Schedule, run: Run) -> Evidence:
    """A manual run has no period of its own. It may stand for the latest occurrence, or for a later one."""
    since_ms = nearby_runs.first_candidate_ms(db, run.schedule_id, run.created_ms)
    manual = nearby_runs.manual(db, run.schedule_id, since_ms)
    scheduled = nearby_runs.scheduled_from(db, run.schedule_id, since_ms)
    instant_ms = (run.created_ms, run.created_ms)
    other_runs = [
        *(each for each in _other_runs_among(db, "manual", manual) if not each.run or each.run.run_id != run.run_id),
        *_find_earlier_successes(db, run, since_ms),
        *_other_runs_among(db, "scheduled", scheduled),
        *_find_overlaps(db, run.schedule_id, instant_ms, [instant_ms]),
    ]
    evidence = _evidence_of_schedule(head, coverage.up_chain(db, schedule), since_ms, run.created_ms)
    # `keep` prunes scheduled runs sooner than retention prunes manual ones.
    has_lost_runs = _if_since(schedule.pruned_before_ms, run.created_ms) is not None
    # Another run that has done nothing yet can have advice of its own, and a person may follow both.
    # Of two manual runs, the earlier one finds the later, and one caution is enough.
    has_later_run = any(
        each.run_id != run.run_id and (each.ended_ms is None or each.ended_ms >= run.created_ms) for each in manual
    )
    may_stand_in = has_later_run or not isinstance(schedule.spec.trigger, Manual)
    evidence = replace(evidence, other_runs=other_runs, is_pruned=has_lost_runs, may_stand_in=may_stand_in)
    if not isinstance(schedule.spec.trigger, After):
        return evidence
    # An occurrence that waits for its upstream has no run yet, so `other_runs` cannot name it.
    awaited = find_awaited_run(Commit.read_only(db, head.now_ms, VERSION), schedule)
    return evidence if awaited is None else replace(evidence, awaited_run=nearby_runs.summary(db, awaited.run_id))


def _find_earlier_successes(db: sqlite3.Connection, run: Run, before_ms: int) -> list[OtherRun]:
    """Return the manual runs that may already have made up for a failure that this run was meant to make up for."""
    failure_ms = nearby_runs.first_open_failure_ms(db, run.schedule_id, run.created_ms)
    if failure_ms is None:
        return []
    runs = nearby_runs.manual_done_or_unfinished(db, run.schedule_id, failure_ms)
    successes = (each for each in runs if each.is_success)
    return [OtherRun("manual", each) for each in successes if each.ended_ms is not None and each.ended_ms < before_ms]


def _evidence_of_schedule(head: Head, chain: Chain, since_ms: int, at_ms: int) -> Evidence:
    """Return the reasons for which another run may have done work that was due at `at_ms`, without a record of it."""
    schedule, root = chain[0], chain[-1]
    retimed = filter(_was_retimed, (schedule, root))  # a dependant has the times of its root
    retimed_ms = max(filter(None, (_last_retiming_ms(each, at_ms) for each in retimed)), default=None)
    # Only retention deletes manual runs, whereas `keep` also advances `pruned_before_ms`.
    is_past_retention = at_ms + schedule.spec.retention_s * 1_000 <= head.now_ms
    return Evidence(
        restored_ms=_if_since(head.restored_ms, since_ms),
        retimed_ms=_if_since(retimed_ms, since_ms),
        is_pruned=is_past_retention and _if_since(schedule.pruned_before_ms, at_ms) is not None,
    )


def _last_retiming_ms(schedule: Schedule, at_ms: int) -> int | None:
    """Return when the last edit was applied; None if it cannot have given an occurrence's period another run.

    It cannot if its cutover waited for that occurrence, no other edit fell in that period, and the unit stayed.
    """
    splice, covered = schedule.splice, coverage_of(schedule)
    if splice is None:
        return covered.retimed_ms
    former, unit = splice.former[-1], unit_of(schedule.spec.trigger)
    has_waited = covered.created_ms < splice.edited_ms < at_ms <= min(splice.until_ms, splice.cutover_ms)
    if not has_waited or unit is None or unit != unit_of(former.trigger):
        return splice.edited_ms
    is_only_edit = former.after_ms == covered.created_ms or former.after_ms < at_ms - length_ms(unit)
    return None if is_only_edit else splice.edited_ms


def _was_retimed(schedule: Schedule) -> bool:
    """Return whether a schedule's times have changed, or it left a run out by replacing one with other times."""
    covered = coverage_of(schedule)
    return covered.retimed_ms != covered.created_ms or schedule.left_out_ms is not None


def _period_start_ms(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> int:
    """Return the time of the previous occurrence or, if none is recorded, the earliest that it can have had."""
    starts_ms = (
        nearby_runs.previous_occurrence_ms(db, schedule.schedule_id, at_ms),
        coverage_of(schedule).created_ms,
        schedule.pruned_before_ms,
    )
    return max((each for each in starts_ms if each is not None and each < at_ms), default=at_ms)


def _find_manual_runs(db: sqlite3.Connection, schedule_id: str, since_ms: int) -> list[OtherRun]:
    return _other_runs_among(db, "manual", nearby_runs.manual(db, schedule_id, since_ms))


def _under_once(db: sqlite3.Connection, schedule: Schedule, evidence: Evidence, work: Run | Span) -> Evidence:
    """Leave out what `once` rules out for a run, or for the occurrences of a span."""
    once = schedule.spec.once
    if not once:
        return evidence
    if isinstance(work, Run):
        stamp = stamp_of(work)
        # A forced manual run may have been meant for any period.
        if stamp is None or stamp.is_guess or (work.scheduled_for_ms is None and stamp.force is not None):
            return replace(evidence, may_have_launched=True)
        return once_evidence.narrow(db, schedule, evidence, period_dates(once.per, stamp.day), work.run_id)
    first_s, last_s = (occurrence_offset_s(db, schedule, at_ms) for at_ms in work)
    if first_s is None or last_s is None:
        return replace(evidence, may_have_launched=True)
    first, last = local_date(work[0], first_s), local_date(work[1], last_s)
    dates = Dates(period_dates(once.per, first).first, period_dates(once.per, last).last)
    narrowed = once_evidence.narrow(db, schedule, evidence, dates)
    if work[0] < coverage_of(schedule).created_ms:  # `once` has no record of who did the work until then
        return replace(narrowed, retimed_ms=evidence.retimed_ms)
    return narrowed


def _find_retimed(db: sqlite3.Connection, chain: Chain, due_ms: Span) -> list[OtherRun]:
    """Return the runs of the same period under the schedule's earlier or later times."""
    other_runs = []
    for schedule_id, first_ms, last_ms in surplus.counterparts(chain[0], chain[1:], *due_ms):
        other_runs += _other_runs_among(db, "scheduled", nearby_runs.scheduled_from(db, schedule_id, first_ms, last_ms))
    return other_runs


def _other_runs_among(db: sqlite3.Connection, kind: OtherRunKind, runs: Sequence[RunSummary]) -> list[OtherRun]:
    """Return the runs that may have done any work, or still can. Attempts are costly, so only the first are ruled out."""
    other_runs = [OtherRun(kind, run) for n, run in enumerate(runs, 1) if n >= MAX_NEARBY or _may_do_work(db, run)]
    return [*other_runs, OtherRun(kind, None)] if len(runs) == MAX_SUMMARIES else other_runs


def _may_do_work(db: sqlite3.Connection, summary: RunSummary) -> bool:
    if summary.state not in TERMINAL or summary.is_success:
        return True
    run = queries.run(db, summary.run_id)
    return run is None or bool(_stored_effects(db, run))


def _find_blockers(db: sqlite3.Connection, schedule: Schedule, due_ms: Span) -> list[OtherRun]:
    """Return the runs in whose favor the overlap policy skipped some of these occurrences."""
    skips = coverage.skips_within(db, schedule.schedule_id, *due_ms, MAX_NEARBY)
    other_runs = [OtherRun("overlapping", None)] if len(skips) == MAX_NEARBY else []
    for skip in (each for each in skips if each.reason in _OVERLAP_REASONS):
        blocker = None if skip.blocked_by is None else queries.run(db, skip.blocked_by)
        summary = None if blocker is None else nearby_runs.summary(db, blocker.run_id)
        if summary is None or _may_do_work(db, summary):
            other_runs.append(OtherRun("overlapping", summary))
    return other_runs


def _find_overlaps(db: sqlite3.Connection, schedule_id: str, due_ms: Span, spans: Sequence[Span]) -> list[OtherRun]:
    """Return the runs of neighbouring occurrences that were executing during one of these spans."""
    open_ms = (min(first_ms for first_ms, _ in spans), max(last_ms for _, last_ms in spans))
    other_runs = []
    for run in _runs(db, nearby_runs.around(db, schedule_id, due_ms, open_ms)):
        for start_ms, end_ms in map(_attempt_span, _stored_effects(db, run)):
            if any(start_ms < last_ms and first_ms < end_ms for first_ms, last_ms in spans):
                other_runs.append(OtherRun("overlapping", nearby_runs.summary(db, run.run_id)))
                break
    return other_runs


def _busy_spans(run: Run, attempts: Sequence[Attempt]) -> list[Span]:
    """Return when a run was executing or, if it has no attempt, waiting."""
    return list(map(_attempt_span, attempts)) or [(run.created_ms, run.ended_ms or MAX_TIMESTAMP_MS)]


def _attempt_span(attempt: Attempt) -> Span:
    return attempt.claimed_ms, attempt.ended_ms or MAX_TIMESTAMP_MS


def _find_started_dependants(db: sqlite3.Connection, upstreams: Chain, due_ms: Span) -> tuple[list[Chain], bool]:
    """Return the chain of each dependant that a success for these times would start, and whether there may be more."""
    started: list[Chain] = []
    waiting = deque((each, upstreams) for each in nearby_runs.dependants(db, *upstreams[0].spec.full_name))
    for _ in range(MAX_DEPENDANTS):
        if not waiting:
            break
        schedule_id, upstreams = waiting.popleft()
        if is_settled(db, schedule_id, due_ms):
            continue  # it is not started again, so neither are its own dependants
        chain = (_schedule(db, schedule_id), *upstreams)
        started.append(chain)
        waiting += ((each, chain) for each in nearby_runs.dependants(db, *chain[0].spec.full_name))
    return started, bool(waiting)


def down_chain(db: sqlite3.Connection, schedule_id: str, *, only_enabled: bool = False) -> Iterator[Schedule]:
    """Yield a schedule, and then up to `MAX_DEPENDANTS` of its direct and indirect dependants, nearest first."""
    waiting = deque([schedule_id])
    for _ in range(1 + MAX_DEPENDANTS):
        schedule = queries.schedule(db, waiting.popleft()) if waiting else None
        if schedule is not None and (schedule.enabled or not only_enabled or schedule.schedule_id == schedule_id):
            yield schedule
            waiting += nearby_runs.dependants(db, *schedule.spec.full_name)


def _if_since(at_ms: int | None, since_ms: int) -> int | None:
    return at_ms if at_ms is not None and at_ms >= since_ms else None


def _runs(db: sqlite3.Connection, run_ids: Iterable[str]) -> Iterable[Run]:
    return filter(None, (queries.run(db, run_id) for run_id in run_ids))


def _schedule(db: sqlite3.Connection, schedule_id: str) -> Schedule:
    schedule = queries.schedule(db, schedule_id)
    assert schedule is not None, "a schedule's row outlives its records"
    return schedule
