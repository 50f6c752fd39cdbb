"""Output for runs, attempts and audit events.

`recovery_config` is the path to print in attest commands, or None for a placeholder.
"""

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from msgspec import UNSET

from fencepost.cli import outstanding_text
from fencepost.cli.output import Bad, Page, Part, RelativeTime, ShellCommand, Table, Verbatim, state
from fencepost.client.formatting import cell, format_duration, plural
from fencepost.client.lost_hosts import (
    attested_rows,
    cause_checks,
    format_row,
    group_by_pod_worker,
    has_exited,
    has_proof_of_stop,
    is_proved_stopped,
    pod_to_check,
    recovery_advice,
    runs_elsewhere,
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
from fencepost.models.cluster import StatusForm
from fencepost.models.common import MAX_ATTESTED
from fencepost.models.definitions import RetryBody
from fencepost.models.jobs import JobForm
from fencepost.models.reason_codes import DEFINITIONS, EDITED_SINCE
from fencepost.models.reason_text import describe_reasons
from fencepost.models.recovery_advice import RecoveryAdvice, pod_checks
from fencepost.models.resolutions import DONE, RESOLVABLE
from fencepost.models.restored import attest_restored_command
from fencepost.models.runs import AttemptForm, AttemptInFull, EventForm, RangeForm, ShowForm, UnknownForm
from fencepost.models.wording import abbreviate
from fencepost.worker.protocol.worker_pod import WorkerPod

MAX_COMMANDS: Final = 20
RUN_HEADINGS: Final = ("SCHEDULE", "PLANNED FOR", "STATE", "TOOK", "RUN", "WHY")
_INCARNATION_LOST: Final = frozenset({"worker_out_of_contact", "incarnation_replaced"})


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


def unknown(rows: Sequence[UnknownForm], recovery_config: str | None = None, status: StatusForm | None = None) -> Page:
    """Format a table of unconfirmed attempts, recovery advice and up to `MAX_COMMANDS` commands that attest them."""
    rows = sorted(rows, key=lambda row: row.released)  # those that block other work come first
    cells = [
        (
            *(printed_name(row), row.run_id, row.attempt),
            f"{row.state}, released" if row.released else state(row.state, stuck=True),
            *(row.since and RelativeTime(row.since), row.worker, row.incarnation, row.row_revision),
            *(row.host, _why_unknown(row)),
        )
        for row in rows
    ]
    headings = ("SCHEDULE", "RUN", "N", "STATE", "SINCE", "WORKER", "INCARNATION", "REVISION", "HOST", "WHY")
    page: list[Part] = [Table(headings, cells, droppable=("REVISION", "INCARNATION"), empty="No unconfirmed attempts.")]
    if not rows:
        return page
    listed = rows
    if queued := list(preview_queues(rows)):
        page += ["", *queued]
    if restored := [row for row in rows if row.restored]:
        page += _restored_advice(restored, recovery_config)
    rows = [row for row in rows if not row.restored]
    if unlaunched := [row for row in rows if row.never_launched]:
        steps = "Attest:" if all(row.will_retry for row in unlaunched) else "Attest, then rerun:"
        page += ["", f"{plural(len(unlaunched), 'run')} never launched, and had no effect. {steps}"]
        page += _first_commands(_proved_commands(unlaunched, listed, recovery_config))
    rows = [row for row in rows if not row.never_launched]
    if proved := list(filter(is_proved_stopped, rows)):
        steps = "Attest:" if all(row.will_retry for row in proved) else "Check the effects, then attest:"
        page += ["", f"{plural(len(proved), 'attempt')} proved stopped, with no result. {steps}"]
        page += _first_commands(_proved_commands(proved, listed, recovery_config))
        page += _cause_checks(proved)
    if not (rows := [row for row in rows if not is_proved_stopped(row)]):
        return page
    page += ["", *_advice_by_engine(rows)]
    pods = group_by_pod_worker(rows)
    for group in pods[:MAX_COMMANDS]:
        page += _pod_checks(group[0].worker_pod or None, group[0].host)
        page += ["Then attest:", *_first_commands(_attest_commands(group, recovery_config, status))]
    page += _count_omitted(len(pods), "more pod")
    if pods:
        page.append("")
    if not (rows := [row for row in rows if not pod_to_check(row)]):
        return [*page, "See `fencepost show RUN` for an attempt's start and the evidence."]
    page.append("See `fencepost show RUN` for the evidence. After verifying that the work has stopped, attest it:")
    return [*page, *_first_commands(_attest_commands(rows, recovery_config, status))]


def _restored_advice(rows: Sequence[UnknownForm], recovery_config: str | None) -> list[Part]:
    return [
        "",
        *_advice_by_engine(rows),
        f"{plural(len(rows), 'restored run')} may never have run, or may be running on any host. Preview one attestation:",
        ShellCommand(f"  {attest_restored_command(recovery_config)}"),
    ]


def _first_commands(commands: Iterable[ShellCommand]) -> list[Part]:
    found = list(commands)
    return [*found[:MAX_COMMANDS], *_count_omitted(len(found), "more command")]


def _count_omitted(total: int, noun: str) -> list[str]:
    if total <= MAX_COMMANDS:
        return []
    return [f"{plural(total - MAX_COMMANDS, noun)} omitted. Attest these and list again, or see `fencepost show RUN`."]


def _why_unknown(row: UnknownForm) -> str:
    """Return the last column. The task and pod share it, because scripts read the others by position."""
    subjects = [f"task {row.task}"] if row.task else []
    if row.worker_pod:
        subjects.append(f"pod {row.worker_pod.label}")
    return f"{' in '.join(subjects)}: {row.why}" if subjects else row.why


def _advice_by_engine(rows: Sequence[UnknownForm]) -> Iterator[str]:
    """Yield a paragraph for each engine. If there are several, each begins with the work that it applies to."""
    groups: dict[RecoveryAdvice, list[UnknownForm]] = {}
    for row in rows:
        groups.setdefault(recovery_advice(row), []).append(row)
    for advice, group in groups.items():
        names = abbreviate(sorted({printed_name(row) for row in group}))
        sentences = [f"{cell(names)}: {advice.fate}" if len(groups) > 1 else advice.fate]
        silent = [row for row in group if row.reason == "worker_out_of_contact" and not row.restored]
        if silent and advice.restart_resolves:
            sentences.append("First restart any worker that is down: its report usually resolves its attempts.")
            if any("/" in (row.worker or "") for row in silent):
                sentences.append("One process on the same data_dir reports for all instances (NAME/ID) that are down.")
        yield " ".join([*sentences, f"Before you attest, {advice.verification}"])


def _pod_checks(pod: WorkerPod | None, host: str | None) -> Iterator[Part]:
    """Yield a paragraph with the commands that show whether a worker's container has exited."""
    if pod is None:
        return
    yield from ("", f"Check pod {pod.label}.")
    for check in pod_checks(pod, host):
        yield from (cell(check.instruction), ShellCommand(f"  {check.command}"))


def _cause_checks(attempts: Sequence[UnknownForm | AttemptInFull]) -> Iterator[Part]:
    for check in cause_checks(attempts)[:MAX_COMMANDS]:
        yield from ("", cell(check.instruction), ShellCommand(f"  {check.command}"))


def _proved_commands(
    rows: Sequence[UnknownForm], listed: Sequence[UnknownForm], recovery_config: str | None
) -> Iterator[ShellCommand]:
    """Yield one command per host or pod's worker. It lists its attempts, so that it covers none without a proof.

    Args:
        listed: all unconfirmed attempts. An incarnation can only be attested with all of its own.
    """
    totals = Counter(map(_group_selector, listed))
    groups: dict[str | None, list[UnknownForm]] = {}
    for row in rows:
        groups.setdefault(_group_selector(row) if row.host else None, []).append(row)
    for selector, group in groups.items():
        is_partial = bool(group[0].worker_pod) and totals[selector] > min(len(group), MAX_ATTESTED)
        if selector is None or len(group) == 1 or is_partial:
            yield from (attest_command(row.run_id, row.attempt, row.row_revision, recovery_config) for row in group)
            continue
        options = [f"--row {cell(format_row(row))}" for row in attested_rows(group)]
        for first in range(0, len(options), MAX_ATTESTED):
            yield _attest_command_hint(" ".join([selector, *options[first : first + MAX_ATTESTED]]), recovery_config)


def _attest_commands(
    rows: Sequence[UnknownForm], recovery_config: str | None, status: StatusForm | None
) -> Iterator[ShellCommand]:
    """Yield one command per lost host or incarnation, and then one for each remaining attempt.

    Those forms retire incarnations, so they are not suggested for a worker that is still in contact.
    """
    groups: dict[str | None, list[UnknownForm]] = {}
    for row in rows:
        groups.setdefault(_group_selector(row), []).append(row)
    singles = groups.pop(None, [])
    for selector, group in groups.items():
        is_lost = any(row.reason in _INCARNATION_LOST or row.kind == "pod" for row in group)
        if selector and len(group) > 1 and (is_lost or all(has_exited(row, status) for row in group)):
            yield _attest_command_hint(selector, recovery_config)
        else:
            singles += group
    singles.sort(key=lambda row: row.released)
    yield from (attest_command(row.run_id, row.attempt, row.row_revision, recovery_config) for row in singles)


def _group_selector(row: UnknownForm) -> str | None:
    """Return the options of `attest` for the widest group that includes the attempt, if any."""
    # A worker's pod usually dies on a healthy node, where other workers may only be cut off.
    if row.host is not None and not row.restored and not row.worker_pod:
        return f"--host {cell(row.host)}"
    return None if runs_elsewhere(row) else f"--worker {cell(row.worker)} --incarnation {cell(row.incarnation)}"


def attest_command(run_id: str, n: int, row_revision: int, recovery_config: str | None = None) -> ShellCommand:
    """Return the command that attests attempt `n` at this revision, with placeholders for the attester's input."""
    return _attest_command_hint(f"{cell(run_id)} {n} --row-revision {row_revision}", recovery_config)


def _attest_command_hint(selector: str, recovery_config: str | None) -> ShellCommand:
    """Return a `fencepost attest` command line for `selector`, with placeholders for the attester's input."""
    config = recovery_config or "DIR/recovery.toml"
    return ShellCommand(
        f"  fencepost attest {selector} --config {config} --attester NAME --statement TEXT --evidence TEXT"
    )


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
    page: list[Part] = [Table((), list(_properties(details, job)))]
    if details.waits_for:
        page += ["", f"Waiting for: {details.waits_for}"]
    page += _duplicate_warnings(details)
    if details.unknown_because:
        first, *more = details.uncertainty or [details.unknown_because]
        page += ["", Bad(f"Unknown because: {first}") if details.state == "Unknown" else f"Unconfirmed: {first}", *more]
    if details.attempts:
        page += ["", _attempts_table(details.attempts)]
    for attempt in details.attempts:
        if not is_attestable(attempt):  # otherwise the explanation above quotes it
            page += _quoted_block(f"Evidence for attempt {attempt.n}", _evidence_text(attempt))
        page += _quoted_block(f"{'Result' if details.endpoint else 'Last output'} of attempt {attempt.n}", attempt.tail)
    page += _cause_checks(details.attempts)
    if details.outstanding:
        page += ["", Bad(f"It is required, and outstanding. {details.outstanding.full_note}".rstrip())]
        page += outstanding_text.commands(details.outstanding)
    if queued := list(preview_queues([details])):
        page += ["", *queued]
    for attempt in filter(is_attestable, details.attempts):
        if attempt.reason != "restored" and not has_proof_of_stop(attempt):
            page += _pod_checks(attempt.worker_pod or None, attempt.host)
        page += ["", f"After verifying that attempt {attempt.n} has stopped:"]
        page += [attest_command(details.run_id, attempt.n, attempt.row_revision, recovery_config)]
    return [*page, "", f"History: `fencepost events --run {cell(details.run_id)}`"]


def _evidence_text(attempt: AttemptInFull) -> str:
    """Return one line for each report. A voter of the first release has only the text of `evidence`."""
    lines = (f"{each.at} {each.text}{f': {each.message}' if each.message else ''}" for each in attempt.reports)
    return "\n".join(" ".join(line.split()) for line in lines) or attempt.evidence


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
    # The explanation of an uncertain attempt gives its permit, and only an attestation needs the incarnation.
    hidden = ("EPOCH", "PERMIT") if any(map(is_attestable, attempts)) else ("EPOCH", "PERMIT", "INCARNATION")
    return Table(headings, cells, droppable=("INCARNATION", "HOST"), hidden=hidden)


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
