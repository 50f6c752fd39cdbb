"""Describes outstanding work, with the commands that run or resolve it.

A command is offered only if the check that it would meet accepts it. No action has an override flag: work that needs one
gets a note instead, because only a person can check its effects. `advice.rerun.verdict` decides what precedes a command.
"""

import sqlite3
from collections.abc import Iterable
from functools import partial
from typing import Final, NamedTuple, TypeAlias

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.models.common import ActionForm, Launch
from fencepost.models.once import UPSTREAM_SETTLED
from fencepost.models.outstanding.outstanding_work import SCHEDULE_IS_DELETED, OutstandingForm, OutstandingGroupForm
from fencepost.models.outstanding.resolve_commands import format_resolve
from fencepost.models.periods import period_label
from fencepost.models.rerun.verdicts import NEVER_LAUNCHED, Assessment, ReasonForm
from fencepost.models.status.conditions import plain_reason
from fencepost.runner.checkpoint.apply.rerun.backfill import backfill_unsupported_reason
from fencepost.runner.checkpoint.apply.rerun.follow_edit import has_earlier_definition
from fencepost.runner.checkpoint.apply.rerun.reopen import check_rerun
from fencepost.runner.checkpoint.apply.runs.run_limit import counts_skips, has_room_for
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.completion import HAS_SUCCEEDED, STILL_ALIVE
from fencepost.runner.checkpoint.states.dependency import Upstream, is_followed
from fencepost.runner.checkpoint.states.occurrence import (
    NOT_SUCCEEDED,
    RESTORED,
    RETIMED,
    UNKNOWN_TIMES,
    is_reproducible,
)
from fencepost.runner.checkpoint.states.once import stamp_of
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.run import MISSED_WINDOW, TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.outstanding.outstanding_rows import TASK_PREFIX, Group
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp, job_id
from fencepost.runner.management.advice.offers import offer
from fencepost.runner.management.advice.once import period_holders
from fencepost.runner.management.advice.once.once_evidence import once_decides
from fencepost.runner.management.advice.outstanding.skip_times import first_backfilled_ms, nth_occurrence_ms
from fencepost.runner.management.advice.ports import UNSENT, IsStillRunning
from fencepost.runner.management.advice.rerun.known_repeats import (
    Repeat,
    find_repeat_of_run,
    find_repeats_of_occurrences,
)
from fencepost.runner.management.advice.rerun.repeat_evidence import (
    assess_occurrences,
    assess_run,
    backfill_action,
)
from fencepost.runner.management.advice.rerun.rerun_advice import rerun_action
from fencepost.runner.management.forms import lost_work
from fencepost.runner.management.forms.due_times import due_ms
from fencepost.runner.management.forms.interruptions import was_rerun_withdrawn
from fencepost.runner.shifted_runs import shifted_to
from fencepost.worker.protocol import TaskTarget

FIRST_BACKFILLED: Final = 100
"""How many occurrences the printed backfill covers, if the range is too long for one."""

_NEEDS_OVERRIDE: Final = "Only an override runs it."
_OVERRIDES: Final = "If it was not done, see `fencepost docs jobs/run-work-again#overrides`."
_EDITED: Final = "The schedule has been edited since."
_CURRENT: Final = "--current runs the new definition in place of the old one."
_UPSTREAM_SETTLED: Final = "Its upstream's work was done by another run or resolved as done, which did not start it."
_WITHDRAWN: Final = "Its rerun was withdrawn before it started."
_ASK_OWNER: Final = "Only the owner knows whether it is still running."
_CHANGED: Final = "It changed while this list was read."
_EXCLUDED: Final = "The schedule now excludes it, so no backfill runs it. Resolve it, or remove the exclusion."
_BEYOND_LIMIT: Final = "It is beyond the schedule's max_runs. Resolve it as not needed, or raise that limit."
_UNKNOWN_TIMES: Final = (
    "A wrong clock skipped this period, and the schedule's times have changed since, so the count is an estimate."
    " Trigger the work that was due in this period under the old schedule, and then resolve the range."
)
_AFTER_BACKUP: Final = ReasonForm("restored", "It may have run after the backup from which the cluster was restored.")
_REFUSED_RERUNS: Final = {
    HAS_SUCCEEDED: ReasonForm("attempt", "Its worker reported that the work may be complete."),
    STILL_ALIVE: ReasonForm("attempt", "Its work was last seen running."),
    Launch.POSSIBLE.value: _AFTER_BACKUP,
}
"""The evidence behind each refusal of a rerun that an override lifts."""
_UNCONFIRMED: Final = ReasonForm("attempt", "Nobody has confirmed that it has stopped.")
_NO_EVIDENCE: Final = Assessment(NEVER_LAUNCHED)


