"""The reports recorded on an attempt, and what they say about whether its job is still running.

Nothing here changes an attempt's state. Operators read the evidence before they attest (state on record) that a job has
stopped. `Attempt.reported_status` sums it up: while that is `alive`, an attestation or a rerun needs an override.

`Attempt.evidence` has one report per line, oldest first: `[at_ms, code, message, fields]` as JSON, or a timestamp and a
sentence if it was recorded under cluster version 1. Voters of different releases must store the same text, so each
change to it depends on a `Feature` of the cluster version.

Terms:
    ledger: a worker's durable record of its attempts. An incarnation is one lifetime of the worker's process.
    former holder: a worker and ledger whose pod or remote job was adopted by another. It may still observe the work.
    restored attempt: one from before a restore from backup, and so of an earlier generation. It also collects the
        reports on the run's later attempts, which the backup lacks.
"""

import re
from collections.abc import Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import asdict, replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.legacy import legacy_text
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt_commands import (
    CANNOT_TELL,
    PROCESS_EXITED,
    REPORTS,
    Attest,
    Command,
    ConfirmExit,
    Facts,
    Lose,
)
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

# The values of `Attempt.reported_status`.
ALIVE: Final = "alive"
GONE: Final = "gone"
SUCCEEDED: Final = "succeeded"

MAX_EVIDENCE_CHARS: Final = 8192

_CODES: Final = {Forfeit: "forfeited", HandOver: "handed_over", Quiet: "quiet"}
_RAISED: Final = re.compile(
    r"(?P<stop>was asked to stop, and )?raised ([\w<>]+\.)*(?P<name>[A-Za-z_]\w{0,63})([:;]|$)", re.ASCII
)
"""How the workers of every release begin their report of an exception."""
_encoder = msgspec.json.Encoder(order="sorted")
_decoder = msgspec.json.Decoder(tuple[int, str, str | None, dict[str, Any]])


def with_evidence(attempt: Attempt, report: Command, facts: Facts, now_ms: int) -> Attempt:
    """Return the attempt with a report, missed deadline or attestation added to its evidence.

    Any report is recorded, but only a trusted one updates `reported_status`.
    """
    fact = attestation_fact(report) if isinstance(report, Attest) else report_fact(report)
    if isinstance(report, Report):
        fact = _with_source(fact, attempt, report, facts)
        if is_trusted(attempt, report, facts) and not _is_alive_elsewhere(attempt, fact):
            attempt = with_reported_liveness(attempt, report)
    if Feature.STORED_FACTS.is_in(facts.version):
        evidence = attempt.evidence
        line = _encode_report(fact, now_ms)
        if fact.alive and Feature.RESTORED_LIVENESS.is_in(facts.version):
            evidence = _without_earlier_copy(evidence, line)
        evidence = _append_line(evidence, line, time_separator=",")
    else:
        sentence = legacy_text.report_line(fact, is_delivery=attempt.is_delivery)
        evidence = _append_line(attempt.evidence, f"{format_timestamp(now_ms)} {sentence}", time_separator=" ")
        evidence = evidence[:MAX_EVIDENCE_CHARS]  # a single sentence can exceed the limit
    return replace(attempt, evidence=evidence)


def _with_source(fact: Fact, attempt: Attempt, report: Report, facts: Facts) -> Fact:
    """Add who sent a report and about which attempt, where a reader would otherwise take it for the attempt's own."""
    same_ledger = facts.worker == attempt.worker and report.ledger == attempt.ledger
    if not same_ledger or report.incarnation != attempt.incarnation:
        # The ledger's ID is never shown, because it authenticates reports.
        fact = replace(fact, worker=facts.worker, incarnation=report.incarnation, same_ledger=same_ledger)
    is_restored = attempt.generation < facts.generation
    if is_restored and Feature.RESTORED_EVIDENCE.is_in(facts.version):
        # `_is_alive_elsewhere` needs these to follow each of the jobs that report here.
        if isinstance(report, CannotTell) and report.alive:
            fact = replace(fact, alive=True)
        if report.attempt != attempt.n:
            fact = replace(fact, attempt=report.attempt)
    return fact


def _encode_report(fact: Fact, now_ms: int) -> str:
    """Return a line of evidence as JSON, which escapes newlines, so that a message cannot forge another line."""
    fields = msgspec.to_builtins(fact)
    code = fields.pop("code")
    # Cut the message rather than the line, which must remain valid JSON.
    message = fields.pop("message", "")[:MAX_EVIDENCE_CHARS]
    return _encoder.encode((now_ms, code, message or None, fields)).decode()


