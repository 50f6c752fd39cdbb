"""Decides what a finished upstream run means for the same occurrence of a dependent schedule.

The invariant of a chain, for each time T and each dependant:

1. The dependant has at most one run for T, however often the upstream run is repeated.
2. That run is created only after the upstream's work for T has succeeded.
3. No upstream success creates that run if T's work may already be done: by an earlier trigger, a shadowed scheduler or a
   predecessor, or in history that is lost. Only an operator's `backfill --force` can.
4. An upstream run that finishes while the dependant is responsible for T leaves it a run or a skip, in the same command.
   A dependant is responsible while enabled and below `max_runs`, for the times that 3 does not exclude.

An edit that ends the responsibility for an unfinished upstream run records that skip itself (`dependency_edits`). Where
3 holds a dependant back for a predecessor, the request warns (`management.api.dependants.held_back`). Do the same for any other rare
edit of a chain: warn, and add a rule here only if the invariant would otherwise fail.

A logged command is applied by the rules of its cluster version. "=" means as in the column to the left.

| Case                         | Up to 5           | 6: DEPENDANTS_FOLLOW | 7: RECORDED_DEPENDANTS | 8: SHARED_TARGETS |
|------------------------------|-------------------|----------------------|------------------------|-------------------|
| Live success for a T before  | Nothing           | Runs                 | =                      | =                 |
|   its creation or resumption |                   |                      |                        |                   |
| Backfill or rerun of a       | Runs only after   | Runs if it never     | =                      | =                 |
|   skipped T                  | `not_succeeded`   | launched             |                        |                   |
| Success in a catch-up        | Overlap policy    | =                    | Queues                 | =                 |
| Success while it is stopped  | Nothing           | =                    | Skip `disabled`        | =                 |
| Failure, in shadow mode      | `not_succeeded`   | Skip `shadow`        | =                      | =                 |
| Edit of `after` while the    | Skip `redefined`, | Also if it was       | Also a caution         | =                 |
|   upstream runs              | if enabled        | stopped after T      |                        |                   |
| Upstream skipped             | Nothing           | =                    | Copied for required    | =                 |
|                              |                   |                      | work (REQUIRED_WORK)   |                   |
| Predecessor                  | Ignored           | =                    | Holds back; skip only  | Skip also for     |
|                              |                   |                      | after a live success   | required work     |
| Enabled schedule of another  | Ignored           | =                    | Is a predecessor       | Is none           |
|   namespace, same target     |                   |                      |                        |                   |
| T inside a copied range      |                   |                      | May add a skip; no run | Runs, or nothing  |
|   that could not be split    |                   |                      | after a resumption     | (UNSPLIT_RANGES)  |

From version 9 (CHAINED_FAILURES), `inherited_skips` takes a failure as far down the chain as a success would go.
From version 10, 3 includes a T that a retiming has added to a period; see `tables.legacy.surplus`.
From version 11 (REPLACED_UPSTREAMS), 3 does not include a T that the replacement of the upstream has left out.

`apply.dependants.dependent_runs` reads the facts and acts on the decision. The previews of a rerun and a backfill call the same
function, with the result that they are meant to have. See docs/jobs/dependencies.md, and runner/TERMS.md.
"""

from enum import Enum, auto
from typing import Final, NamedTuple

from msgspec import Struct

from fencepost.models.common import Launch
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Head, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import (
    DISABLED,
    EARLIER_DEFINITION,
    NOT_SUCCEEDED,
    Verdict,
    coverage_of,
    is_decided,
    is_inherited,
    lost_history_reason,
    was_left_out,
)
from fencepost.runner.checkpoint.states.resolution import is_resolved


class Upstream(Struct, frozen=True, kw_only=True):
    """A scheduled run that has just finished.

    Attributes:
        at_ms: its scheduled time, which is also that of the dependent occurrence.
        succeeded: it is Succeeded.
        is_earlier_success: it only returned to that state, because its rerun was cancelled or withdrawn.
        is_backfilled: it ran as a backfill or rerun.
        is_delayed: it had to queue because of a backfill, or of a catch-up further upstream.
        is_caught_up: it was planned late, or together with other occurrences.
        catch_up_policy: its `Run.caught_up`, which a dependent run inherits. So it does `moved_ms`.
    """

    run_id: str
    at_ms: int
    succeeded: bool
    is_earlier_success: bool = False
    is_backfilled: bool = False
    is_delayed: bool = False
    is_caught_up: bool = False
    catch_up_policy: str | None = None
    moved_ms: int | None = None

    @property
    def due_ms(self) -> int:
        """When it first fell due. The moved time of a backfill need not be that, so its scheduled time stands in."""
        return self.at_ms if self.moved_ms is None or self.is_backfilled else self.moved_ms


