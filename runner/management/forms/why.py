"""Explains one occurrence: a code, and a sentence with the next command."""

from collections.abc import Callable, Iterable
from itertools import groupby
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.models.common import ActionForm, Launch
from fencepost.models.periods import RunPeriodForm
from fencepost.models.schedules import BlockedForm, ExplainedForm, WhyForm
from fencepost.models.skip_reasons import SKIP_REASONS
from fencepost.runner.checkpoint.apply.rerun.backfill import backfill_unsupported_reason
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import (
    BEFORE_CREATION,
    DELIBERATE,
    DISABLED,
    EARLIER_DEFINITION,
    NOT_SUCCEEDED,
    PRUNED,
    REDEFINED,
    RESTORED,
    RETIMED,
    Verdict,
    coverage_of,
    was_left_out,
)
from fencepost.runner.checkpoint.states.run import MISSED_WINDOW, TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.advice import Offer
from fencepost.runner.management.forms.blocked import describe_run
from fencepost.runner.management.forms.occurrence_lists import schedule_name
from fencepost.runner.management.forms.periods import describe_held_occurrence, explained_period
from fencepost.runner.management.forms.resolutions import resolution_form
from fencepost.runner.schedule_spec import After

MAX_EXAMINED: Final = 50
_WAS_DISABLED: Final = "the schedule was disabled then"
_DISABLED_OR_MAX_RUNS: Final = "the schedule was disabled then, or had reached `max_runs`"
_MAY_HAVE_RUN: Final = frozendict(
    {
        RESTORED: SKIP_REASONS[RESTORED],
        PRUNED: "it may have run: its history was pruned; see `retention` and `keep` in `fencepost show {name}`",
        EARLIER_DEFINITION: "its work may have run: an earlier definition, or other time zone data, covered this period",
    }
)


def explain_run(
    at: str,
    run: Run,
    blocked: BlockedForm | None,
    *,
    is_held: bool,
    leftovers: str = "",
    period: RunPeriodForm | UnsetType = UNSET,
) -> WhyForm:
    """Explain the occurrence `at` by its run's state or, if it waits for a hold or a compatible worker, by `blocked`."""
    if run.state is RunState.PENDING and blocked is not None and (is_held or blocked.why == "no_task"):
        return WhyForm(at, run.state.value, run.run_id, blocked.says, period=period)
    state = describe_run(run, leftovers)
    if period and (period.is_blocked or period.verdict):
        state = state._replace(summary=f"{state.summary}: {period.summary}")
    subject = f"its run for {period.label}" if period else "its run"
    return WhyForm(at, run.state.value, run.run_id, f"{subject} {state}", period=period)


def explain_skip(
    form: ExplainedForm, skip: SkipRange, blocker: Run | None, endpoint: str | None = None, leftovers: str = ""
) -> WhyForm:
    """Explain a skipped occurrence.

    Args:
        blocker: the blocking run, unless it was pruned.
        endpoint: the endpoint's name, for a webhook.
    """
    if skip.blocked_by is not None:
        since = "has been pruned" if blocker is None else describe_run(blocker, leftovers)
        other = "another schedule" if blocker is None else f"{blocker.namespace}/{blocker.schedule}"
        if skip.reason == REDEFINED:
            waited = f"it waited for run {skip.blocked_by} of {other} when the schedule was edited"
            if blocker is not None and blocker.state is not RunState.SUCCEEDED:
                waited += "; it can be backfilled once that run has succeeded"
            return WhyForm(form.at, skip.reason, skip.blocked_by, waited)
        if skip.reason == DISABLED:
            stopped = f"the schedule was disabled or removed when the run of {other} succeeded"
            return WhyForm(form.at, skip.reason, skip.blocked_by, stopped)
        if skip.reason == NOT_SUCCEEDED:
            if resolution := resolution_form(blocker):
                since = f"is {resolution.summary}"
            return WhyForm(form.at, skip.reason, skip.blocked_by, f"it runs after {other}, and that run {since}")
        return WhyForm(form.at, skip.reason, skip.blocked_by, f"blocked by a run that {since}")
    message = form.because if form.skipped == skip.reason and form.because else None
    if endpoint is not None and skip.reason == MISSED_WINDOW and skip.resolution is None:
        again = ActionForm(verb="redeliver", endpoint=f"{skip.namespace}/{endpoint}", first=form.at)
        advice = again.advise_in_clause("to send it and later undelivered webhooks")
        message = f"its deadline passed before it was planned; {advice}"
    return _explain_without_run(form.at, skip.reason, message)


