"""Gives the verdict on past work. All advice to rerun, backfill or redeliver uses this.

Work has succeeded if an attempt reported that, or it is resolved as done. It never launched only if the records show
that neither it nor any run in its place did. Anything else may have run.

The verdict comes with rows of evidence, which make it a caution. It has none only if all of these hold:

1. Nothing else can have done the work. That includes idempotent work, because another run has another key.
2. The work is idempotent, or none of its own attempts can have had an effect. Failed does not show that.
   Nobody has reported it as partly done.
3. It runs no occurrence under a definition whose work has been edited since.
4. The same holds for each dependant that its success would start.
5. It does not follow an upstream that was resolved as done before its manual run had succeeded.

This is only advice: it refuses nothing and changes no state. `advice.rerun.repeat_evidence` reads the evidence.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from fencepost.models.rerun.verdicts import MAY_HAVE_RUN, NEVER_LAUNCHED, SUCCEEDED, Assessment, ReasonForm
from fencepost.models.status.interruptions import describe_interruption, reported_stop_cause
from fencepost.models.wording import MAX_NAMED, abbreviate, plural
from fencepost.runner.checkpoint.records import Attempt, AttemptState, RunState
from fencepost.runner.checkpoint.states.attempt_commands import EXIT
from fencepost.runner.checkpoint.states.completion import left_work_in_flight, reported_result
from fencepost.runner.checkpoint.states.evidence import reports_of
from fencepost.runner.checkpoint.states.repeats import asked_by_undeclared_list, gave_up
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables.rerun.nearby_runs import RunSummary
from fencepost.runner.ids import format_timestamp
from fencepost.worker.protocol import BACKGROUND, CUT_OFF, INTERRUPTED, PERMANENT

OtherRunKind: TypeAlias = Literal["manual", "scheduled", "overlapping"]

_OWN_FAILURES: Final = frozenset({EXIT, "raised", "remote", PERMANENT, None})
"""The reasons with which work reports its own failure. Any other, such as a timeout, means that it was cut off."""
_SIGNAL_EXIT: Final = 128
"""A shell exits with a higher code if a signal killed its command."""
_FAILED: Final = "failed"
_RESULTS: Final = {
    RunState.SUCCEEDED: "succeeded",
    RunState.FAILED: _FAILED,
    RunState.CANCELLED: "was cancelled",
    RunState.QUIESCED: "was recorded as stopped without a result",
}


class OtherRun(Struct, frozen=True, gc=False):
    """Another run of the same schedule, which may have done the work or is still to run.

    Attributes:
        run: None if it is no longer on record, or stands for those that a search did not reach.
    """

    kind: OtherRunKind
    run: RunSummary | None
    has_other_params: bool = False


class _Candidate(Struct, frozen=True, gc=False):
    """A run that a verdict names or counts. It may have done the work of `dependants`, or else the work itself."""

    kind: OtherRunKind
    run: RunSummary
    has_other_params: bool
    dependants: tuple[str, ...]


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
        removed_ms: a removal of the schedule that lasted until the work was due.
        edits: of occurrences without a run, which would get the current definition.
        is_pruned: retention may have deleted a manual run since the work was due.
        is_forced: it was backfilled although it may have run.
        is_resolved_done: a person has resolved it as done, and no worker has contradicted that.
        may_have_launched: it or a run in its place may have started, even if that makes a repeat harmless.
        is_partly_done: a person has reported that some of its work was done.
        effects: its own attempts that may have had an effect, oldest first.
        may_be_delivered: it is a webhook that its receiver may have accepted.
        dependants: by name, the evidence of each schedule that the work's success would start.
        has_more_dependants: the search for those stopped early.
        may_stand_in: it is a manual run, and another run of its schedule may be advised for the same work.
        upstream_run: an unsuccessful or unfinished manual run, on which the resolution of its upstream may rest.
        awaited_run: it is a manual run, and the success of this unfinished upstream run starts its schedule.
    """

    other_runs: Sequence[OtherRun] = ()
    restored_ms: int | None = None
    retimed_ms: int | None = None
    removed_ms: int | None = None
    edits: Edits = Edits()
    is_pruned: bool = False
    is_forced: bool = False
    is_resolved_done: bool = False
    may_have_launched: bool = False
    is_partly_done: bool = False
    effects: Sequence[Attempt] = ()
    is_idempotent: bool = False
    may_be_delivered: bool = False
    dependants: Mapping[str, Evidence] = {}
    has_more_dependants: bool = False
    may_stand_in: bool = False
    upstream_run: RunSummary | None = None
    awaited_run: RunSummary | None = None


