"""Output for runs, attempts and audit events.

`recovery_config` is the path to print in attest commands, or None for a placeholder.
"""

import json
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import UNSET

from fencepost.cli import outstanding_text
from fencepost.cli.output import Bad, ByDestination, Page, Part, Table, Verbatim, state
from fencepost.cli.unknown_text import attest_command, cause_check_text, pod_check_text
from fencepost.client.formatting import cell, format_duration
from fencepost.client.lost_hosts import (
    has_proof_of_stop,
)
from fencepost.client.queued_runs import preview_queues
from fencepost.client.records import (
    AnyRun,
    blocking_run,
    describe_cancelled_work,
    describe_earlier_effects,
    describe_idempotent,
    describe_unrequested_failure,
    describe_withdrawal,
    duration_s,
    first_due,
    is_attestable,
    is_manual,
    last_attempt,
    may_be_complete,
    parameter_assignments,
    printed_name,
    unconfirmed_host,
    value_changes,
)
from fencepost.models.definitions import RetryBody
from fencepost.models.facts import Fact
from fencepost.models.jobs import JobForm
from fencepost.models.reason_codes import DEFINITIONS, EDITED_SINCE
from fencepost.models.reason_text import describe_reasons
from fencepost.models.resolutions import DONE, RESOLVABLE
from fencepost.models.runs import AttemptForm, AttemptInFull, EventForm, RangeForm, ShowForm

RUN_HEADINGS: Final = ("SCHEDULE", "PLANNED FOR", "STATE", "TOOK", "RUN", "WHY")
_IN_DOUBT: Final = frozenset({"Unknown", "Cancelling", "Quiesced"})


def runs(rows: Sequence[AnyRun], *, is_filtered: bool = True) -> Page:
    """Format a table of runs and skipped ranges; `is_filtered` only selects the message for an empty one."""
    return [Table(RUN_HEADINGS, list(map(run_row, rows)), empty="No matching runs." if is_filtered else "No runs.")]


def run_row(row: AnyRun) -> tuple[object, ...]:
    """Return the cells for `RUN_HEADINGS`."""
    return (
        printed_name(row),
        first_due(row),
        _styled_state(row),
        _duration(last_attempt(row)),
        row.run_id,
        "; ".join(_notes(row)),
    )


def _styled_state(row: AnyRun) -> str:
    return state(row.state, stuck=row.reason == "unresolved")


def _notes(row: AnyRun) -> Iterator[str]:
    """Yield the reason for a run's state, then its attempt number, repetitions and origin where notable."""
    last = last_attempt(row)
    if row.reason == "exit" and last and last.exit_code is not None:
        yield f"exit {last.exit_code}"
    elif row.reason == "http" and last and last.http_status:
        yield f"HTTP {last.http_status}"
    elif row.reason:
        yield f"{row.reason} with run {blocker}" if (blocker := blocking_run(row)) else row.reason
    if host := unconfirmed_host(row):
        yield f"host {host}"
    if last and len(row.attempts) > 1:
        yield f"attempt {last.n}"
    if isinstance(row, RangeForm) and row.count > 1:
        yield f"{row.count} times, until {row.scheduled_until}"
    if is_manual(row):
        yield "triggered"
    if row.outstanding:
        yield "outstanding"
    if row.resolution and not isinstance(row, ShowForm):  # `show` has rows for it
        yield row.resolution.summary


def _duration(attempt: AttemptForm | None) -> str | None:
    """Format how long the attempt ran, as in `3m20s`; None unless it has started and finished."""
    seconds = duration_s(attempt)
    return None if seconds is None else format_duration(seconds).replace(" ", "")


def events(rows: Sequence[EventForm]) -> Page:
    """Format the audit log, with each event's evidence."""
    cells = [
        (
            *(row.at, row.run_id, row.attempt, row.op, row.from_state, row.to_state, row.run_state),
            *(row.actor, row.revision, "; ".join(filter(None, (row.why, *map(str, value_changes(row)), row.evidence)))),
        )
        for row in rows
    ]
    headings = ("AT", "RUN", "N", "OP", "FROM", "TO", "RUN STATE", "ACTOR", "REVISION", "WHY")
    return [Table(headings, cells, droppable=("REVISION", "ACTOR", "FROM", "RUN STATE"), empty="No events.")]