def is_trusted(attempt: Attempt, report: Command, facts: Facts) -> bool:
    """Return whether a report counts as the status of the attempt's work, even where it changes no state.

    A ledger that never observed the work must not be able to replace `alive` by `gone`.

    A trusted report can set `reported_status`, and `attempt.keep_report` stores its result. A new `alive` or success
    makes a rerun need an override, and withdraws a queued rerun that lacks it. Trust finishes no attempt.

    A restore loses the record of who ran an attempt, so any authenticated worker is trusted about a lost one. Ignoring
    its report could hide running or completed work. Only its success is stored as a result, and its `gone` must pass
    `_is_alive_elsewhere`.
    """
    if not isinstance(report, Report):
        return False
    # Only a restore creates an attempt without a worker, or leaves one to collect reports under other numbers.
    is_about_lost_attempt = not attempt.worker or report.attempt != attempt.n
    if is_about_lost_attempt:
        return Feature.RESTORED_EVIDENCE.is_in(facts.version)  # any worker may have run it
    sender = (facts.worker, report.ledger)
    if sender == (attempt.worker, attempt.ledger):
        return True
    if isinstance(report, CannotTell) and not report.alive:
        return False  # a former holder may lose sight of work that its adopter still observes
    return sender in former_holders(attempt)


def _is_alive_elsewhere(attempt: Attempt, report: Fact) -> bool:
    """Return whether a job other than the one in `report` was last reported as alive.

    Several jobs can report on one restored attempt. The end of one must not clear `alive` while another is running.

    This sees only the lines that `_with_source` marked `alive`, which it does only after a restore. An `alive` from
    before the backup has no mark, so another job's report can clear it, as it can one dropped for lack of space.
    """
    if attempt.reported_status != ALIVE:
        return False
    alive_by_job: dict[tuple[str | None, int | None], bool | None] = {}
    for earlier in reports_of(attempt):  # oldest first, so each job's latest report remains
        if earlier.code != "accepted":  # that says only that the job once started
            alive_by_job[earlier.worker, earlier.attempt] = earlier.alive
    alive_by_job.pop((report.worker, report.attempt), None)
    return any(alive_by_job.values())


def _without_earlier_copy(evidence: str, line: str) -> str:
    """Remove a copy of a JSON line, unless it is the last line, so that `_append_line` records the line as the latest.

    A pod can be reported alive, out of sight and alive again. `_is_alive_elsewhere` must not stop at the second report.
    """
    *earlier_lines, last_line = evidence.split("\n")
    content = line.partition(",")[2]
    other_lines = [each for each in earlier_lines if each.partition(",")[2] != content]
    return "\n".join([*other_lines, last_line])


def _append_line(evidence: str, line: str, *, time_separator: str) -> str:
    """Add a line, and drop the oldest ones to fit `MAX_EVIDENCE_CHARS`. The new line is always kept whole.

    Dropping a line clears neither `reported_status` nor `Attempt.result`, so both still guard against a rerun.

    Args:
        time_separator: the character that follows the time at the start of a line.
    """
    if not evidence:
        return line
    # A worker resends a report until it is answered. The copies differ only in their time, and would push out other
    # evidence.
    content = line.partition(time_separator)[2]
    for stored_line in evidence.split("\n"):
        if stored_line.partition(time_separator)[2] == content:
            return evidence
    evidence = f"{evidence}\n{line}"
    while len(evidence) > MAX_EVIDENCE_CHARS and "\n" in evidence:
        _oldest, evidence = evidence.split("\n", 1)
    return evidence


def report_fact(report: Command) -> Fact:
    """Return the code and fields of a worker's report or of a missed deadline (`Lose`), as they are stored.

    The attempt's evidence and the audit log both use it. It does not judge whether the sender is trusted.
    """
    if isinstance(report, ConfirmExit):
        return Fact(_CODES[Quiet], PROCESS_EXITED)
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
        case Lose(last_poll=last_poll) if last_poll is not None:
            # Polls are not replicated, so this is the only lasting record of what the silent worker last sent.
            fact = Fact("lost", report.why, polled=last_poll.poll is not None, **asdict(last_poll))
        case Lose():
            fact = Fact("lost", report.why, message=message)
        case CannotTell():
            fact = Fact("lost", CANNOT_TELL, message=message)
        case _:
            fact = Fact(_CODES[type(report)], message=message)
    return _with_shared_fields(fact, report)


