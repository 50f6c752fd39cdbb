"""The output of `show` for one run."""

import json
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import UNSET

from fencepost.cli.output import Bad, Page, Part, ShellCommand, Table, Verbatim, state
from fencepost.cli.text import outstanding_text
from fencepost.cli.text.repeat_warning_text import offer_rerun, repeat_warnings
from fencepost.cli.text.run_text import attempt_duration, state_notes, styled_state
from fencepost.client.formatting import cell, format_duration
from fencepost.client.lost_hosts import cause_checks
from fencepost.client.queued_runs import preview_queues
from fencepost.client.records import (
    describe_cancelled_work,
    describe_idempotent,
    describe_reason,
    first_due,
    is_attestable,
    is_manual,
    parameter_assignments,
    printed_name,
)
from fencepost.client.review import describe_period, is_blocked_by_period
from fencepost.models.definitions import RetryBody
from fencepost.models.facts import Fact
from fencepost.models.jobs import JobForm
from fencepost.models.outstanding.resolutions import RESOLVABLE
from fencepost.models.runs import AttemptInFull, ShowForm

_IN_DOUBT: Final = frozenset({"Unknown", "Cancelling", "Quiesced"})


def run(details: ShowForm, job: JobForm | None = None) -> Page:
    """Format a run: the next step, what is not known, its state and its attempts.

    Args:
        job: the one-off job that the run belongs to, if any.
    """
    page: list[Part] = [*_headline(details), Table((), list(_properties(details, job)))]
    if details.waits_for:
        page += ["", f"Waiting for: {details.waits_for}"]
    is_named_in_note = details.outstanding and is_blocked_by_period(details)
    if not is_named_in_note and (sentence := describe_period(details)):
        page += ["", sentence]
    for warning in repeat_warnings(details):
        page += ["", warning]
    page += offer_rerun(details)
    if details.state not in _IN_DOUBT and (earlier := summarize_uncertainty(details)):
        page += ["", *earlier]
    page += _attempts_section(details)
    if details.outstanding:
        page += [
            "",
            *outstanding_text.describe(details.outstanding, "It stays listed until it succeeds or you decide on it."),
        ]
        page += outstanding_text.arguments(details.outstanding)
        page += outstanding_text.commands(details.outstanding)
    if queued := list(preview_queues([details])):
        page += ["", *queued]
    return [*page, "", f"History: `fencepost events --run {cell(details.run_id)}`"]


def summarize_uncertainty(details: ShowForm) -> list[str]:
    """Return what happened to a run and what is not known."""
    return details.uncertainty_summary or []


def point_to_recover(details: ShowForm) -> list[Part]:
    """Return the next step for a run that awaits a person's decision."""
    if any(map(is_attestable, details.attempts)):
        return [Bad("This run needs you to confirm that it has stopped. Run `fencepost recover`.")]
    is_outstanding = details.outstanding and details.state in RESOLVABLE
    if is_outstanding or (details.state == "Quiesced" and not details.resolution):
        return [Bad("This run needs a decision. Run `fencepost recover`.")]
    return []


def _headline(details: ShowForm) -> list[Part]:
    """Return what a person reads first: what to do, what happened, and what is not known."""
    lines = point_to_recover(details)
    if details.state in _IN_DOUBT:
        lines += summarize_uncertainty(details)
    return [*lines, ""] if lines else []


def result_rows(job: JobForm) -> Iterator[tuple[str, object]]:
    """Yield a job's stored return value and its type, or the reason why it was not stored."""
    if job.result and job.result.problem is not None:
        yield "no_result", job.result.detail or job.result.problem
    elif job.result:
        yield "result", Verbatim(json.dumps(job.result.value, ensure_ascii=False))
        if job.result.type is not None:
            yield "result_type", job.result.type


def _properties(details: ShowForm, job: JobForm | None) -> Iterator[tuple[str, object]]:
    """Yield the (label, value) rows that summarize a run."""
    yield "schedule", printed_name(details)
    if job is not None and job.task is not None:
        yield "task", job.task
    if job is not None and job.call is not None:  # the server omits it for a caller who may not read arguments
        yield "arguments", Verbatim(json.dumps(job.call.args, ensure_ascii=False))
        yield from result_rows(job)
    yield "run", Verbatim(details.run_id)
    yield "state", styled_state(details)
    if notes := "; ".join(state_notes(details)):
        yield "why", notes
    if work := describe_cancelled_work(details):
        yield "work", work
    yield from _resolution_properties(details)
    yield from _time_properties(details)
    if details.attempts and (pod := details.attempts[-1].worker_pod):
        yield "worker pod", Verbatim(pod.label)
    if details.caught_up:
        yield "caught up", f"{format_duration(details.late_s or 0)} late, under policy {details.caught_up}"
    if details.endpoint:
        yield "endpoint", details.endpoint
        yield "key", details.idempotency_key
    for assignment in parameter_assignments(details):
        yield "parameter", Verbatim(assignment)
    yield from _retry_properties(details)