def _duplicate_warnings(details: ShowForm) -> list[Part]:
    """Return a paragraph for each fact that matters for a rerun and that the run's state does not show."""
    page: list[Part] = []
    if withdrawal := describe_withdrawal(details):
        page += ["", withdrawal]
    if earlier_effects := describe_earlier_effects(details):
        page += ["", earlier_effects]
    if details.resolution:  # a person has checked the work since, but perhaps before another run
        if other_runs := describe_reasons([each for each in details.reasons or () if each.is_about_other_runs]):
            page += ["", other_runs]
        is_done = details.resolution.outcome == DONE
        return [*page, "", _repeat_warning(details)] if is_done or may_be_complete(details) else page
    if not_retried := describe_unrequested_failure(details):
        page += ["", not_retried]
    for doubt in _doubts(details):
        page += ["", doubt]
    if details.definition_changed and details.state in RESOLVABLE and not _has_advice_on_edit(details):
        page += ["", f"{EDITED_SINCE}. `fencepost rerun --current` uses its current definition."]
    if started := [each.schedule for each in details.dependants or () if each.starts]:
        page += ["", f"A successful rerun also starts {', '.join(started)}."]
    return page


def _has_advice_on_edit(details: ShowForm) -> bool:
    """Return whether the note of outstanding work already says which definition a rerun uses."""
    if not (work := details.outstanding):
        return False
    uses_current = bool(work.action and work.action.current)
    return uses_current or any(each.code in DEFINITIONS for each in work.reasons)


def _doubts(details: ShowForm) -> list[str]:
    """Return the reasons for which an unresolved run's work may be done."""
    found = []
    if details.restored:
        found.append("This result comes from a backup; the job may have run between that backup and the restore.")
    if details.maybe_delivered:
        found.append("This webhook may have been delivered. Check the receiver for its idempotency key.")
    if may_be_complete(details) and not details.endpoint:
        found.append("The work may be complete. Check its effects before `fencepost rerun --succeeded` repeats it.")
    if details.outstanding:  # the note of outstanding work has its caution
        return found
    if details.caution:
        return [f"Before you run it again: {details.caution}", *found]
    # Voters before 0.8.0 send no caution.
    is_unreported = details.state == "Cancelled" and details.started is not False and not details.reported_result
    if is_unreported and not details.endpoint and not found:
        return ["No result was reported, so the work may be complete. Check its effects before a rerun."]
    return found


def _repeat_warning(details: ShowForm) -> str:
    command = "redeliver --delivered" if details.endpoint else "rerun --succeeded"
    return f"The work is or may be complete, so only `fencepost {command}` repeats it."


def run(details: ShowForm, recovery_config: str | None = None, job: JobForm | None = None) -> Page:
    """Format a run's state, any uncertainty, and its attempts with their evidence, output and `attest` commands."""
    page: list[Part] = [ByDestination(terminal=_lead(details)), Table((), list(_properties(details, job)))]
    if details.waits_for:
        page += ["", f"Waiting for: {details.waits_for}"]
    page += _duplicate_warnings(details)
    if details.unknown_because:
        first, *more = details.uncertainty or [details.unknown_because]
        label = "Unknown because" if details.state == "Unknown" else "Unconfirmed"
        history = [] if details.state in _IN_DOUBT else ["", *summarize_uncertainty(details)]
        page.append(ByDestination(terminal=history, pipe=["", f"{label}: {first}", *more]))
    if details.attempts:
        page += ["", _attempts_table(details.attempts)]
    for attempt in details.attempts:
        if not is_attestable(attempt):  # otherwise the explanation above quotes it
            page.append(_evidence(attempt))
        page += _quoted_block(f"{'Result' if details.endpoint else 'Last output'} of attempt {attempt.n}", attempt.tail)
    page += cause_check_text(details.attempts)
    if details.outstanding:
        page += ["", Bad(f"It is required, and outstanding. {details.outstanding.full_note}".rstrip())]
        page += outstanding_text.commands(details.outstanding)
    if queued := list(preview_queues([details])):
        page += ["", *queued]
    for attempt in filter(is_attestable, details.attempts):
        if attempt.reason != "restored" and not has_proof_of_stop(attempt):
            page += pod_check_text(attempt.worker_pod or None, attempt.host)
        command = attest_command(details.run_id, attempt.n, attempt.row_revision, recovery_config)
        steps = ["", f"After verifying that attempt {attempt.n} has stopped:", command]
        # `recover` attests no restored attempt, and the messages of older voters send people here for the command.
        is_guided = attempt.reason != "restored" and bool(details.uncertainty_summary)
        page.append(ByDestination(terminal=() if is_guided else steps, pipe=steps))
    return [*page, "", f"History: `fencepost events --run {cell(details.run_id)}`"]


def summarize_uncertainty(details: ShowForm) -> list[str]:
    """Return what happened to a run and what is not known. Older voters send only the longer forms."""
    paragraphs = details.uncertainty_summary or details.uncertainty
    return paragraphs or ([details.unknown_because] if details.unknown_because else [])


def point_to_recover(details: ShowForm) -> list[Part]:
    """Return the next step for a run that awaits a person's decision."""
    if any(map(is_attestable, details.attempts)):
        return [Bad("This run needs you to confirm that it has stopped. Run `fencepost recover`.")]
    is_outstanding = details.outstanding and details.state in RESOLVABLE
    if is_outstanding or (details.state == "Quiesced" and not details.resolution):
        return [Bad("This run needs a decision. Run `fencepost recover`.")]
    return []