class _Advice(NamedTuple):
    """Whether and how an occurrence can be run.

    Attributes:
        note: for any interface, so it has no command.
        doubt: for a range, only what the verdict on its occurrences lacks.
        next_step: sentences with commands, which a person must choose between or check first.
        needs_choice: there is no action, but `next_step` has one command for each definition.
    """

    note: str = ""
    action: ActionForm | None = None
    doubt: Assessment = _NO_EVIDENCE
    next_step: str = ""
    needs_choice: bool = False


UpstreamAdvice: TypeAlias = dict[tuple[int, RunCursor], _Advice]
"""The advice for the upstream work of one response, by the checkpoint's revision and the work's key.

That advice examines every dependant, so working it out again for each of them would cost their number squared.
"""


def without_polls(*_: object) -> bool:
    """An `IsStillRunning` for readers that know no workers."""
    return False


def describe_if_outstanding(
    db: sqlite3.Connection,
    record: Run | SkipRange,
    is_running: IsStillRunning,
    version: int,
    upstreams: UpstreamAdvice | None = None,
) -> OutstandingForm | UnsetType:
    """Describe a record that a list has read. A page is rendered in steps, between which its job may be pruned."""
    is_listed = is_outstanding(record) and queries.has_schedule(db, record.schedule_id)
    if not is_listed:
        return UNSET
    form = describe(db, record, is_running, version, upstreams)
    if isinstance(record, Run) and _has_changed(db, record):
        # The mark is the present one, and would vouch for a change that the advice has not examined.
        return form.without_command(_CHANGED)
    return form


def _has_changed(db: sqlite3.Connection, listed: Run) -> bool:
    run = queries.run(db, listed.run_id)
    return run is None or (run.revision, run.resolution) != (listed.revision, listed.resolution)


def describe(
    db: sqlite3.Connection,
    record: Run | SkipRange,
    is_running: IsStillRunning,
    version: int,
    upstreams: UpstreamAdvice | None = None,
) -> OutstandingForm:
    """Describe an outstanding run or skip range."""
    return describe_cached(Commit.read_only(db, 0, version), record, is_running, {} if upstreams is None else upstreams)


def describe_cached(
    commit: Commit, record: Run | SkipRange, is_running: IsStillRunning, upstreams: UpstreamAdvice
) -> OutstandingForm:
    """Describe any unsuccessful run or skip range, from the rows that a read-only commit has cached."""
    db, (schedule,) = commit.cache.db, commit.cache.load_schedules([record.schedule_id])
    advice = _advise(commit, schedule, record, is_running, upstreams)
    is_withdrawn = isinstance(record, Run) and was_rerun_withdrawn(db, record)
    form = replace(
        _without_advice(schedule, record),
        verdict=advice.doubt.verdict,
        may_have_run=advice.doubt.may_have_run,
        reasons=advice.doubt.reasons,
        guidance=_sentences(_note_time(db, schedule, record), _WITHDRAWN if is_withdrawn else None, advice.note),
        next_step=advice.next_step,
        action=advice.action or UNSET,
        resolve_command=resolve_command(db, record),
    )
    return form.with_note()