def decide(evidence: Evidence) -> Assessment:
    """Return the verdict with all its evidence, because a person who rules out the given rows will run the command."""
    if evidence.is_resolved_done or any(map(_has_succeeded, evidence.effects)):
        verdict = SUCCEEDED
    else:
        verdict = MAY_HAVE_RUN if evidence.may_have_launched or evidence.effects else NEVER_LAUNCHED
    return Assessment(verdict).adding(
        *_other_runs(evidence),
        *_upstream_runs(evidence),
        *_own_attempts(evidence),
        *_history(evidence),
        *_dependants(evidence),
    )


def _other_runs(evidence: Evidence) -> Iterator[ReasonForm]:
    """Name the likeliest runs to have done the work or that of a dependant, and count the rest."""
    found: dict[str, _Candidate] = {}  # a manual run, for example, may also be an overlapping one
    for names, work in (((), evidence), *(((name,), each) for name, each in evidence.dependants.items())):
        for other in work.other_runs:
            run = other.run
            if run is not None:
                found.setdefault(run.run_id, _Candidate(other.kind, run, other.has_other_params, names))
    ranked = sorted(found.values(), key=lambda each: (not each.run.is_success, _finished_ms(each.run) is not None))
    for each in ranked[:MAX_NAMED]:
        yield _for_dependants(each.dependants, _name_run(each.kind, each.run, has_other_params=each.has_other_params))
    for is_own in (True, False):
        if unnamed := [each for each in ranked[MAX_NAMED:] if is_own != bool(each.dependants)]:
            yield _count_runs(unnamed)


def _finished_ms(run: RunSummary) -> int | None:
    if run.state is RunState.SUCCEEDED:
        return run.succeeded_ms or run.ended_ms  # its report can arrive long afterwards
    return run.ended_ms if run.state in TERMINAL else None  # a released Unknown run may still be running


def _name_run(kind: OtherRunKind, run: RunSummary, *, has_other_params: bool = False) -> ReasonForm:
    ended_ms = _finished_ms(run)
    at = None if ended_ms is None else _format_time(ended_ms)
    state = run.state.value
    if at:
        result = f"{_RESULTS.get(run.state, f'became {state}')} at {at}"
    else:
        result = "may still be running" if run.state is RunState.UNKNOWN else f"is {state}"
    facts = (
        f"{kind.capitalize()} run {run.run_id} {result}",
        run.is_resolved_done and "resolved as done",
        has_other_params and "with other parameters",
    )
    return ReasonForm(
        "other_run",
        f"{', '.join(each for each in facts if each)}.",
        run_id=run.run_id,
        kind=kind,
        state=state,
        is_resolved_done=run.is_resolved_done,
        at=at,
        has_other_params=has_other_params,
    )


def _count_runs(rows: Sequence[_Candidate]) -> ReasonForm:
    succeeded = sum(each.run.is_success for each in rows)
    text = f"{plural(len(rows), 'more run')} may have done this work, of which {succeeded} succeeded."
    names = dict.fromkeys(name for each in rows for name in each.dependants)
    return _for_dependants(tuple(names), ReasonForm("other_run", text, count=len(rows), succeeded=succeeded))


def _upstream_runs(evidence: Evidence) -> Iterator[ReasonForm]:
    if run := evidence.upstream_run:
        text = f"Manual run {run.run_id} of its upstream is {run.state.value}; check that this work does not need it."
        yield replace(_name_run("manual", run), code="upstream_run", text=text)
    if run := evidence.awaited_run:
        text = f"Upstream run {run.run_id} is {run.state.value}, and its success starts this schedule."
        yield replace(_name_run("scheduled", run), text=text)


def _history(evidence: Evidence) -> Iterator[ReasonForm]:
    """Yield each way in which a run that cannot be named may do the work or have done it, and the edits."""
    for kind in dict.fromkeys(each.kind for each in evidence.other_runs if each.run is None):
        yield ReasonForm("other_run", f"Not all {kind} runs could be searched.", kind=kind)
    if evidence.is_forced:
        yield ReasonForm("unrecorded", "It was backfilled with an override, so it may have run before that.")
    if evidence.restored_ms is not None:
        yield _event("restored", "The cluster was restored from a backup", evidence.restored_ms)
    if evidence.retimed_ms is not None:
        yield _event("unrecorded", "The schedule's times changed", evidence.retimed_ms)
    if evidence.removed_ms is not None:
        yield _event("unrecorded", "The schedule was removed", evidence.removed_ms)
    if evidence.is_pruned:
        yield ReasonForm("unrecorded", "The schedule's history of that time has been pruned.")
    if evidence.may_stand_in:
        yield ReasonForm("stands_in", "It is a manual run, so another run may be for the same work; run only one.")
    if evidence.edits.keys or evidence.edits.is_incomplete:
        yield describe_edit(evidence.edits.keys, "check that its current definition is right for this work")


