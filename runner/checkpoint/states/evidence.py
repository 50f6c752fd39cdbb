"""The reports recorded on an attempt, and whether the last one says that the job is alive.

`Attempt.evidence` has one report per line, oldest first: `[at_ms, code, message, fields]` as JSON, or a timestamp and a
sentence if it was recorded under cluster version 1.
"""

import re
from collections.abc import Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import asdict, replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint import legacy_text
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt_commands import CANNOT_TELL, REPORTS, Attest, Command, Facts, Lose
from fencepost.runner.checkpoint.states.former_holders import former_holders
from fencepost.runner.checkpoint.states.stop_result import cancelled_reason, result_from_evidence
from fencepost.runner.ids import format_timestamp
from fencepost.worker.protocol import (
    INTERRUPTED,
    Accept,
    CannotTell,
    ConfirmStopped,
    Finish,
    Forfeit,
    HandOver,
    Interruption,
    Quiet,
    Report,
)

ALIVE: Final = "alive"
GONE: Final = "gone"
SUCCEEDED: Final = "succeeded"
MAX_EVIDENCE_CHARS: Final = 8192

_CODES: Final = {Forfeit: "forfeited", HandOver: "handed_over", Quiet: "quiet"}
_RAISED: Final = re.compile(
    r"(was asked to stop, and )?raised ([\w<>]+\.)*(?P<name>[A-Za-z_]\w{0,63})([:;]|$)", re.ASCII
)
"""How the workers of every release begin their report of an exception."""
_encoder = msgspec.json.Encoder(order="sorted")
_decoder = msgspec.json.Decoder(tuple[int, str, str | None, dict[str, Any]])


def with_evidence(attempt: Attempt, report: Command, facts: Facts, now_ms: int) -> Attempt:
    """Return the attempt with a report added to its evidence, unless a duplicate; the oldest are dropped to fit.

    A report that `is_trusted` also updates `reported_status`.
    """
    fact = attestation_fact(report) if isinstance(report, Attest) else report_fact(report)
    if isinstance(report, Report):
        same_ledger = (facts.worker, report.ledger) == (attempt.worker, attempt.ledger)
        if not same_ledger or report.incarnation != attempt.incarnation:
            # The ledger's id is never shown, because it authenticates reports.
            fact = replace(fact, worker=facts.worker, incarnation=report.incarnation, same_ledger=same_ledger)
        if attempt.generation < facts.generation and Feature.RESTORED_EVIDENCE.is_in(facts.version):
            alive, other = isinstance(report, CannotTell) and report.alive, report.attempt != attempt.n
            fact = replace(fact, alive=alive or None, attempt=report.attempt if other else None)
        if is_trusted(attempt, report, facts) and not _is_alive_elsewhere(attempt, fact):
            attempt = with_reported_liveness(attempt, report)
    if Feature.STORED_FACTS.is_in(facts.version):
        fields = msgspec.to_builtins(fact)
        message = fields.pop("message", "")[:MAX_EVIDENCE_CHARS] or None
        line = _encoder.encode((now_ms, fields.pop("code"), message, fields)).decode()
        return replace(attempt, evidence=_append_line(attempt.evidence, line, ","))
    line = f"{format_timestamp(now_ms)} {legacy_text.report_line(fact, is_delivery=attempt.is_delivery)}"
    return replace(attempt, evidence=_append_line(attempt.evidence, line, " ")[:MAX_EVIDENCE_CHARS])


def is_trusted(attempt: Attempt, report: Command, facts: Facts) -> bool:
    """Return whether a report counts as the status of the attempt's work, also where it changes no state.

    One from the attempt's own ledger does. A former holder's does too, unless it only says that it lost sight of the work.
    Any worker may have run an attempt that a restore lost.
    """
    if not isinstance(report, Report):
        return False
    if not attempt.worker or report.attempt != attempt.n:
        return Feature.RESTORED_EVIDENCE.is_in(facts.version)
    if (facts.worker, report.ledger) == (attempt.worker, attempt.ledger):
        return True
    is_notable = not isinstance(report, CannotTell) or report.alive
    return is_notable and (facts.worker, report.ledger) in former_holders(attempt)


def _is_alive_elsewhere(attempt: Attempt, report: Fact) -> bool:
    """Return whether a job other than the one in `report` was last reported as alive.

    A restored attempt collects the reports on all attempts that the backup lacks, by worker and attempt number.
    """
    if attempt.reported_status != ALIVE:
        return False
    latest = {(each.worker, each.attempt): each.alive for each in reports_of(attempt) if each.code != "accepted"}
    return any(alive for source, alive in latest.items() if source != (report.worker, report.attempt))


def _append_line(evidence: str, line: str, time_separator: str) -> str:
    """Add a line unless another differs from it only in its time. The new line is always kept whole.

    The oldest lines are dropped to fit `MAX_EVIDENCE_CHARS`.
    """
    if not evidence:
        return line
    if line.partition(time_separator)[2] in {kept.partition(time_separator)[2] for kept in evidence.split("\n")}:
        return evidence
    evidence = f"{evidence}\n{line}"
    while len(evidence) > MAX_EVIDENCE_CHARS and "\n" in evidence:
        evidence = evidence.split("\n", 1)[1]
    return evidence