def explain_before_dependency(form: ExplainedForm, row: Schedule, upstream: Schedule) -> WhyForm:
    """Explain that an occurrence has no run because it predates the dependency of `row` on `upstream`."""
    since = format_timestamp(row.watermark_ms)
    message = f"it has followed {schedule_name(upstream)} only since {since}"
    if coverage_of(row).created_ms < row.watermark_ms:
        message = f"it was last enabled, revived or set to follow {schedule_name(upstream)} at {since}"
    return WhyForm(form.at, BEFORE_CREATION, None, message)


def explain_dependent(form: ExplainedForm, upstream_record: Run | SkipRange, leftovers: str = "") -> WhyForm:
    """Explain a dependent occurrence that has no run.

    Args:
        upstream_record: the upstream schedule's record for the same time.
    """
    other = f"{upstream_record.namespace}/{upstream_record.schedule}"
    if isinstance(upstream_record, SkipRange):
        message = f"{other} did not run; `fencepost why {other} --from {form.at} --to {form.at}` says why"
        return WhyForm(form.at, upstream_record.reason, None, message)
    if upstream_record.state not in TERMINAL:
        state = describe_run(upstream_record, leftovers)
        return WhyForm(form.at, "waits", upstream_record.run_id, f"waits for {other}: its run {state}")
    message = f"the schedule was disabled or had reached `max_runs` when the run of {other} finished"
    return WhyForm(form.at, "disabled", upstream_record.run_id, message)


def explain_unplanned(form: ExplainedForm, row: Schedule, at_ms: int) -> WhyForm:
    """Explain a past occurrence with no record: calendar skip, before creation or an edit, `max_runs`, or disabled."""
    created_ms = coverage_of(row).created_ms
    if form.skipped is not None:
        return _explain_without_run(form.at, form.skipped, form.because)
    if was_left_out(row, at_ms):
        changed = format_timestamp(coverage_of(row).retimed_ms)
        message = f"the trigger or time zone was changed at {changed}, after this time and before the old one was due"
        return WhyForm(form.at, RETIMED, None, message)
    if at_ms <= created_ms:
        message = f"the schedule was created at {format_timestamp(created_ms)}; another scheduler may have run earlier occurrences"
        return WhyForm(form.at, BEFORE_CREATION, None, message)
    if row.defined_ms is not None and at_ms <= row.defined_ms:
        message = f"the schedule was disabled, deleted or past its limits then; it was edited at {format_timestamp(row.defined_ms)}"
        return WhyForm(form.at, BEFORE_CREATION, None, message)
    return WhyForm(
        form.at,
        *(("max_runs", None, _DISABLED_OR_MAX_RUNS) if row.reached_max_runs else ("disabled", None, _WAS_DISABLED)),
    )


def with_verdict(form: WhyForm, row: Schedule, verdict: Verdict) -> tuple[WhyForm, ActionForm | None]:
    """Add to an explanation whether the occurrence launched. "May have run" replaces any claim that it did not.

    Args:
        row: the schedule that the verdict is about; for an `after` schedule it may be one upstream.

    Returns:
        The explanation, and the backfill that would run it, without its times. None is offered for an
        occurrence that may have run, here or under another scheduler.
    """
    form, record = replace(form, launch=verdict.launch), verdict.record
    if verdict.reason in _MAY_HAVE_RUN:
        message = _MAY_HAVE_RUN[verdict.reason].format(name=schedule_name(row))
        if verdict.has_predecessor:
            message = "it may have run: this schedule did not exist then, and another schedule had the same target"
        if verdict.reason == RESTORED and record is None and form.what == BEFORE_CREATION:
            return replace(form, says=f"it predates this definition, but {message}"), None
        return replace(form, what=verdict.reason, says=message), None
    if isinstance(record, Run) and record.state is not RunState.SKIPPED:
        if record.state is not RunState.SUCCEEDED and verdict.from_backup:
            form = replace(form, says=f"it may have run again before the cluster was restored; on record, {form.says}")
        return replace(form, launch=None) if record.state is RunState.PENDING else form, None
    if form.what in DELIBERATE:
        return replace(form, launch=Launch.DECLINED), None
    if verdict.upstream_reported_success:
        form = replace(form, says=f"{form.says}; the upstream work reported success, so check that it is complete")
    return form, _backfill(row, verdict)