class Records(Struct, frozen=True, kw_only=True):
    """What is stored about the dependent occurrence.

    Attributes:
        skip: the skip that starts at its time.
        verdict: its class; None unless `needs_verdict`.
        leads_to_required: the dependant is required, or one downstream is. It is read only if there is a predecessor.
        is_surplus: see `tables.legacy.surplus`. It is read only after a success.
        is_counted: the dependant has reached `max_runs`, but this occurrence's outstanding skip is part of that count.
    """

    has_run: bool
    skip: SkipRange | None
    verdict: Verdict | None
    leads_to_required: bool = False
    is_surplus: bool = False
    is_counted: bool = False


class Action(Enum):
    """What happens to the dependent occurrence. Any action but `NONE` replaces its skip."""

    NONE = auto()
    SKIP = auto()
    START = auto()
    """Create a run, subject to the overlap policy."""
    CATCH_UP = auto()
    """Create a run that queues under every overlap policy."""
    BACKFILL = auto()
    """Create a backfilled run."""
    REPLAY = auto()
    """Backfill an occurrence that was skipped, as `--include-skipped` would."""


class Decision(NamedTuple):
    """An action, and for `SKIP` its reason."""

    action: Action
    reason: str | None = None

    @property
    def creates_run(self) -> bool:
        return self.action not in {Action.NONE, Action.SKIP}


_NOTHING: Final = Decision(Action.NONE)


def needs_verdict(dependant: Schedule, upstream: Upstream) -> bool:
    """Return whether `decide` needs the occurrence classified. An ordinary success is spared those queries."""
    started_ms = max(dependant.watermark_ms, coverage_of(dependant).created_ms, dependant.predecessor_until_ms or 0)
    return upstream.is_backfilled or upstream.due_ms <= started_ms


def decide(head: Head, dependant: Schedule, upstream: Upstream, records: Records, version: int) -> Decision:
    """Return what happens to a dependent occurrence, by the rules of a cluster version."""
    if not is_followed(dependant, upstream, version, is_counted=records.is_counted) or _is_resolved(records):
        return _NOTHING
    if _may_replay(dependant, upstream, records, version):
        return Decision(Action.REPLAY)
    if records.has_run or _keeps_skip(dependant, upstream, records.skip):
        return _NOTHING

    verdict = records.verdict
    enclosing = _enclosing_range(records, version)
    if verdict is not None and _is_in_the_past(dependant, upstream, verdict) and not _still_waits(verdict, enclosing):
        return _record_doubt(upstream, verdict, version, is_required=records.leads_to_required)
    reason = _skip_reason(head, dependant, upstream, records, version)
    if reason is None:
        return Decision(_start_action(upstream, version))
    # A skip inside a range would hide the rest of that range from lookups by time.
    return Decision(Action.SKIP, reason) if enclosing is None else _NOTHING


def is_followed(dependant: Schedule, upstream: Upstream, version: int, *, is_counted: bool = False) -> bool:
    """Return whether the upstream run concerns the dependant at all. `is_counted` is as in `Records`."""
    if dependant.reached_max_runs and not is_counted:
        return False
    # A paused dependant records only the successes that it leaves out.
    records_pause = upstream.succeeded and Feature.RECORDED_DEPENDANTS.is_in(version)
    if not dependant.enabled and not records_pause:
        return False
    if not Feature.DEPENDANTS_FOLLOW.is_in(version):
        return upstream.at_ms > dependant.watermark_ms or upstream.is_backfilled

    covered = coverage_of(dependant)
    was_redefined = covered.created_ms < covered.served_until_ms
    is_gap = Feature.REPLACED_UPSTREAMS.is_in(version) and was_left_out(dependant, upstream.at_ms)
    if was_redefined and upstream.due_ms <= min(covered.served_until_ms, dependant.watermark_ms) and not is_gap:
        # An earlier trigger was responsible, or the scheduler that it shadowed. That includes times before its creation:
        # a job that was created at noon and ran that evening has served the morning's upstream occurrence.
        return False
    # A cancelled or withdrawn rerun returns to the earlier success, which must start nothing.
    return not upstream.is_earlier_success


def _is_resolved(records: Records) -> bool:
    """Return whether a person has closed the occurrence, so that no upstream success may start it."""
    spanning = None if records.verdict is None else records.verdict.record
    return is_resolved(records.skip) or is_resolved(spanning)


