"""Decides whether a command that runs past work needs a caution. All advice to rerun, backfill or redeliver uses this.

A caution is the default. It is omitted only if all of these hold:

1. Nothing else can have done the work. That includes idempotent work, because another run has another key.
2. The work is idempotent, or none of its own attempts can have had an effect. Failed does not show that.
3. It runs no occurrence under a definition whose work has been edited since.
4. The same holds for each dependant that its success would start.

This only words advice: it refuses nothing and changes no state. `advice.repeat_evidence` reads the evidence.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple, TypeAlias

from msgspec import Struct

from fencepost.models.wording import abbreviate, format_duration
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run, RunState
from fencepost.runner.checkpoint.states.attempt_commands import EXIT
from fencepost.runner.checkpoint.states.repeats import asked_by_undeclared_list, gave_up
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.ids import format_timestamp
from fencepost.worker.protocol import CUT_OFF, INTERRUPTED, PERMANENT

RivalKind: TypeAlias = Literal["manual", "scheduled", "overlapping"]

_OWN_FAILURES: Final = frozenset({EXIT, "raised", "remote", PERMANENT, None})
"""The reasons with which work reports its own failure. Any other, such as a timeout, means that it was cut off."""
_SIGNAL_EXIT: Final = 128
"""A shell exits with a higher code if a signal killed its command."""
_STANDS_IN: Final = "It is a manual run, so another run of its schedule may be for the same work; run only one of them."
_RIVALS: Final = {"manual": "A manual run", "scheduled": "A scheduled run", "overlapping": "An overlapping run"}


class Rival(NamedTuple):
    """Another run of the same schedule, which may have done the work or is still to run.

    Attributes:
        run: None if it is no longer on record.
    """

    kind: RivalKind
    run: Run | None


class Edits(NamedTuple):
    """The edits of what a job executes or receives, since it was due.

    Attributes:
        keys: of the schedule file, such as `command.argv`.
        is_incomplete: there may have been others.
    """

    keys: Sequence[str] = ()
    is_incomplete: bool = False


class Evidence(Struct, frozen=True, kw_only=True):
    """What is known about a run, or about occurrences that have none.

    Attributes:
        restored_ms: a restore since the work's period began, which may have lost any run.
        retimed_ms: a change of the schedule's times since then.
        rewinds_ms: those of these two times that are a clock rewind's, because it replaced the event's own.
        removed_ms: a removal of the schedule that lasted until the work was due.
        edits: of occurrences without a run, which would get the current definition.
        max_runs: the schedule's limit. It does not count skips, backfills or reruns, so a later run replaces them.
        is_pruned: retention may have deleted a manual run since the work was due.
        is_forced: it was backfilled although it may have run.
        effects: its own attempts that may have had an effect, oldest first.
        may_be_delivered: it is a webhook that its receiver may have accepted.
        dependants: by name, the evidence of each schedule that the work's success would start.
        has_more_dependants: the search for those stopped early.
        may_stand_in: it is a manual run, and another run of its schedule may be advised for the same work.
    """

    rival: Rival | None = None
    restored_ms: int | None = None
    retimed_ms: int | None = None
    rewinds_ms: Sequence[int] = ()
    removed_ms: int | None = None
    edits: Edits = Edits()
    max_runs: int | None = None
    is_pruned: bool = False
    is_forced: bool = False
    effects: Sequence[Attempt] = ()
    is_idempotent: bool = False
    may_be_delivered: bool = False
    dependants: Mapping[str, "Evidence"] = {}
    has_more_dependants: bool = False
    may_stand_in: bool = False


class Doubt(NamedTuple):
    """The decision.

    Attributes:
        caution: what to print before the command; None if the command is safe to paste.
        may_have_run: the work was cut off, or another run may have done it or that of a dependant.
    """

    caution: str | None
    may_have_run: bool


def decide(evidence: Evidence) -> Doubt:
    """Return a sentence for each thing to check, because a person who rules out one will run the command."""
    own = _decide_own_work(evidence)
    of_dependant = next(_dependant_cautions(evidence), None)
    cautions = (own.caution, of_dependant, _describe_edits(evidence))
    return Doubt(_join(*cautions), own.may_have_run or of_dependant is not None)


def _decide_own_work(evidence: Evidence) -> Doubt:
    attempts = _decide_attempts(evidence)
    if (other_runs := _describe_other_runs(evidence)) is not None:
        return Doubt(_join(other_runs, attempts.caution), may_have_run=True)
    if evidence.may_stand_in:
        return Doubt(attempts.caution or _STANDS_IN, attempts.may_have_run)
    return attempts


def _decide_attempts(evidence: Evidence) -> Doubt:
    if evidence.may_be_delivered:
        return Doubt("It may have been delivered; a redelivery has the same idempotency key.", may_have_run=True)
    cut_off = [attempt for attempt in evidence.effects if _was_cut_off(attempt) or _asked_in_doubt(attempt)]
    if evidence.effects and not evidence.is_idempotent:
        likeliest = _describe_attempt((cut_off or evidence.effects)[-1])
        return Doubt(_join(likeliest, _describe_count(evidence.effects)), may_have_run=bool(cut_off))
    return Doubt(None, may_have_run=bool(cut_off))


def _describe_count(effects: Sequence[Attempt]) -> str | None:
    """Change the caution with each attempt, or a person who has checked an earlier one would not check again."""
    if len(effects) == 1:
        return None
    return f"Each of {len(effects)} attempts may have had an effect, most recently attempt {effects[-1].n}."


def _describe_other_runs(evidence: Evidence) -> str | None:
    caution = next(_other_run_cautions(evidence), None)
    # The effects so far cannot rule this one out, because the run that takes its place may be still to come.
    if evidence.max_runs is not None:
        limit = f"The schedule has max_runs = {evidence.max_runs}; another run may take the place of this work."
        return _join(caution, limit)
    return caution


def _other_run_cautions(evidence: Evidence) -> Iterator[str]:
    """Yield each way in which another run may have done the work, the most specific first."""
    if evidence.rival is not None:
        yield _describe_rival(evidence.rival)
    if evidence.is_forced:
        yield "It was backfilled with an override; it may have run before that."
    if evidence.restored_ms is not None:
        restore = f"The cluster was restored {_describe_time(evidence, evidence.restored_ms)}"
        yield f"{restore}; this work may have run or been resolved after the backup."
    if evidence.retimed_ms is not None:
        change = f"The schedule's times changed {_describe_time(evidence, evidence.retimed_ms)}"
        yield f"{change}; a run at another time may have done this work."
    if evidence.removed_ms is not None:
        removal = f"The schedule was removed at {_format_time(evidence.removed_ms)}"
        yield f"{removal}; another schedule may have done this work before it was applied again."
    if evidence.is_pruned:
        yield "The schedule's history of that time has been pruned; a manual run may have done this work."


def _describe_rival(rival: Rival) -> str:
    subject = _RIVALS[rival.kind]
    if rival.run is None:
        return f"{subject} may have done this work."
    return f"{subject} {_describe_result(rival.run)}; it may {'have done' if rival.run.state in TERMINAL else 'do'} this work."


def _dependant_cautions(evidence: Evidence) -> Iterator[str]:
    if in_doubt := [name for name, each in evidence.dependants.items() if _describe_other_runs(each)]:
        name, *others = in_doubt
        rival = evidence.dependants[name].rival
        if rival is not None and rival.run is not None:
            first = f"Its success starts {name}, whose {rival.kind} run {_describe_result(rival.run)}."
        else:
            first = f"Its success starts {name}, whose work another run may have done."
        yield f"{first} Other runs may also have done the work of {abbreviate(others)}." if others else first
    if evidence.has_more_dependants:
        yield "Its success starts its dependants, whose work a manual run may have done."


def _describe_edits(evidence: Evidence) -> str | None:
    cautions = [_describe_edit("The schedule", evidence)]
    if edited := [name for name, each in evidence.dependants.items() if _describe_edit(name, each)]:
        name, *others = edited
        cautions.append(_describe_edit(f"Its dependant {name}", evidence.dependants[name]))
        if others:
            cautions.append(f"Also check the definition of {abbreviate(others)}.")
    return _join(*cautions)


def _describe_edit(subject: str, work: Evidence) -> str | None:
    check = "check that its current definition is right for this work"
    if work.edits.keys:
        return f"{subject} has been edited since ({', '.join(work.edits.keys)}); {check}."
    if work.edits.is_incomplete:
        return f"{subject} may have been edited since; {check}."
    return None


def _join(*sentences: str | None) -> str | None:
    return " ".join(filter(None, sentences)) or None


def _describe_result(run: Run) -> str:
    if run.state not in TERMINAL or run.ended_ms is None:
        return f"is {run.state.value}"
    if run.state is RunState.QUIESCED:  # an attestation or proof can come long after the work stopped
        return f"ended as Quiesced, as recorded at {_format_time(run.ended_ms)}"
    ended = "succeeded" if run.state is RunState.SUCCEEDED else f"ended as {run.state.value}"
    return f"{ended} at {_format_time(run.ended_ms)}"


def _was_cut_off(attempt: Attempt) -> bool:
    """Return whether an attempt stopped in any way other than a failure that the work itself reported."""
    if attempt.state is not AttemptState.FAILED or attempt.failure_kind == CUT_OFF:
        return True
    was_signalled = attempt.exit_code is not None and not 0 <= attempt.exit_code <= _SIGNAL_EXIT
    return was_signalled or attempt.reason not in _OWN_FAILURES


def _asked_in_doubt(attempt: Attempt) -> bool:
    """Return whether a task's request for a retry is honored, although it may have done part of its work."""
    return gave_up(attempt) or asked_by_undeclared_list(attempt)