def _time_properties(details: ShowForm) -> Iterator[tuple[str, object]]:
    yield ("triggered" if is_manual(details) else "planned for"), first_due(details)
    if details.shifted_to:
        yield "shifted to", details.shifted_to
    if details.period:
        yield "period", details.period.full_label


def _resolution_properties(details: ShowForm) -> Iterator[tuple[str, object]]:
    if resolution := details.resolution:
        yield "resolution", resolution.summary
        yield "resolved at", resolution.at
        if resolution.because:
            yield "because", resolution.because


def _retry_properties(details: ShowForm) -> Iterator[tuple[str, object]]:
    yield "retry", _describe_retry_policy(details.retry)
    if details.idempotent is not UNSET:
        yield "idempotent", describe_idempotent(idempotent=details.idempotent)


def _describe_retry_policy(retry: RetryBody) -> str:
    if retry.attempts == 1:
        return "none"
    attempts = f"{retry.attempts} attempts" if retry.attempts else "until the deadline"
    backoff = f"backoff {retry.backoff_ms / 1_000:g} s, factor {retry.factor:g}, at most {retry.max_ms / 1_000:g} s"
    codes = f"; only after exit codes {', '.join(map(str, retry.on_exit_codes))}" if retry.on_exit_codes else ""
    jitter = f", plus up to {retry.jitter_ms / 1_000:g} s of jitter" if retry.jitter_ms else ""
    return f"{attempts}; {backoff}{jitter}{codes}"


def _attempts_section(details: ShowForm) -> Iterator[Part]:
    """Yield the table of attempts, and then each attempt's evidence and output."""
    if details.attempts:
        yield ""
        yield _attempts_table(details.attempts)
    output_label = "Result" if details.endpoint else "Last output"
    for attempt in details.attempts:
        has_exited = bool(details.process_exited) and attempt is details.attempts[-1]
        which = f" of attempt {attempt.n}" if len(details.attempts) > 1 else ""
        if lines := list(_report_lines(attempt.reports, has_exited=has_exited)):
            yield from ("", f"Evidence{which}:", *lines)
        yield from _quoted_block(f"{output_label}{which}", attempt.tail)
    for check in cause_checks(details.attempts):
        yield from ("", cell(check.instruction), ShellCommand(f"  {check.command}"))


def _attempts_table(attempts: Sequence[AttemptInFull]) -> Table:
    headings = ("N", "STATE", "WORKER", "HOST", "STARTED", "TOOK", "EXIT", "WHY")
    cells = [
        (
            each.n,
            _attempt_state(each),
            each.worker,
            each.host,
            each.started_at,
            attempt_duration(each),
            f"HTTP {each.http_status}" if each.http_status else each.exit_code,
            each.reason and describe_reason(each.reason),
        )
        for each in attempts
    ]
    return Table(headings, cells, droppable=("HOST",))


def _attempt_state(attempt: AttemptInFull) -> str:
    """Return the attempt's styled state, followed by `unresolved` and `released` where they apply."""
    labels: list[str] = [attempt.state]
    if attempt.unresolved:
        labels.append("unresolved")
    if attempt.released:
        labels.append("released")
    style = type(state(attempt.state, stuck=attempt.unresolved))  # a style is a subclass of `str`, which `join` drops
    return style(", ".join(labels))


def _report_lines(reports: Sequence[Fact], *, has_exited: bool) -> Iterator[str]:
    """Yield a line for each report. A known exit or an attestation supersedes the earlier reports of a loss."""
    attested = max((index for index, each in enumerate(reports) if each.code == "attested"), default=0)
    for index, report in enumerate(reports):
        if report.code != "lost" or (index >= attested and not has_exited):
            text = ": ".join(filter(None, (report.text, report.message)))
            # Backticks would present a job's text as a suggested command.
            yield f"- {report.at} {' '.join(text.split())}".replace("`", "'")


def _quoted_block(title: str, text: str) -> list[Part]:
    """Indent untrusted lines under a title; return nothing for an empty text."""
    lines = [Verbatim(f"  {cell(line)}") for line in text.rstrip("\n").split("\n")]
    return ["", f"{title}:", *lines] if text else []