def _with_shared_fields(fact: Fact, report: Command) -> Fact:
    """Add the optional fields that several kinds of report have."""
    if isinstance(report, Finish | Quiet) and report.stop_cause:
        fact = replace(fact, stop_cause=report.stop_cause)
    if isinstance(report, CannotTell | Quiet) and report.never_launched is True:
        fact = replace(fact, never_launched=True)
    # A task that gave up while work that it had started continued reports a success. This tells it from a real one.
    is_in_flight = isinstance(report, ConfirmStopped | Quiet) and report.in_flight is True
    return replace(fact, in_flight=True) if is_in_flight else fact


def attestation_fact(attest: Attest, incarnation: str | None = None) -> Fact:
    """Return the record of who attested what, with any override; `incarnation` is set if it covers a whole one."""
    return Fact(
        "attested",
        attester=attest.attester,
        statement=attest.statement,
        evidence=attest.evidence,
        despite=attest.despite,
        incarnation=incarnation,
    )


def reports_of(attempt: Attempt) -> list[Fact]:
    """Return the recorded reports, oldest first.

    They include untrusted ones. The absence of a report proves nothing: the oldest may have been dropped, and one that
    passed a transition's guards is recorded only if it had a message.
    """
    return [decode_report(line) for line in attempt.evidence.split("\n") if line]


def reason_if_cancelled(attempt: Attempt) -> str | None:
    """Return a Cancelled attempt's reason, which tells whether its work may be complete; None for any other attempt."""
    if attempt.state is not AttemptState.CANCELLED:
        return None
    if attempt.reason is not None:
        return attempt.reason
    # Before cluster version 3, only the message of the report that confirmed the stop has it.
    for report in reports_of(attempt):
        is_from_other_ledger = report.same_ledger is False  # None means the attempt's own ledger and incarnation
        if report.code == "stopped" and not is_from_other_ledger:
            result = result_from_evidence(report.message or "", report.exit_code)
            return cancelled_reason(result)
    return None


def is_structured(line: str) -> bool:
    """Return whether a line of evidence is JSON, rather than a sentence of cluster version 1.

    A sentence begins with its timestamp, never with a bracket.
    """
    return line.startswith("[")


def decode_report(line: str) -> Fact:
    """Parse one line of an attempt's evidence, in either the structured or the version 1 text format.

    An upgrade does not rewrite stored lines, so one attempt can have both.
    """
    if not is_structured(line):
        return legacy_text.parse_report(line)
    at_ms, code, message, fields = _decoder.decode(line)
    return Fact(code, at=format_timestamp(at_ms), message=message, **fields)


def liveness_detail(
    version: int, owner_evidence: str | None, attempts: Sequence[Attempt], *, of_incarnation: bool = False
) -> dict[str, object]:
    """Return the fields of a `still_alive` refusal, which show an operator the evidence that an override would ignore.

    The caller has already decided to refuse, so a report that is missing here allows nothing.

    Args:
        owner_evidence: a sign of life in the workers' recent polls, as the leading voter saw them.
        of_incarnation: the request covered a group of attempts, so the version 1 text names each of them.
    """
    if not Feature.STORED_FACTS.is_in(version):
        return {"heard": legacy_text.still_alive_text(owner_evidence, attempts, of_incarnation=of_incarnation)}
    latest_reports = []
    for attempt in attempts:
        if attempt.reported_status != ALIVE:
            continue
        # Only `CannotTell` can say that a job is alive.
        reports = [report for report in reports_of(attempt) if report.reason == CANNOT_TELL]
        if reports:
            latest_reports.append(replace(reports[-1], run_id=attempt.run_id, attempt=attempt.n))
    return {"heard": owner_evidence, "reports": msgspec.to_builtins(latest_reports, order="sorted")}


def with_reported_liveness(attempt: Attempt, report: Command) -> Attempt:
    """Return the attempt with the `reported_status` that a trusted report implies, if any.

    `gone` is not a proof of a stop, and finishes nothing. It only means that this report does not block an attestation.
    Overwriting `succeeded` does not allow a rerun: `completion` also reads `Attempt.result` and the evidence.
    """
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

    Every role and every chat may see the name, unlike the exception's message. The module is left out, because chat
    services turn dotted names into links.
    """
    found = _match_exception(attempt)
    return found["name"] if found else None


def raised_after_stop(attempt: Attempt) -> bool:
    """Return whether a failed task's report names a stop request. Release 0.8.0 reports that in no other field."""
    found = _match_exception(attempt)
    return found is not None and found["stop"] is not None


def _match_exception(attempt: Attempt) -> re.Match[str] | None:
    if attempt.kind != "task" or attempt.state is not AttemptState.FAILED:
        return None
    for report in reports_of(attempt):
        if report.code == "failed":
            return _RAISED.match(report.message or "")
    return None