def _note_time(db: sqlite3.Connection, schedule: Schedule, record: Run | SkipRange) -> str | None:
    """Give the named period or the shifted time.

    Without them, a person checks the effects of the wrong period, or an overdue payment seems to have days to spare.
    """
    shifted = _shifted_time(db, schedule, record)
    if isinstance(record, SkipRange):
        return f"The current definition shifts it to {shifted}." if shifted and record.count == 1 else None
    if (stamp := stamp_of(record)) is not None and stamp.named_ms is not None:
        return f"It was triggered for {period_label(stamp.once.per, stamp.period.first)}."
    return f"It was shifted to {shifted}." if shifted else None


def _shifted_time(db: sqlite3.Connection, schedule: Schedule, record: Run | SkipRange) -> str | UnsetType:
    if isinstance(record, Run):
        return shifted_to(record)
    # A skip stores no shifted time, so this is the one that a backfill would have.
    moved_ms = due_ms(coverage.root_of(db, schedule), record.first_ms)
    return UNSET if moved_ms == record.first_ms else format_timestamp(moved_ms)


def _without_advice(schedule: Schedule, record: Run | SkipRange) -> OutstandingForm:
    spec = schedule.spec
    is_range = isinstance(record, SkipRange) and record.first_ms < record.last_ms
    return OutstandingForm(
        namespace=spec.namespace,
        schedule=None if spec.is_job else spec.name,
        job_id=job_id(spec.name) if spec.is_job else None,
        task=_task_of(schedule),
        run_id=record.run_id if isinstance(record, Run) else None,
        at=format_timestamp(outstanding_rows.key_of(record).at_ms),
        until=format_timestamp(record.last_ms) if isinstance(record, SkipRange) and is_range else None,
        count=record.count if isinstance(record, SkipRange) else 1,
        state=record.state.value if isinstance(record, Run) else RunState.SKIPPED.value,
        reason=plain_reason(record.reason),
    )


def resolve_command(db: sqlite3.Connection, record: Run | SkipRange) -> str | None:
    """Return the command that resolves a record; None if that would be refused, or it may still run."""
    if isinstance(record, Run):
        return format_resolve(record.run_id) if record.state in TERMINAL else None
    schedule = queries.schedule_of_record(db, record)
    if _is_in_future(db, schedule, record) or coverage.is_upstream_running(db, schedule, record.first_ms):
        return None
    return format_resolve(f"{schedule.spec.qualified_name} {_span(record.first_ms, record.last_ms)}")


def _advise(
    commit: Commit, schedule: Schedule, record: Run | SkipRange, is_running: IsStillRunning, upstreams: UpstreamAdvice
) -> _Advice:
    db = commit.cache.db
    if isinstance(record, SkipRange):
        # The whole range's doubt matters without a command too, for the person who resolves it or does it by hand.
        doubt = assess_occurrences(db, schedule, record.first_ms, record.last_ms)
        advice = _advise_backfill(commit, schedule, record, is_running, upstreams, doubt)
        return advice._replace(doubt=advice.doubt.covering(doubt))
    if record.state in {RunState.UNKNOWN, RunState.CANCELLING}:
        return _Advice(doubt=assess_run(commit, record).adding(_UNCONFIRMED), next_step="Run `fencepost recover`.")
    if record.state not in TERMINAL:
        note = f"Its {'redelivery' if record.is_delivery else 'rerun'} or backfill has not finished."
        return _Advice(note, None, Assessment())
    if (advice_on_hold := _advise_on_hold(commit, schedule, record, is_running)) is not None:
        return advice_on_hold
    if record.is_delivery:
        return _advise_redelivery(commit, record)
    return _advise_rerun(commit, record, is_running)


