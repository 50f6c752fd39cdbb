"""Renders stored facts as text for responses. Nothing here is replicated, so the wording can change freely."""

import re
from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.legacy import legacy_text
from fencepost.runner.checkpoint.records import Attempt, Event
from fencepost.runner.checkpoint.states.attempt_commands import PROCESS_EXITED
from fencepost.runner.checkpoint.states.evidence import decode_report, is_structured, reports_of
from fencepost.runner.checkpoint.tables.access.events import fact_of
from fencepost.runner.checkpoint.text_template import fill
from fencepost.runner.management.forms.param_text import describe_values
from fencepost.worker.protocol.leftover_work import LEFTOVER_WORK

LOSS_REASONS: Final = {
    "worker_out_of_contact": "its worker was out of contact",
    "cannot_tell": "its worker cannot determine the outcome",
    "not_held": "its worker has no record of it",
    "incarnation_replaced": "its worker crashed or was replaced",
    "stop_deadline": "its worker did not confirm the stop in time",
    "restored": "the cluster was restored from a backup, and later events are unknown",
}
MAY_OVERLAP: Final = (
    "any subprocesses and remote work that the job started may still be running, and may overlap a retry"
)
_RESOLVED_RANGE: Final = (
    "[: {namespace}/{name} {scheduled_for} to {until}, {count} in all][: {namespace}/{name}, period {period}]"
)
# Released clients parse the names and identifiers in `why`, so keep their positions.
_WHY: Final = {
    "acquired": "epoch {epoch}",
    "adopted": "from {name} by {worker}/{incarnation}",
    "after": "run {run_id} succeeded",
    "attested": "attested by {attester}[, with all of incarnation {incarnation}][, for host {host}]",
    "backup": "from {voter}, up to log entry {index}",
    "claimed": "{worker}/{incarnation}",
    "clock_accepted": "clock change accepted",
    "clock_rewound": "cluster time rewound to {until}",
    "contradicted": "a report contradicts the resolution: {reason}[, {namespace}/{name} {scheduled_for}]",
    "credential": "credential {name} ({role}[, pools {pools: }][, namespaces {namespaces: }])[, targets {targets: }][, rate limit {rate_limit}/s]",
    "endpoint": "endpoint {namespace}/{name}",
    "endpoint_state": "{namespace}/{name}",
    "failed": "[{reason}]",
    "forced": "forced: {reason}",
    "invite_voter": "{voter}[, at {address}]",
    "join_voter": "{voter}[, from {address}]",
    "lost": "{reason}",
    "notification": "{reason} [{namespace}/]{name}",
    "period_held": "its period is already held[ by run {run_id}]",
    "period_omitted": "an edit left its period without an occurrence",
    "permitted": "token {token}",
    "pools": "pools",
    "redelivered": "until {until}",
    "refuse_voter_join": "{voter}[, from {address}]",
    "refused": "{request}: {count} rejected by {voter}[, from {address}]",
    "replace_voter": "{voter}, new disk {disk_id}",
    "rerun": "[liveness check overridden: {despite}]",
    "rerun:restored": "[liveness check overridden: {despite}; ]forced: restored",
    "resolved:done": "done" + _RESOLVED_RANGE,
    "resolved:not_needed": "not needed" + _RESOLVED_RANGE,
    "resolved:undo": "resolution removed" + _RESOLVED_RANGE,
    "restored": "generation {generation}",
    "resumed": "monitored by {worker}/{incarnation}",
    "retry_now": "it would have waited until {until}",
    "retry_withdrawn:has_succeeded": "the work of a lost attempt reported success",
    "retry_withdrawn:not_idempotent": "the work is not idempotent, and an earlier attempt may have had an effect",
    "retry_withdrawn:still_alive": "a lost attempt was still running",
    "rollback": "rollback detected by {worker} ({reason})",
    "schedule": "{namespace}/{name}[: {keys:, }][, until {until}][, renamed from {renamed_from}]",
    "schedule:catch_up": "{namespace}/{name}, catching up",
    "schedule:hold": "{namespace}/{name}, suspending its runs[, until {until}]",
    "schedule:pause_expired": "{namespace}/{name}, pause expired",
    "skipped": "{reason} {namespace}/{name} {scheduled_for}[ to {until}][, {count} in all]",
    "superseded": "cancel_previous: [triggered with key {key}][run {run_id} succeeded][{scheduled_for} fell due]",
    "task_pool": "its task declares the pool {name}",
    "withdrawn:has_succeeded": "the work of an earlier attempt reported success",
    "withdrawn:not_idempotent": "the work is not idempotent, and may already have had an effect",
    "withdrawn:still_alive": "an earlier attempt was still running",
    "worker": "{worker}",
}
_EVIDENCE: Final = {
    "attested": "{statement} ({evidence})[; liveness check overridden: {despite}]",
    "blocked": "run {run_id} is unfinished",
    "credential:invitation": "only the invitation created by {invited_by}",
    "credential:invitation_used": "rejected host {host}: the invitation was already used",
    "credential:joined": "host {host}",
    "credential:older_token": "only the previous token",
    "endpoint_state:delivered": "delivery {run_id} succeeded",
    "endpoint_state:failed": "{count} consecutive attempts failed, most recently for {run_id}",
    "failed": "[exit code {exit_code}, ]ended {ended_at}[; {message}]",
    "http_failed": "HTTP {http_status}, ended {ended_at}[; {message}]",
    "lost": "[{message}]",
    "pools": "{limits:, }",
    "quiet:interrupted": "ended {ended_at}[; {message}]",
    "quiet:process_exited": MAY_OVERLAP,
    "rerun": "[timeout set to {timeout_ms} ms]",
    "stopped": "[exit code {exit_code}, ]ended {ended_at}[; {message}]",
    "stopped:not_consumed": "permit never consumed[; {message}]",
}
_REPORTS: Final = {
    "accepted": "the worker reported that the job started",
    "attested": "attested by {attester}: " + _EVIDENCE["attested"],
    "failed": "the worker reported a failure[ (exit code {exit_code})][ (HTTP {http_status})]",
    "forfeited": "the worker reported that the job never started",
    "handed_over": "the worker shut down and left the job running",
    "quiet": "the worker found no process of the job",
    "stopped": "the worker confirmed that the job stopped",
    "succeeded": "the worker reported success",
}
_PHASES: Final = {
    "reserved": "came too early to show whether the job started",
    "consumed": "listed the job as launching",
    "accepted": "listed the job as started",
    "ended": "listed the job as stopped",
}
"""What the worker's last poll shows, by the attempt's phase in it. A worker launches jobs between its polls."""
_LEDGER_CODES: Final = re.compile(r"(^|; before that: )(?:reserved_only|observer_lost|consumed_without_receipt)[:;] ")
"""A restarted worker begins its message with one of these. The words that follow say the same."""
_PUBLIC: Final = (
    *("code", "reason", "namespace", "name", "keys", "role", "pools", "namespaces", "run_id", "key", "scheduled_for"),
    *("until", "count", "voter", "disk_id", "epoch", "generation", "index", "token", "worker", "incarnation"),
    *("exit_code", "http_status", "ended_at", "request", "address", "attester", "renamed_from"),
)
"""The fields shown to a principal that may not read evidence."""