def without_held_backfill(
    commit: Commit, form: WhyForm, backfill: ActionForm | None, row: Schedule, verdict: Verdict, at_ms: int
) -> tuple[WhyForm, ActionForm | None]:
    """Take the backfill out of the result of `with_verdict`, if `once` would refuse it or its blocker is unfinished."""
    blocker = queries.run(commit.tables, form.run_id) if form.what == "overlap" and form.run_id else None
    if backfill is None or (blocker is not None and blocker.state not in TERMINAL):
        return form, None
    if isinstance(verdict.record, Run):
        period = explained_period(commit, verdict.record)
        return form, None if period and period.is_blocked else backfill
    hold = describe_held_occurrence(commit, row, at_ms)
    return (form, backfill) if hold is None else (replace(form, says=f"{form.says}; {hold}"), None)


def with_resolution(form: WhyForm, record: Run | SkipRange | None, *, with_reason: bool) -> WhyForm:
    """Begin an explanation with the resolution of the occurrence's own run or skip, if it has one."""
    resolution = resolution_form(record, with_reason=with_reason)
    if not resolution:
        return form
    return replace(form, says=f"{resolution.summary}; {form.says}", resolution=resolution)


def _backfill(row: Schedule, verdict: Verdict) -> ActionForm | None:
    """Return a backfill without its times, or None if backfill does not apply.

    It is offered only for an occurrence since the schedule's creation that certainly never launched.
    """
    record = verdict.record
    can_run = row.deleted_ms is None and backfill_unsupported_reason(row, replays=True) is None
    if verdict.upstream_reported_success and can_run:
        return ActionForm(verb="backfill", schedule=schedule_name(row), force=True)
    if verdict.launch is not Launch.NEVER or verdict.reason == BEFORE_CREATION or not can_run:
        return None
    if record is not None and row.spec.is_delivery and verdict.reason == MISSED_WINDOW:
        return None  # `redeliver` sends it
    replays = verdict.reason != DISABLED and (record is not None or isinstance(row.spec.trigger, After))
    return ActionForm(verb="backfill", schedule=schedule_name(row), include_skipped=replays)


def with_backfill_commands(
    rows: Iterable[tuple[WhyForm, ActionForm | None]], examine: Callable[[ActionForm], ActionForm], offer: Offer
) -> list[WhyForm]:
    """Append the backfill command to each explanation; neighbours with the same explanation share one.

    Args:
        examine: replaces the default caution of a backfill. It is called for the first `MAX_EXAMINED`.
    """
    answer: list[WhyForm] = []
    examined = 0
    for (_, message, action), group in groupby(rows, key=lambda each: (each[0].what, each[0].says, each[1])):
        same = [form for form, _ in group]
        if action is not None:
            backfill = replace(action, first=same[0].at, last=same[-1].at)
            if (examined := examined + 1) <= MAX_EXAMINED:
                backfill = examine(backfill)
            clause = f"`{offer(backfill).command}` would run {'them' if same[1:] else 'it'}"
            says = "; ".join(filter(None, (message, backfill.caution_clause, clause)))
            same = [replace(each, says=says) for each in same]
        answer += same
    return answer


def explain_future(form: ExplainedForm, row: Schedule, blocked: BlockedForm | None, *, is_due: bool) -> WhyForm:
    """Explain an occurrence that is not planned yet: blocked, over `max_runs`, skipped, due, or going to run."""
    if is_due and form.skipped is None and blocked is not None:
        return WhyForm(form.at, blocked.why, blocked.run_id, blocked.says)
    if is_due and row.reached_max_runs:
        return WhyForm(form.at, "max_runs", None, "the schedule has reached `max_runs`; raise it to plan more runs")
    if form.skipped is not None:
        run_id = None if blocked is None or form.skipped != blocked.why else blocked.run_id
        return WhyForm(form.at, form.skipped, run_id, form.because or form.skipped)
    if is_due:
        return WhyForm(
            form.at,
            "due",
            None,
            "not planned yet; `fencepost status` shows the owner and its clock state",
        )
    return WhyForm(form.at, "planned", None, form.because or "it will run")


def _explain_without_run(at: str, reason: str, message: str | None) -> WhyForm:
    """Explain an occurrence that has no run, with `message` or else the standard text for `reason`."""
    return WhyForm(at, reason, None, message or SKIP_REASONS.get(reason, reason))