def _advise_on_hold(
    commit: Commit, schedule: Schedule, record: Run | SkipRange, is_running: IsStillRunning
) -> _Advice | None:
    """Return the advice for work whose period of `once` is held, so that no plain rerun or backfill launches it."""
    if not schedule.spec.once and (isinstance(record, SkipRange) or record.once is None):
        return None
    if (blocked := period_holders.find_block(commit, schedule, record)) is None:
        return None
    holder = period_holders.holder_run(commit, blocked.judgement.holder)
    if blocked.is_match and holder is not None and holder.resolution is None and holder.state is not RunState.SUCCEEDED:
        note = f"Run {holder.run_id} holds its period and does the same work, so the success of that run settles it."
        if holder.state not in TERMINAL or is_outstanding(holder):
            return _Advice(note, None, Assessment(), f"See `fencepost show {holder.run_id}`.")
        advice = _advise_redelivery(commit, holder) if holder.is_delivery else _advise_rerun(commit, holder, is_running)
        if advice.action or advice.needs_choice:  # otherwise only force is left, as after its schedule's deletion
            return advice._replace(note=_sentences(note, advice.note), doubt=advice.doubt.covering(Assessment()))
    doubt = _NO_EVIDENCE.adding(period_holders.reason_of(commit, record, blocked))
    if isinstance(record, Run):
        doubt = doubt.covering(assess_run(commit, record))
    return _Advice(_NEEDS_OVERRIDE, None, doubt, period_holders.advise_force(commit, schedule, record))


def _advise_rerun(commit: Commit, run: Run, is_running: IsStillRunning) -> _Advice:
    attempts = commit.cache.attempts(run.run_id)
    rerun = Rerun(UNSENT, run.run_id, succeeded=False, despite=None)
    is_listed = is_running(commit.head, run.run_id, attempts)
    if is_listed:  # the owner would attach this evidence to the real request
        rerun = replace(rerun, sign_of_life="a worker lists it as running")
    refusal = check_rerun(commit, rerun)
    if refusal is not None and refusal.reason in _REFUSED_RERUNS:
        advice = _needing_override(assess_run(commit, run).adding(_REFUSED_RERUNS[refusal.reason]))
        return _with_current(advice) if has_earlier_definition(commit, run) else advice
    if refusal is not None or is_listed is None:
        # Only a deletion remains as a refusal of an outstanding run. Workers poll only the owner, which may refuse too.
        ask_owner = _ASK_OWNER, f"Run `fencepost show {run.run_id}` when it is reachable."
        note, next_step = ask_owner if refusal is None else (SCHEDULE_IS_DELETED, "")
        return _Advice(note, None, assess_run(commit, run), next_step)
    if (repeat := find_repeat_of_run(commit, run)) is not None:
        return _advise_on_repeat(repeat, assess_run(commit, run))
    action, doubt, choice = rerun_action(commit, run)
    if choice is not None:
        return _Advice("", None, doubt, choice, needs_choice=True)
    return _with_current(_Advice("", action, doubt)) if action.current else _Advice("", action, doubt)


def _needing_override(doubt: Assessment) -> _Advice:
    return _Advice(_NEEDS_OVERRIDE, None, doubt, _OVERRIDES)


def _with_current(advice: _Advice) -> _Advice:
    return advice._replace(note=_sentences(advice.note, _EDITED), next_step=_sentences(advice.next_step, _CURRENT))


def _advise_on_repeat(repeat: Repeat, doubt: Assessment) -> _Advice:
    doubt = repeat.judge(doubt)
    if repeat.other is None:
        return _Advice("Do the rest by hand, and then resolve it.", None, doubt)
    if not repeat.is_of_dependant:
        return _needing_override(doubt)
    note = "If the dependant's manual run has done its work, resolve the dependant first."
    return _Advice(note, None, doubt, f"To do that: `{format_resolve(repeat.selector)}`.")


def _advise_redelivery(commit: Commit, run: Run) -> _Advice:
    db = commit.cache.db
    doubt = assess_run(commit, run)
    endpoint = queries.endpoint(db, run.namespace, run.endpoint or "")
    if endpoint is None or endpoint.off:
        obstacle = f"Its endpoint {run.namespace}/{run.endpoint} is {'disabled' if endpoint else 'deleted'}."
        return _Advice(obstacle, None, doubt)
    action = ActionForm(verb="redeliver", run_id=run.run_id).assessed(doubt)
    return _Advice("", offer(commit, action), doubt)