def _may_replay(dependant: Schedule, upstream: Upstream, records: Records, version: int) -> bool:
    """Return whether a successful backfill or rerun also runs an occurrence that was skipped, for whatever reason."""
    if not Feature.DEPENDANTS_FOLLOW.is_in(version):
        return False
    if not (upstream.succeeded and upstream.is_backfilled):
        return False
    if not dependant.enabled or dependant.spec.shadow:
        return False
    verdict = records.verdict
    assert verdict is not None, "a backfilled upstream run needs one"
    was_skipped = verdict.record is not None
    return was_skipped and verdict.launch is Launch.NEVER


def _keeps_skip(dependant: Schedule, upstream: Upstream, skip: SkipRange | None) -> bool:
    """Return whether the occurrence has a skip that stays as it is."""
    if skip is None:
        return False
    # Only the skip that an unsuccessful upstream run caused is decided again, and only by its success.
    if skip.reason != NOT_SUCCEEDED or not upstream.succeeded:
        return True
    if skip.count > 1:
        return True  # an inherited range that could not be split also stands for other occurrences
    # A pause must not pass off work that was already missing as work that it stopped.
    return not dependant.enabled


def _enclosing_range(records: Records, version: int) -> SkipRange | None:
    """Return the skip range that starts before the occurrence and spans it. A retiming keeps it from being split."""
    if not Feature.UNSPLIT_RANGES.is_in(version):
        return None
    record = None if records.verdict is None else records.verdict.record
    return record if isinstance(record, SkipRange) and records.skip is None else None


def _still_waits(verdict: Verdict, enclosing: SkipRange | None) -> bool:
    """Return whether a past occurrence is left for its upstream run to decide."""
    if not is_decided(verdict):
        return True
    if enclosing is None or not is_inherited(enclosing):
        return False
    # The times inside a copied range are unknown, but the dependant waited for its upstream at all of them.
    has_other_doubt = verdict.has_predecessor or verdict.may_have_new_key
    return verdict.reason == EARLIER_DEFINITION and not has_other_doubt


def _is_in_the_past(dependant: Schedule, upstream: Upstream, verdict: Verdict) -> bool:
    """Return whether the occurrence precedes the start or resumption of the dependency, which the watermark holds."""
    # A clock rewind can move the watermark to before the dependant's creation.
    return upstream.due_ms <= dependant.watermark_ms or verdict.has_predecessor


def _record_doubt(upstream: Upstream, verdict: Verdict, version: int, *, is_required: bool) -> Decision:
    """Return the decision for an occurrence that has a record or may have run. It gets no run in either case."""
    if verdict.record is not None or not Feature.RECORDED_DEPENDANTS.is_in(version):
        return _NOTHING
    # Someone expects the run that follows a live success. A backfill of years past would only fill the history, but
    # required work needs the skip to be outstanding.
    is_expected = not upstream.is_backfilled or (is_required and Feature.SHARED_TARGETS.is_in(version))
    if upstream.succeeded and is_expected:
        return Decision(Action.SKIP, verdict.reason)
    return _NOTHING


def _skip_reason(head: Head, dependant: Schedule, upstream: Upstream, records: Records, version: int) -> str | None:
    """Return why an undecided occurrence does not run, or None."""
    # The scheduler that it shadows may have run it, whatever the upstream result here.
    is_shadowed = dependant.spec.shadow and Feature.DEPENDANTS_FOLLOW.is_in(version)
    if not upstream.succeeded and not is_shadowed:
        return NOT_SUCCEEDED
    if dependant.spec.shadow:
        return "shadow"
    # "May have run" comes before the pause, whose skip would let a plain backfill run it.
    lost_reason = lost_history_reason(head, dependant, upstream.at_ms, records.skip, upstream.due_ms)
    if lost_reason is not None:
        return lost_reason
    if records.is_surplus:
        return EARLIER_DEFINITION
    if not dependant.enabled:
        return DISABLED
    return None


def _start_action(upstream: Upstream, version: int) -> Action:
    """Return how a new run is placed."""
    if upstream.is_backfilled:
        return Action.BACKFILL
    # Such upstream runs finish in quick succession, so the overlap policy would drop most of their dependants.
    is_burst = upstream.is_caught_up or upstream.is_delayed
    if is_burst and Feature.RECORDED_DEPENDANTS.is_in(version):
        return Action.CATCH_UP
    return Action.START
