"""Decides whether a command that runs past work needs a caution. All advice to rerun, backfill or redeliver uses this.

A caution is the default. It is omitted only if all of these hold:

1. Nothing else can have done the work. That includes idempotent work, because another run has another key.
2. The work is idempotent, or none of its own attempts can have had an effect. Failed does not show that.
   Nobody has reported it as partly done.
3. It runs no occurrence under a definition whose work has been edited since.
4. The same holds for each dependant that its success would start.
5. It does not follow an upstream that was resolved as done before its manual run had succeeded.

This is only advice: it refuses nothing and changes no state. `advice.rerun.repeat_evidence` reads the evidence.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple, Self, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from fencepost.models.rerun.reason_codes import CODES
from fencepost.models.rerun.reason_text import describe_reasons
from fencepost.models.rerun.reasons import ReasonForm
from fencepost.models.wording import MAX_NAMED
from fencepost.runner.checkpoint.records import Attempt, AttemptState, RunState
from fencepost.runner.checkpoint.states.attempt_commands import EXIT
from fencepost.runner.checkpoint.states.repeats import asked_by_undeclared_list, gave_up
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables.rerun.nearby_runs import RunSummary
from fencepost.runner.ids import format_timestamp
from fencepost.worker.protocol import CUT_OFF, INTERRUPTED, PERMANENT

OtherRunKind: TypeAlias = Literal["manual", "scheduled", "overlapping"]

_OWN_FAILURES: Final = frozenset({EXIT, "raised", "remote", PERMANENT, None})
"""The reasons with which work reports its own failure. Any other, such as a timeout, means that it was cut off."""
_SIGNAL_EXIT: Final = 128
"""A shell exits with a higher code if a signal killed its command."""


class OtherRun(NamedTuple):
    """Another run of the same schedule, which may have done the work or is still to run.

    Attributes:
        run: None if it is no longer on record, or stands for those that a search did not reach.
    """

    kind: OtherRunKind
    run: RunSummary | None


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
        is_pruned: retention may have deleted a manual run since the work was due.
        is_forced: it was backfilled although it may have run.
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
    rewinds_ms: Sequence[int] = ()
    removed_ms: int | None = None
    edits: Edits = Edits()
    is_pruned: bool = False
    is_forced: bool = False
    is_partly_done: bool = False
    effects: Sequence[Attempt] = ()
    is_idempotent: bool = False
    may_be_delivered: bool = False
    dependants: Mapping[str, Evidence] = {}
    has_more_dependants: bool = False
    may_stand_in: bool = False
    upstream_run: RunSummary | None = None
    awaited_run: RunSummary | None = None


class CautionReasons(Struct, frozen=True):
    """The decision: every reason for caution, and the fields of a response that derive from them."""

    reasons: tuple[ReasonForm, ...] = ()

    @classmethod
    def of(cls, reasons: Iterable[ReasonForm]) -> Self:
        """Word the reasons, and put successes and unfinished runs first, because a page may omit the last ones."""
        ordered = sorted(reasons, key=lambda each: (not each.successes, not each.is_unfinished))
        return cls(tuple(replace(each, text=describe_reasons([replace(each, text=None)])) for each in ordered))

    @property
    def caution(self) -> str | None:
        """What to print before the command; None if the command is safe to paste."""
        return describe_reasons(self.reasons)

    @property
    def may_have_run(self) -> bool:
        """Whether the work was cut off, or another run may have done it or that of a dependant."""
        return any(CODES[each.code].may_have_run for each in self.reasons)


def decide(evidence: Evidence) -> CautionReasons:
    """Return every reason, because a person who rules out those that are given will run the command."""
    return CautionReasons.of(
        [
            *_other_runs(evidence),
            *_upstream_run("upstream_manual_run", "manual", evidence.upstream_run),
            *_upstream_run("upstream_unfinished", "scheduled", evidence.awaited_run),
            *_history(evidence),
            *_own_attempts(evidence),
            *_edits(evidence.edits),
            *_dependants(evidence),
        ]
    )


class _OtherRun(NamedTuple):
    kind: OtherRunKind
    run: RunSummary
    dependants: tuple[str, ...]


def _other_runs(evidence: Evidence) -> Iterator[ReasonForm]:
    """Name the likeliest runs to have done the work or that of a dependant, and count the rest."""
    found = _listed_runs(evidence, ())
    for name, dependant in evidence.dependants.items():
        found += _listed_runs(dependant, (name,))
    found.sort(key=lambda each: (not each.run.is_success, each.run.state in TERMINAL))
    yield from map(_name_run, found[:MAX_NAMED])
    unnamed = found[MAX_NAMED:]
    if own := [each for each in unnamed if not each.dependants]:
        yield _count_runs(own)
    if of_dependants := [each for each in unnamed if each.dependants]:
        yield _count_runs(of_dependants)


def _listed_runs(work: Evidence, dependants: tuple[str, ...]) -> list[_OtherRun]:
    by_id: dict[str, _OtherRun] = {}  # a manual run, for example, may also be an overlapping one
    for kind, run in work.other_runs:
        if run is not None:
            by_id.setdefault(run.run_id, _OtherRun(kind, run, dependants))
    return list(by_id.values())


def _name_run(other: _OtherRun) -> ReasonForm:
    run = other.run
    ended_ms = run.ended_ms if run.state in TERMINAL else None  # a released Unknown run may still be running
    if run.state is RunState.SUCCEEDED:
        ended_ms = run.succeeded_ms or ended_ms  # its report can arrive long afterwards
    return ReasonForm(
        "other_run",
        run_id=run.run_id,
        kind=other.kind,
        state=run.state.value,
        is_resolved_done=run.is_resolved_done,
        at=None if ended_ms is None else _format_time(ended_ms),
        dependants=other.dependants,
    )


def _upstream_run(code: str, kind: OtherRunKind, upstream: RunSummary | None) -> Iterator[ReasonForm]:
    if upstream is not None:
        yield replace(_name_run(_OtherRun(kind, upstream, ())), code=code)


def _count_runs(others: Sequence[_OtherRun]) -> ReasonForm:
    succeeded = sum(each.run.is_success for each in others)
    dependants = dict.fromkeys(name for each in others for name in each.dependants)
    return ReasonForm("more_runs", count=len(others), succeeded=succeeded, dependants=tuple(dependants))


def _history(evidence: Evidence) -> Iterator[ReasonForm]:
    """Yield each way in which a run that cannot be named may do the work, or have done it."""
    for kind in dict.fromkeys(each.kind for each in evidence.other_runs if each.run is None):
        yield ReasonForm("unlisted_runs", kind=kind)
    if evidence.is_forced:
        yield ReasonForm("forced")
    if evidence.restored_ms is not None:
        yield _event("restored", evidence.restored_ms, evidence.rewinds_ms)
    if evidence.retimed_ms is not None:
        yield _event("retimed", evidence.retimed_ms, evidence.rewinds_ms)
    if evidence.removed_ms is not None:
        yield _event("removed", evidence.removed_ms)
    if evidence.is_pruned:
        yield ReasonForm("pruned")
    if evidence.may_stand_in:
        yield ReasonForm("stands_in")


def _event(code: str, at_ms: int, rewinds_ms: Sequence[int] = ()) -> ReasonForm:
    return ReasonForm(code, at=_format_time(at_ms), before_rewind=at_ms in rewinds_ms)


def _edits(edits: Edits) -> Iterator[ReasonForm]:
    if edits.keys:
        yield ReasonForm("edited", keys=tuple(edits.keys))
    elif edits.is_incomplete:
        yield ReasonForm("maybe_edited")


def _dependants(evidence: Evidence) -> Iterator[ReasonForm]:
    """Yield each reason once, with all the dependants that share it, as they do after a restore."""
    names: dict[ReasonForm, list[str]] = {}
    for name, dependant in evidence.dependants.items():
        for reason in (*_history(dependant), *_edits(dependant.edits)):
            names.setdefault(reason, []).append(name)
    for reason, dependants in names.items():
        yield replace(reason, dependants=tuple(dependants))
    if evidence.has_more_dependants:
        yield ReasonForm("more_dependants")


def _own_attempts(evidence: Evidence) -> Iterator[ReasonForm]:
    if evidence.is_partly_done:
        yield ReasonForm("partly_done")
    if evidence.may_be_delivered:
        yield ReasonForm("maybe_delivered")
    effects = evidence.effects
    latest_by_code = {_code_of(attempt): attempt for attempt in effects}
    cut_off = {code: attempt for code, attempt in latest_by_code.items() if CODES[code].may_have_run}
    if effects and not evidence.is_idempotent:
        # Beside an attempt that may have finished, ordinary failures are only counted.
        for code, attempt in (cut_off or latest_by_code).items():
            yield ReasonForm(code, attempt=attempt.n, duration_s=_duration_s(attempt))
        # The caution changes with each attempt, or a person who has checked an earlier one would not check again.
        if len(effects) > 1:
            yield ReasonForm("several_attempts", count=len(effects), attempt=effects[-1].n)
    elif cut_off:
        yield ReasonForm("idempotent_cut_off")


def _code_of(attempt: Attempt) -> str:
    if attempt.state is AttemptState.SUCCEEDED:
        return "attempt_succeeded"
    if attempt.reason == INTERRUPTED and attempt.started_ms is not None:  # as by a timeout
        return "attempt_interrupted"
    if attempt.state is not AttemptState.FAILED:
        return "attempt_lost"
    return _code_of_failure(attempt)


def _code_of_failure(attempt: Attempt) -> str:
    if gave_up(attempt):
        return "attempt_gave_up"
    if asked_by_undeclared_list(attempt):
        return "attempt_undeclared_retry"
    if _was_cut_off(attempt):
        return "attempt_timed_out" if attempt.reason == "timeout" else "attempt_killed"
    return "attempt_failed"


def _was_cut_off(attempt: Attempt) -> bool:
    """Return whether a Failed attempt stopped in any way other than a failure that the work itself reported."""
    if attempt.failure_kind == CUT_OFF:
        return True
    was_signalled = attempt.exit_code is not None and not 0 <= attempt.exit_code <= _SIGNAL_EXIT
    return was_signalled or attempt.reason not in _OWN_FAILURES


def _duration_s(attempt: Attempt) -> float | None:
    if attempt.started_ms is None or attempt.ended_ms is None:
        return None
    return (attempt.ended_ms - attempt.started_ms) / 1_000


def _format_time(at_ms: int) -> str:
    return format_timestamp(at_ms // 1_000 * 1_000)