def _advise_backfill(
    commit: Commit,
    schedule: Schedule,
    skip: SkipRange,
    is_running: IsStillRunning,
    upstreams: UpstreamAdvice,
    own: Assessment,
) -> _Advice:
    if skip.reason == UNKNOWN_TIMES:
        return _Advice(_UNKNOWN_TIMES)
    db, head, version = commit.cache.db, commit.head, commit.version
    classify = partial(coverage.classify, db, head, schedule, once_decides=once_decides(db, schedule))
    verdict = classify(skip.first_ms)
    if isinstance(verdict.record, Run):  # a range whose times are unknown keeps its bounds after a backfill
        verdict = classify(skip.last_ms)
    if isinstance(verdict.record, Run):
        return _Advice("The schedule's times have changed since, so those of these occurrences are unknown.")
    # Force does not run a dependant whose upstream has yet to succeed.
    is_blocked = verdict.forbidden and skip.reason == NOT_SUCCEEDED and not verdict.upstream_reported_success
    awaits_upstream = is_blocked and _awaits_owed_work(db, schedule, skip)
    if verdict.launch is Launch.POSSIBLE and not awaits_upstream:
        return _advise_override(db, schedule, skip, verdict.reason, version)
    obstacles = {
        SCHEDULE_IS_DELETED: schedule.deleted_ms is not None,
        "A clock rewind left it in the future. It can be run or resolved after its time.": _is_in_future(
            db, schedule, skip
        ),
        "It cannot be backfilled while the cluster is frozen.": head.frozen,
        "It cannot be backfilled while its schedule is suspended.": schedule.is_held,
        "Its schedule is now manual or in shadow mode, so it cannot be backfilled.": bool(
            backfill_unsupported_reason(schedule, replays=True)
        ),
    }
    if (note := next((note for note, applies in obstacles.items() if applies), None)) is not None:
        return _Advice(note)
    if verdict.forbidden:
        return _advise_upstream(commit, schedule, skip, is_running, upstreams, own)
    return _advise_on_hold(commit, schedule, skip, is_running) or _backfill(commit, schedule, skip)


def _is_in_future(db: sqlite3.Connection, schedule: Schedule, skip: SkipRange) -> bool:
    """Return whether a clock rewind has left a skip ahead. One that `shift` brought forward is in the past."""
    now_ms = queries.head(db).now_ms
    return skip.last_ms > now_ms and skip.last_ms > coverage.nominal_present_ms(db, schedule, now_ms)


def _advise_override(
    db: sqlite3.Connection, schedule: Schedule, skip: SkipRange, reason: str | None, version: int
) -> _Advice:
    """Return the advice for a range that only a forced backfill runs."""
    unrecorded = ReasonForm("unrecorded", "The records cannot rule out a run for its time.")
    doubt = _NO_EVIDENCE.adding(_AFTER_BACKUP if reason == RESTORED else unrecorded)
    if skip.reason == UPSTREAM_SETTLED:  # for example, a change of zone makes it look like a repeat
        force = period_holders.advise_force(Commit.read_only(db, 0, version), schedule, skip)
        return _Advice(_sentences(_UPSTREAM_SETTLED, _NEEDS_OVERRIDE), None, doubt, force)
    return _needing_override(doubt)


def _backfill(commit: Commit, schedule: Schedule, skip: SkipRange) -> _Advice:
    """Return the backfill of a range that never launched, or of as much of it as one request can run."""
    db = commit.cache.db
    note, last_ms = _UPSTREAM_SETTLED if skip.reason == UPSTREAM_SETTLED else "", skip.last_ms
    has_known_times = is_reproducible(schedule, skip) and skip.reason != NOT_SUCCEEDED
    first_ms = first_backfilled_ms(db, schedule, skip, has_known_times=has_known_times)
    if first_ms is None:
        return _Advice(_EXCLUDED)
    if counts_skips(commit, schedule) and not has_room_for(db, schedule, first_ms):
        return _Advice(_BEYOND_LIMIT)
    # The backfill of a longer range passes over such an occurrence.
    if skip.count == 1 and (repeat := find_repeats_of_occurrences(commit, schedule, [first_ms]).get(first_ms)):
        return _advise_on_repeat(repeat, assess_occurrences(db, schedule, first_ms, first_ms))
    root = coverage.root_of(db, schedule)  # a dependant has the times of its chain's calendar
    if skip.count > 2 and not is_reproducible(root, skip):  # noqa: PLR2004 - a range stores its two ends
        note = "Only the first and last of these times are known, so the backfill runs only those."
    elif skip.count > MAX_WAITING:
        note = f"The backfill runs the first {FIRST_BACKFILLED}; one request can run up to {MAX_WAITING:,}."
        last_ms = min(last_ms, nth_occurrence_ms(root, first_ms, FIRST_BACKFILLED))
    action = offer(commit, backfill_action(db, schedule, first_ms, last_ms))
    return _Advice(note, action, Assessment(action.verdict, action.reasons))