def describe_event(event: Event, *, with_evidence: bool = True) -> tuple[Fact | None, str | None, str | None]:
    """Return an event's fact, `why` and `evidence`. Text stored under cluster version 1 is returned unchanged.

    Without `with_evidence`, the evidence is None and the fact has only its public fields. It never has `changes`,
    for which `describe_changes` needs another permission.
    """
    fact, why, evidence = fact_of(event), event.why, event.evidence
    if fact is not None and event.fact is not None:
        fact = _with_plain_message(replace(fact, keys=fact.keys and describe_keys(fact.keys), changes=None))
        why = legacy_text.event_text(_WHY, fact) or why
        values = describe_values(fact.params) if fact.params else None
        evidence = "; ".join(filter(None, (evidence, legacy_text.event_text(_EVIDENCE, fact), values))) or None
    if with_evidence:
        return fact and _with_plain_message(fact), why, evidence
    return fact and Fact(**{name: getattr(fact, name) for name in _PUBLIC}), why, None


def describe_keys(changed: Iterable[str]) -> tuple[str, ...]:
    """Return `changed_keys` for display. Its label for the target is replicated, and omits later kinds."""
    return tuple("target" if key == "command, webhook, call or remote" else key for key in changed)


def describe_reports(attempt: Attempt) -> list[Fact]:
    """Return an attempt's reports, oldest first, each with its `text`."""
    return [describe_report(each) for each in reports_of(attempt)]