def _event(code: str, event: str, at_ms: int) -> ReasonForm:
    """A clock rewind replaces the event's time with its own, so the row claims only what is recorded."""
    at = _format_time(at_ms)
    return ReasonForm(code, f"{event}, as recorded at {at}.", at=at)


def describe_edit(keys: Sequence[str], check: str) -> ReasonForm:
    """Return the row for an edit of these keys. Without any, the audit log cannot rule out an edit."""
    edit = f"has been edited since ({', '.join(keys)})" if keys else "may have been edited since"
    return ReasonForm("edited", f"The schedule {edit}; {check}.", keys=tuple(keys))


def _dependants(evidence: Evidence) -> Iterator[ReasonForm]:
    """Yield each row once, with all the dependants that share it, as they do after a restore."""
    names: dict[ReasonForm, list[str]] = {}
    for name, dependant in evidence.dependants.items():
        for reason in _history(dependant):
            names.setdefault(reason, []).append(name)
    yield from (_for_dependants(tuple(dependants), reason) for reason, dependants in names.items())
    if evidence.has_more_dependants:
        yield ReasonForm("unrecorded", "Its success starts more dependants than could be searched.")


def _for_dependants(names: tuple[str, ...], reason: ReasonForm) -> ReasonForm:
    if not names:
        return reason
    return replace(reason, dependants=names, text=f"Its success starts {abbreviate(names)}: {reason.text}")


def _own_attempts(evidence: Evidence) -> Iterator[ReasonForm]:
    """A row changes with each attempt, or a person who has checked an earlier one would not check again."""
    if evidence.is_partly_done:
        yield ReasonForm("partly_done", "It was reported as partly done.")
    if evidence.may_be_delivered:
        yield ReasonForm("attempt", "It may have been delivered; a redelivery has the same idempotency key.")
    numbers: dict[str, list[int]] = {}
    for attempt in evidence.effects:
        numbers.setdefault(describe_ending(attempt), []).append(attempt.n)
    if numbers and not evidence.is_idempotent:
        for ending, alike in numbers.items():
            several = "Each of attempts" if ending.startswith("was ") else "Attempts"
            subject = f"{several if alike[1:] else 'Attempt'} {abbreviate(list(map(str, alike)))}"
            code = "attempt_failed" if ending == _FAILED else "attempt"
            yield ReasonForm(code, f"{subject} {ending}.", attempt=alike[-1], count=len(alike))
    elif numbers.keys() - {_FAILED}:
        yield ReasonForm("attempt")  # no caution, but a script leaves work that was cut off


def _has_succeeded(attempt: Attempt) -> bool:
    is_complete = attempt.failure_kind != BACKGROUND and not left_work_in_flight(attempt)
    return is_complete and (attempt.state is AttemptState.SUCCEEDED or reported_result(attempt) == SUCCEEDED)


def describe_ending(attempt: Attempt) -> str:
    was_stopped = attempt.state is not AttemptState.FAILED
    was_signalled = attempt.exit_code is not None and not 0 <= attempt.exit_code <= _SIGNAL_EXIT
    is_interrupted = attempt.reason == INTERRUPTED and attempt.started_ms is not None
    stop_cause = reported_stop_cause(reports_of(attempt)) if is_interrupted else None
    endings = {
        "reported success": _has_succeeded(attempt),
        "left background work, which was stopped and may be incomplete": attempt.failure_kind == BACKGROUND,
        describe_interruption(stop_cause): is_interrupted,
        "reported a failure while being stopped": was_stopped and reported_result(attempt) == _FAILED,
        "stopped without a result": was_stopped,
        "gave up when asked to stop": gave_up(attempt),
        "raised an exception in a retry_on without idempotent=False": asked_by_undeclared_list(attempt),
        "timed out": attempt.reason == "timeout",
        "died by a signal or a limit": (
            was_signalled or attempt.failure_kind == CUT_OFF or attempt.reason not in _OWN_FAILURES
        ),
    }
    return next((ending for ending, applies in endings.items() if applies), _FAILED)


def _format_time(at_ms: int) -> str:
    return format_timestamp(at_ms // 1_000 * 1_000)
