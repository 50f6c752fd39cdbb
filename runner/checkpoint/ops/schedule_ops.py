"""Operations on schedules, and what the calendar plans of them.

Everything an op needs is in it: apply has no clock and draws nothing. Instants are integers in milliseconds since the
Unix epoch, UTC (`_ms`).
"""

from typing import ClassVar, Literal

from msgspec import UNSET, Struct, UnsetType

from fencepost.models.common import ClusterNewsKind
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.schedule_spec import EndpointSpec, Missed, PoolSpec, ScheduleSpec


class Apply(Struct, frozen=True, tag="apply"):
    """Create or change the named schedules, pools and endpoints, all or none; leaves enabled/disabled and all others alone.

    Attributes:
        bounded: the caller's credential is for some namespaces only, and what those hold is bounded.
        force: run a past `at` even if another schedule ran the same target at that time.
    """

    operation: Operation
    pools: tuple[PoolSpec, ...]
    schedules: tuple[ScheduleSpec, ...]
    endpoints: tuple[EndpointSpec, ...] = ()
    bounded: bool = False
    force: bool | UnsetType = UNSET


class SetEnabled(Struct, frozen=True, tag="set_enabled"):
    """Enable or disable future planning of one schedule.

    Attributes:
        catch_up: when it is enabled: what was due while it was disabled is planned after all, as `catch_up` says.
        until_ms: when it is disabled: the time at which it is enabled again.
    """

    operation: Operation
    namespace: str
    name: str
    enabled: bool
    catch_up: bool = False
    until_ms: int | UnsetType = UNSET


class EndPause(Struct, frozen=True, tag="end_pause"):
    """Enable a schedule whose `disable --until` has expired; refused (`not_yet`) otherwise."""

    since: ClassVar[int] = 2
    schedule_id: str


class Delete(Struct, frozen=True, tag="delete"):
    """End the planning of one schedule and leave a tombstone; its open runs go on."""

    operation: Operation
    namespace: str
    name: str


class DeleteEndpoint(Struct, frozen=True, tag="delete_endpoint"):
    """Delete an endpoint that no schedule and no open delivery names."""

    operation: Operation
    namespace: str
    name: str


class EnableEndpoint(Struct, frozen=True, tag="enable_endpoint"):
    """Send to an endpoint again, whatever it answered before."""

    operation: Operation
    namespace: str
    name: str


class Trigger(Struct, frozen=True, tag="trigger"):
    """Create a manual run now, whose trigger id is the operation key.

    Attributes:
        beside: it runs whatever else of the schedule is open, and no other run waits for it.
    """

    operation: Operation
    namespace: str
    name: str
    beside: bool = False


class Unplanned(Struct, frozen=True):
    """A planned instant that a backfill leaves alone, since the calendar says that it does not run."""

    at_ms: int
    why: Literal["excluded", "dst_gap"]


class SkipSlice(Struct, frozen=True):
    """Consecutive occurrences of a skip range that the calendar reproduces. It stays valid while the range grows.

    Attributes:
        first_ms: identifies the range.
        offset: how many occurrences of the range precede the slice.
        previous_ms: the last of those, or None.
        instants: the slice, oldest first.
        next_ms: the calendar's next occurrence after the slice, or None.
    """

    first_ms: int
    offset: int
    previous_ms: int | None
    instants: tuple[int, ...]
    next_ms: int | None


class Backfill(Struct, frozen=True, tag="backfill"):
    """Run past occurrences that never launched; the others are left alone and listed.

    Refused (`stale_plan`) unless `schedule_revision` is the row's: the instants are of one definition.

    Attributes:
        schedule_revision: revision that last changed the definition (not the row).
        instants: oldest first, none after the schedule's watermark.
        unplanned: those in between that do not run; they are only listed in the answer.
        include_skipped: also run occurrences that were skipped, unless that was deliberate.
        force: also run occurrences that may have run but have no recorded launch.
        shifted: those of `instants` whose period may have been served at another time.
        slices: where `instants` lie in skip ranges.
    """

    operation: Operation
    namespace: str
    name: str
    schedule_revision: int
    instants: tuple[int, ...]
    unplanned: tuple[Unplanned, ...] = ()
    include_skipped: bool | UnsetType = UNSET
    force: bool | UnsetType = UNSET
    shifted: tuple[int, ...] | UnsetType = UNSET
    slices: tuple[SkipSlice, ...] | UnsetType = UNSET


class Materialise(Struct, frozen=True, gc=False, tag="materialise"):
    """What the calendar planned of one schedule between two instants; overlap decides about each.

    Refused (`stale_plan`) unless `schedule_revision` and `after_ms` are the row's: a plan is for one definition
    and one watermark. Nothing in it may be later than the command's `now_ms` (`not_yet`).

    Attributes:
        schedule_revision: revision that last changed the definition (not the row).
        after_ms: the watermark the plan starts from, exclusive.
        until_ms: the new watermark, inclusive.
        missed: ranges that are not run, oldest first; no instant of `due` lies within one.
        due: instants of one batch that run if overlap allows, oldest first.
        caught_up: how many of the first of `due` are more than a minute late: they wait for each other whatever the
            overlap policy.
        starts_ms: where jitter delays some: not before which instant each of `due` starts; empty if none is delayed.
    """

    schedule_id: str
    schedule_revision: int
    after_ms: int
    until_ms: int
    missed: tuple[Missed, ...]
    due: tuple[int, ...]
    caught_up: int = 0
    starts_ms: tuple[int, ...] = ()


class PinZone(Struct, frozen=True, tag="pin_zone"):
    """Store the UTC offsets that a cron schedule is planned with.

    Refused (`stale_plan`) unless `schedule_revision` and `after_ms` match the row's definition and watermark.

    Attributes:
        offsets: opaque to the state machine; see `calendar.pinned_zone`.
    """

    since: ClassVar[int] = 2
    schedule_id: str
    schedule_revision: int
    after_ms: int
    offsets: str


class Prune(Struct, frozen=True, tag="prune"):
    """Forget terminal runs and skips of one schedule up to an explicit bound; nothing up to it materialises again.

    Attributes:
        before_ms: the bound, inclusive: what was planned, triggered or ended later stays.
        limit: how many rows of runs, attempts and skips at most; what is left waits for the next command.
    """

    schedule_id: str
    before_ms: int
    limit: int


class Overdue(Struct, frozen=True, tag="overdue"):
    """A schedule has not succeeded for longer than it is expected to; refused (`not_yet`) if it has, or that was told."""

    schedule_id: str


class ClusterTrouble(Struct, frozen=True, tag="cluster_trouble"):
    """The owner has seen a trouble of the cluster itself for long enough, or sees it no more.

    Attributes:
        kind: a pool has work and no worker (`no_worker`), or a voter is not there (`voter_away`).
        of: the pool or the voter.
        is_over: it is no more.
    """

    kind: ClusterNewsKind
    of: str
    is_over: bool


ScheduleChange = Apply | SetEnabled | Delete | DeleteEndpoint | EnableEndpoint | Trigger | Backfill