def _advise_upstream(
    commit: Commit,
    schedule: Schedule,
    skip: SkipRange,
    is_running: IsStillRunning,
    upstreams: UpstreamAdvice,
    own: Assessment,
) -> _Advice:
    """Return the advice for the upstream occurrence that a dependant waits for. Its success starts the dependant.

    Args:
        own: the verdict on the dependant's range.
    """
    db = commit.cache.db
    found = _find_blocker(db, schedule, skip)
    if found is None or found[1].resolution is not None:
        return _Advice("The schedule that it ran after did not succeed for this time, and will not run it now.")
    upstream, record = found
    key = commit.head.revision, outstanding_rows.key_of(record)
    if key not in upstreams:
        upstreams[key] = _advise(commit, upstream, record, is_running, upstreams)
    name, advice = upstream.spec.qualified_name, upstreams[key]
    if isinstance(record, Run) and record.state not in TERMINAL:
        return _Advice(f"It waits for run {record.run_id} of {name}.")
    note, why = f"It waits for {name} to succeed for this time.", f"See `fencepost why {name}`."
    if not _is_started_by(db, schedule, upstream, skip.first_ms):
        return _Advice(f"{note} It then needs a backfill, because its chain is paused or has changed.", next_step=why)
    doubt = _NO_EVIDENCE.adding(*_of_upstream(name, advice.doubt.reasons))
    if advice.needs_choice:
        return _Advice(note, None, doubt, f"{name}: {advice.next_step}")
    if (action := advice.action) is None:
        return _Advice(note, next_step=why)
    # An upstream's evidence already includes most of its dependant's.
    action = action.assessed(Assessment(action.verdict, _of_upstream(name, action.reasons)).covering(own))
    next_step = _sentences(f"The command runs {name}.", advice.next_step)
    return _Advice(_sentences(note, advice.note), action, doubt, next_step)


def _of_upstream(name: str, reasons: Iterable[ReasonForm]) -> tuple[ReasonForm, ...]:
    return tuple(replace(each, upstream=name, text=each.text and f"{name}: {each.text}") for each in reasons)


def _is_started_by(db: sqlite3.Connection, dependant: Schedule, upstream: Schedule, at_ms: int) -> bool:
    """Return whether a success of `upstream` for this time still passes down the chain to `dependant`."""
    success = Upstream(run_id="", at_ms=at_ms, succeeded=True, is_backfilled=True)
    link: Schedule | None = dependant
    while link is not None and link.schedule_id != upstream.schedule_id:
        if not link.enabled or not is_followed(link, success, VERSION, is_counted=has_room_for(db, link, at_ms)):
            return False
        link = coverage.upstream_of(db, link)
    return link is not None


def _awaits_owed_work(db: sqlite3.Connection, schedule: Schedule, skip: SkipRange) -> bool:
    """Return whether a skip waits for an unresolved run, or for a time that an edit has left out."""
    blocker = _find_blocker(db, schedule, skip)
    if blocker is None or blocker[1].resolution is not None:
        return False
    return isinstance(blocker[1], Run) or blocker[1].reason == RETIMED