def _describe_attempt(attempt: Attempt) -> str:
    if attempt.state is AttemptState.SUCCEEDED:
        return "An earlier attempt succeeded; the work is probably done."
    ran = _describe_duration(attempt)
    if attempt.reason == INTERRUPTED and attempt.started_ms is not None:  # as by a timeout under `idempotent = false`
        return f"{ran} and was interrupted; it may have finished."
    if attempt.state is not AttemptState.FAILED:
        return "It was stopped or lost without a result; it may have run, and may have finished."
    return _describe_failure(attempt, ran)


def _describe_failure(attempt: Attempt, ran: str) -> str:
    if gave_up(attempt):
        return f"{ran} and gave up when asked to stop; it may have had effects, and a rerun starts from the top."
    if asked_by_undeclared_list(attempt):
        return f"{ran} and failed; it may have had effects, because retry_on was not declared with idempotent=False."
    if _was_cut_off(attempt):
        return f"{ran} and {'timed out' if attempt.reason == 'timeout' else 'was killed'}; it may have finished."
    return f"{ran} and failed; it may have had effects before that."


def _describe_duration(attempt: Attempt) -> str:
    """Leave out less than a second, because "0.0 s" reads as if the work had no time for an effect."""
    if attempt.started_ms is None or attempt.ended_ms is None:
        return "It ran"
    duration_s = (attempt.ended_ms - attempt.started_ms) / 1_000
    return f"It ran for {format_duration(duration_s)}" if duration_s >= 1 else "It ran"


def _describe_time(evidence: Evidence, at_ms: int) -> str:
    if at_ms in evidence.rewinds_ms:
        return f"before the clock rewind at {_format_time(at_ms)}"
    return f"at {_format_time(at_ms)}"


def _format_time(at_ms: int) -> str:
    return format_timestamp(at_ms // 1_000 * 1_000)