def describe_report(report: Fact) -> Fact:
    """Return a copy of a report with a readable `text` and its `message` prepared for display."""
    text = loss_reason(report.reason) if report.code == "lost" else fill(_REPORTS.get(report.code, "report"), report)
    if report.code == "accepted" and report.message:
        text = "the worker reported the job's status"
    if report.execution_id == LEFTOVER_WORK:
        text = "the worker reported leftover work"
    if (report.code, report.reason) == ("quiet", "interrupted"):
        text = "the worker reported that the job was interrupted and has stopped"
    if (report.code, report.reason) == ("quiet", PROCESS_EXITED):
        text = f"the worker confirmed that the attempt's process has exited; {MAY_OVERLAP}"
    if report.attempt is not None and report.run_id is None:
        text += f" in attempt {report.attempt}, which the backup lacks"
    if report.same_ledger is not None:
        text += f" (from {report.worker}, {'after a restart' if report.same_ledger else 'with another ledger'})"
    return replace(_with_plain_message(report), text=text)


def report_sentence(report: Fact) -> str:
    """Return a report's time, text and message on one line."""
    return " ".join(fill("{at} {text}[: {message}]", describe_report(report)).split())


def loss_reason(reason: str | None) -> str:
    """Explain why an outcome cannot be confirmed, as a clause."""
    return LOSS_REASONS.get(reason, reason.replace("_", " ")) if reason else "no report was received"


def evidence_lines(attempt: Attempt) -> str:
    """Return an attempt's reports, one timestamped line each, in the version 1 wording that released clients parse."""

    def convert(line: str) -> str:
        """Render a stored evidence line as a timestamp and version 1 text."""
        report = _with_poll_message(decode_report(line))
        if report.reason == PROCESS_EXITED:
            report = replace(report, message=f"only the attempt's own process has exited; {MAY_OVERLAP}")
        return f"{report.at} {legacy_text.report_line(report, is_delivery=attempt.is_delivery)}"

    return "\n".join(convert(line) if is_structured(line) else line for line in attempt.evidence.split("\n"))


def _with_plain_message(fact: Fact) -> Fact:
    """Return the fact with a message for an operator, without poll numbers, incarnations or a ledger's codes."""
    if fact.polled is None:
        if fact.message is None or fact.code not in {"lost", "quiet"}:
            return fact
        message = fact.message.removeprefix(legacy_text.UNKNOWN_PREFIX)
        return replace(fact, message=_LEDGER_CODES.sub(r"\1", message))
    if not fact.polled:
        return replace(fact, message=f"worker {fact.worker} has not been seen since this owner took over")
    progress = _PHASES.get(fact.phase or "", "did not list the job")
    return replace(fact, message=f"the last status update from {fact.worker} {progress}")


def _with_poll_message(fact: Fact) -> Fact:
    """Return the fact with the version 1 message on the worker's last poll, or unchanged if it has no poll data."""
    if fact.polled is None:
        return fact
    if not fact.polled:
        return replace(fact, message=f"worker {fact.worker} has not polled since this owner took over")
    listed = "does not list it" if fact.phase is None else f"lists it as {fact.phase}"
    return replace(fact, message=f"the last poll, number {fact.poll} of incarnation {fact.incarnation}, {listed}")