def _find_blocker(
    db: sqlite3.Connection, schedule: Schedule, skip: SkipRange
) -> tuple[Schedule, Run | SkipRange] | None:
    """Return the nearest upstream record of a skip's first time that does not itself wait for its upstream."""
    record: Run | SkipRange | None = skip
    while isinstance(record, SkipRange) and (record is skip or _still_waits(db, schedule, record, skip.first_ms)):
        if record.blocked_by is not None:
            record = queries.run(db, record.blocked_by)
        elif (upstream := coverage.upstream_of(db, schedule)) is not None:
            record = queries.run_or_skip_at(db, upstream.schedule_id, skip.first_ms)
            if record is None:  # that schedule waits too, as it does once its resolution is undone
                record = coverage.awaited_run(db, upstream, skip.first_ms)
        else:
            return None
        record = period_holders.awaited_holder(db, record) or record
        if record is not None:
            schedule = queries.schedule_of_record(db, record)
    return None if record is None else (schedule, record)


def _still_waits(db: sqlite3.Connection, schedule: Schedule, skip: SkipRange, at_ms: int) -> bool:
    """Return whether a skipped occurrence needs its upstream. Once that work is done, it needs a backfill instead."""
    if skip.reason != NOT_SUCCEEDED or skip.resolution is not None:
        return False
    return coverage.classify(db, queries.head(db), schedule, at_ms).launch is not Launch.NEVER


def group_without_advice(
    db: sqlite3.Connection, group: Group, revision: int, record: Run | SkipRange, now_ms: int
) -> OutstandingGroupForm:
    """Describe a group from its `outstanding_rows.newest`, without the notes and commands, which cost far more."""
    schedule = queries.schedule_of_record(db, record)
    is_job = group.work.startswith(TASK_PREFIX)
    form = OutstandingGroupForm(
        namespace=group.namespace,
        name=group.work.removeprefix(TASK_PREFIX) if is_job else record.schedule,
        schedule_id=None if is_job else group.work,
        stage=group.stage,
        count=group.occurrences,
        latest=_without_advice(schedule, record),
        revision=revision,
        is_by_default=is_job and schedule.spec.is_required_by_default,
        has_reminders=schedule.spec.has_reminders,
    )
    return _with_run(db, form, record, now_ms) if isinstance(record, Run) else _with_upstream(db, form, record)


def _with_run(db: sqlite3.Connection, form: OutstandingGroupForm, run: Run, now_ms: int) -> OutstandingGroupForm:
    attempts = queries.attempts(db, run.run_id)
    is_held_unknown = form.stage == "unknown" and run.ended_ms is None
    is_reviewed = run.state is RunState.QUIESCED and lost_work.is_under_review(attempts, now_ms)
    return replace(form, worker=attempts[-1].worker if is_held_unknown else None, is_under_review=is_reviewed)


def _with_upstream(db: sqlite3.Connection, form: OutstandingGroupForm, skip: SkipRange) -> OutstandingGroupForm:
    """Name the upstream schedule, if a condition of its own reports the occurrence that this one waits for."""
    found = _find_blocker(db, queries.schedule_of_record(db, skip), skip) if skip.reason == NOT_SUCCEEDED else None
    if found is None or found[1].resolution is not None:
        return form
    upstream, record = found
    state = record.state if isinstance(record, Run) else RunState.SKIPPED
    if state not in TERMINAL and state is not RunState.UNKNOWN:
        problem = "running"
    elif is_outstanding(record):
        problem = "outstanding"
    elif state in {RunState.FAILED, RunState.QUIESCED, RunState.UNKNOWN} or record.reason == MISSED_WINDOW:
        problem = "unhealthy"
    else:
        return form
    return replace(form, upstream=upstream.spec.name, upstream_task=_task_of(upstream), upstream_problem=problem)


def _sentences(*parts: str | None) -> str:
    return " ".join(filter(None, parts))


def _task_of(schedule: Schedule) -> str | None:
    return schedule.spec.target.task if isinstance(schedule.spec.target, TaskTarget) else None


def _span(first_ms: int, last_ms: int) -> str:
    return f"--from {format_timestamp(first_ms)} --to {format_timestamp(last_ms)}"