def _lead(details: ShowForm) -> list[Part]:
    """Return what a person reads first: what to do, what happened, and what is not known."""
    lines = point_to_recover(details)
    if details.state in _IN_DOUBT:
        lines += summarize_uncertainty(details)
    return [*lines, ""] if lines else []


def _evidence(attempt: AttemptInFull) -> Part:
    """Quote a finished attempt's reports. A terminal omits the reports of a loss that an attestation has answered."""
    current: list[Fact] = []
    for report in attempt.reports:
        if report.code == "attested":
            current = [each for each in current if each.code != "lost"]
        current.append(report)
    title = f"Evidence for attempt {attempt.n}"
    # A voter of the first release has only the text of `evidence`.
    return ByDestination(
        terminal=_quoted_block(title, _report_lines(current) or attempt.evidence),
        pipe=_quoted_block(title, _report_lines(attempt.reports) or attempt.evidence),
    )


def _report_lines(reports: Sequence[Fact]) -> str:
    lines = (f"{each.at} {each.text}{f': {each.message}' if each.message else ''}" for each in reports)
    return "\n".join(" ".join(line.split()) for line in lines)


def _properties(details: ShowForm, job: JobForm | None) -> Iterator[tuple[str, object]]:
    """Yield the (label, value) rows that summarize a run."""
    yield "schedule", printed_name(details)
    if job is not None and job.task is not None:
        yield "task", job.task
    if job is not None and job.call is not None:  # the server omits it for a caller who may not read arguments
        yield "arguments", Verbatim(json.dumps(job.call.args, ensure_ascii=False))
    yield "run", Verbatim(details.run_id)
    yield "state", _styled_state(details)
    if notes := "; ".join(_notes(details)):
        yield "why", notes
    if work := describe_cancelled_work(details):
        yield "work", work
    if details.resolution:
        yield "resolution", details.resolution.summary
        yield "resolved at", details.resolution.at
        if details.resolution.because:
            yield "because", details.resolution.because
    yield ("triggered" if is_manual(details) else "planned for"), first_due(details)
    yield from (("worker pod", Verbatim(last.worker_pod.label)) for last in details.attempts[-1:] if last.worker_pod)
    if details.caught_up:
        yield "caught up", f"{format_duration(details.late_s or 0)} late, under policy {details.caught_up}"
    if details.endpoint:
        yield "endpoint", details.endpoint
        yield "key", details.idempotency_key
    for assignment in parameter_assignments(details):
        yield "parameter", Verbatim(assignment)
    yield from _retry_properties(details)


def _retry_properties(details: ShowForm) -> Iterator[tuple[str, object]]:
    yield "retry", _describe_retry_policy(details.retry)
    if details.idempotent is not UNSET:
        yield "idempotent", describe_idempotent(idempotent=details.idempotent)


def _attempts_table(attempts: Sequence[AttemptInFull]) -> Table:
    cells = [
        (
            *(each.n, _attempt_state(each), each.worker, each.host, each.started_at, _duration(each)),
            f"HTTP {each.http_status}" if each.http_status else each.exit_code,
            *(each.incarnation, each.epoch, each.permit, each.reason),
        )
        for each in attempts
    ]
    headings = ("N", "STATE", "WORKER", "HOST", "STARTED", "TOOK", "EXIT", "INCARNATION", "EPOCH", "PERMIT", "WHY")
    return Table(headings, cells, droppable=("HOST",), hidden=("INCARNATION", "EPOCH", "PERMIT"))


def _attempt_state(attempt: AttemptInFull) -> str:
    """Return the attempt's styled state, followed by `unresolved` and `released` where they apply."""
    style = type(state(attempt.state, stuck=attempt.unresolved))
    return style(
        f"{attempt.state}{', unresolved' if attempt.unresolved else ''}{', released' if attempt.released else ''}"
    )


def _quoted_block(title: str, text: str) -> list[Part]:
    """Indent untrusted lines under a title; return nothing for an empty text."""
    lines = [Verbatim(f"  {cell(line)}") for line in text.rstrip("\n").split("\n")]
    return ["", f"{title}:", *lines] if text else []


def _describe_retry_policy(retry: RetryBody) -> str:
    if retry.attempts == 1:
        return "1 attempt"
    attempts = f"{retry.attempts} attempts" if retry.attempts else "until the deadline"
    backoff = f"backoff {retry.backoff_ms / 1_000:g} s, factor {retry.factor:g}, at most {retry.max_ms / 1_000:g} s"
    codes = f"; only after exit codes {', '.join(map(str, retry.on_exit_codes))}" if retry.on_exit_codes else ""
    jitter = f", plus up to {retry.jitter_ms / 1_000:g} s of jitter" if retry.jitter_ms else ""
    return f"{attempts}; {backoff}{jitter}{codes}"