def report_fact(report: Command) -> Fact:
    """Return the code and fields of a worker's report or of a missed deadline."""
    assert isinstance(report, REPORTS), report
    message = report.evidence or None
    match report:
        case Finish():
            code = "succeeded" if report.succeeded else "failed"
            fact = Fact(code, exit_code=report.exit_code, http_status=report.http_status, message=message)
        case Accept():
            fact = Fact("accepted", execution_id=report.execution_id, message=message)
        case ConfirmStopped():
            reason = cancelled_reason(report.result)
            fact = Fact("stopped", reason, consumed=report.consumed, exit_code=report.exit_code, message=message)
        case Quiet(interrupted=Interruption()):
            fact = Fact(_CODES[Quiet], INTERRUPTED, message=message)
        case Lose(last_poll=last) if last is not None:
            fact = Fact("lost", report.why, polled=last.poll is not None, **asdict(last))
        case Lose():
            fact = Fact("lost", report.why, message=message)
        case CannotTell():
            fact = Fact("lost", CANNOT_TELL, message=message)
        case _:
            fact = Fact(_CODES[type(report)], message=message)
    is_in_flight = isinstance(report, ConfirmStopped | Quiet) and report.in_flight is True
    return replace(fact, in_flight=True) if is_in_flight else fact


def attestation_fact(attest: Attest, incarnation: str | None = None) -> Fact:
    """Return an attestation's fields; `incarnation` is set if it covers all attempts of one."""
    fact = Fact("attested", attester=attest.attester, statement=attest.statement, evidence=attest.evidence)
    return replace(fact, despite=attest.despite, incarnation=incarnation)


def reports_of(attempt: Attempt) -> list[Fact]:
    """Return the recorded reports, oldest first."""
    return [decode_report(line) for line in attempt.evidence.split("\n") if line]


def reason_if_cancelled(attempt: Attempt) -> str | None:
    """Return a Cancelled attempt's reason; None for any other. Before cluster version 3, only its evidence has it."""
    if attempt.state is not AttemptState.CANCELLED:
        return None
    if attempt.reason is not None:
        return attempt.reason
    stop = next(
        (each for each in reports_of(attempt) if each.code == "stopped" and each.same_ledger is not False), None
    )
    return None if stop is None else cancelled_reason(result_from_evidence(stop.message or "", stop.exit_code))


def is_structured(line: str) -> bool:
    """Return whether a line of evidence is JSON, rather than a sentence of cluster version 1."""
    return line.startswith("[")


def decode_report(line: str) -> Fact:
    """Parse one line of an attempt's evidence, in either the structured or the version 1 text format."""
    if not is_structured(line):
        return legacy_text.parse_report(line)
    at_ms, code, message, fields = _decoder.decode(line)
    return Fact(code, at=format_timestamp(at_ms), message=message, **fields)


def liveness_detail(
    version: int, owner_evidence: str | None, attempts: Sequence[Attempt], *, of_incarnation: bool = False
) -> dict[str, object]:
    """Return the fields of a `still_alive` refusal: the owner's evidence and each attempt's last "alive" report."""
    if not Feature.STORED_FACTS.is_in(version):
        return {"heard": legacy_text.still_alive_text(owner_evidence, attempts, of_incarnation=of_incarnation)}
    alive = []
    for attempt in attempts:
        signs = [
            each for each in reports_of(attempt) if each.reason == CANNOT_TELL and attempt.reported_status == ALIVE
        ]
        alive += [replace(each, run_id=attempt.run_id, attempt=attempt.n) for each in signs[-1:]]
    return {"heard": owner_evidence, "reports": msgspec.to_builtins(alive, order="sorted")}


def with_reported_liveness(attempt: Attempt, report: Command) -> Attempt:
    """Return the attempt with `reported_status` set to alive, gone or succeeded; unchanged if the report implies none."""
    match report:
        case CannotTell(alive=alive):
            return replace(attempt, reported_status=ALIVE if alive else GONE)
        case Quiet():
            return replace(attempt, reported_status=GONE)
        case Finish(succeeded=succeeded):
            return replace(attempt, reported_status=SUCCEEDED if succeeded else GONE)
        case ConfirmStopped(result="succeeded"):
            return replace(attempt, reported_status=SUCCEEDED)
        case _:
            return attempt


def exception_class(attempt: Attempt) -> str | None:
    """Return the name of the class that a failed task raised, if it is a plain identifier.

    Unlike the exception's message, every role and every chat may see it. The module is left out, because chat services
    turn dotted names into links.
    """
    if attempt.kind != "task" or attempt.state is not AttemptState.FAILED:
        return None
    messages = (each.message or "" for each in reports_of(attempt) if each.code == "failed")
    found = _RAISED.match(next(messages, ""))
    return found["name"] if found else None
