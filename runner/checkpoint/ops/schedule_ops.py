"""Operations on schedules and their occurrences."""

from collections.abc import Mapping
from typing import Final, Literal

from msgspec import UNSET, Struct, UnsetType, field

from fencepost.models.common import ClusterEventType, Source
from fencepost.models.definitions import Caution
from fencepost.models.deliveries import DELETE_ENDPOINT, ENABLE_ENDPOINT
from fencepost.models.params import ParamValue
from fencepost.models.rerun.marks import Mark
from fencepost.models.schedules import DELETE_SCHEDULE, ENABLE_SCHEDULE
from fencepost.runner.checkpoint.ops.management_ops import DeclaredRoute, Operation
from fencepost.runner.schedule_spec import (
    AppliedBy,
    EndpointSpec,
    Missed,
    Moves,
    Omission,
    PoolSpec,
    ScheduleSpec,
    ServedPeriod,
    Splice,
)


class Ownership(Struct, frozen=True):
    """Whom the definitions of an apply belong to.

    Attributes:
        sources: one for each definition. One without a set edits by name: a live schedule keeps its source.
        applied_with: see `Schedule.applied_with`.
    """

    sources: tuple[AppliedBy, ...]
    applied_with: str


class Origin(Struct, frozen=True):
    """The source that an apply records for its schedules and rules.

    Attributes:
        from_code: this many leading schedules have the source `code` instead.
        ownership: takes precedence over the other fields.
    """

    source: Source
    set_name: str | None = None
    from_code: int = 0
    ownership: Ownership | UnsetType = UNSET


class Pruning(Struct, frozen=True):
    """Selects the omitted definitions that an apply deletes. Without `sources`, they have its `Origin`'s set.

    Attributes:
        namespaces: where the definitions of each source are deleted.
        any_source: in those namespaces, also delete definitions with another source or none. Only 0.11.0
            and earlier releases propose it.
        rules: which notification rules may be deleted; `namespace` excludes those that watch the cluster.
        limit: refuse the apply if it would delete more.
        suspects: among very many schedules, the IDs of those that the owner found to need the state machine's attention.
        sources: whose definitions are deleted, each in the `namespaces` of its kind.
    """

    namespaces: dict[Source, tuple[str, ...]]
    any_source: bool = False
    rules: Literal["none", "namespace", "all"] = "none"
    limit: int | None = None
    suspects: tuple[str, ...] | UnsetType = UNSET
    sources: tuple[AppliedBy, ...] | UnsetType = UNSET


class Finding(Struct, frozen=True):
    """A caution, and the commit times for which it holds: an occurrence may fall due after the owner's check.

    Attributes:
        left_out_ms: see `Schedule.left_out_ms`.
        required_times: the occurrences that are or may be left out, if required work depends on them.
        is_silent: nobody need act, so the caution is neither reported nor refused.
    """

    caution: Caution
    from_ms: int = 0
    until_ms: int | None = None
    left_out_ms: int | None = None
    required_times: tuple[int, ...] | UnsetType = UNSET
    is_silent: bool | UnsetType = UNSET

    def holds_at(self, now_ms: int) -> bool:
        return self.from_ms <= now_ms and (self.until_ms is None or now_ms < self.until_ms)


class Served(Struct, frozen=True):
    """The served periods of a retimed schedule, for a commit from `from_ms` on. A later entry takes precedence."""

    schedule: str
    from_ms: int
    periods: tuple[ServedPeriod, ...]


class Omitted(Struct, frozen=True):
    """A period that a commit from `from_ms` on leaves without an occurrence.

    Attributes:
        is_lost: the new calendar's time in it precedes a restore. `omission` has that time instead of the former one.
        is_kept: it is required, or an earlier edit left it out. Of the others, only the first that holds is stored.
    """

    schedule: str
    omission: Omission
    from_ms: int = 0
    is_lost: bool = False
    is_kept: bool = False

    def holds_at(self, now_ms: int) -> bool:
        return self.is_lost or self.from_ms <= now_ms < self.omission.at_ms


class Withdrawal(Struct, frozen=True):
    """The skip of a period that a retiming left out, which a commit before `until_ms` gives an occurrence again."""

    schedule_id: str
    at_ms: int
    until_ms: int


class Retiming(Struct, frozen=True, omit_defaults=True):
    """What the owner needs, besides the stored schedules, to find a definition's cutover. The state machine ignores it.

    Attributes:
        source: the stored name of the schedule that the definition continues or, if it `is_replacement`, replaces.
        is_immediate: the former times stop at once.
        since_ms: the work had those times since then, although under another name.
        lost_ms: the spans of history that restores have lost, each from its backup until its restore.
    """

    source: tuple[str, str]
    is_replacement: bool = False
    is_immediate: bool = False
    since_ms: int | None = None
    lost_ms: tuple[tuple[int, int], ...] = ()


class Cutover(Struct, frozen=True, omit_defaults=True):
    """How a definition's times take over from the former ones.

    Attributes:
        anchor_ms: see `Schedule.anchor_ms`.
        expires_ms: an occurrence passes then, so the owner finds the cutover again before it proposes the apply.
        planned_ms: the replaced schedule has decided the occurrences up to here.
        lost_until_ms: the new times may have done the work of the occurrences up to here, before a restore.
        keeps_left_out: the rule has counted `Schedule.left_out_ms` as passed, so no new time takes its place.
    """

    retiming: Retiming
    splice: Splice
    anchor_ms: int
    expires_ms: int
    planned_ms: int = 0
    lost_until_ms: int = 0
    keeps_left_out: bool = False


class Review(Struct, frozen=True):
    """What the owner found in an apply by evaluating calendars and the caller's scope.

    Attributes:
        revision: of the state that it read.
        is_strict: refuse the apply if it has any caution, or if another apply has outdated the findings.
        more_frequent: the schedules that become due several times in a period that a manual run has done under `once`.
        until_ms: from then on the owner would refuse the apply, so a commit gets `stale_plan`.
        cutovers: by NAMESPACE/NAME. A change of times that has none takes effect at once.
        served: only 0.12.0 and earlier releases propose it, and `withdrawals`.
    """

    revision: int
    is_strict: bool = False
    findings: tuple[Finding, ...] = ()
    served: tuple[Served, ...] | UnsetType = UNSET
    omitted: tuple[Omitted, ...] | UnsetType = UNSET
    more_frequent: tuple[str, ...] | UnsetType = UNSET
    withdrawals: tuple[Withdrawal, ...] | UnsetType = UNSET
    until_ms: int | UnsetType = UNSET
    cutovers: dict[str, Cutover] | UnsetType = UNSET


class Replanned(Struct, frozen=True):
    """Where a schedule with `shift` continues after a change. The owner adds it as it proposes that change.

    A change that needs one is refused with `stale_plan` unless it has one for the stored definition.

    Attributes:
        schedule_revision: of the definition before the change; 0 for a new schedule.
        skipped: the occurrences that the change leaves out.
        served_until_ms: the former times remain responsible for the nominal times up to here. Only 0.12.0 and earlier
            releases set it.
    """

    schedule_id: str
    schedule_revision: int
    watermark_ms: int
    moves: Moves
    skipped: tuple[Missed, ...] = ()
    served_until_ms: int = 0


class Apply(Struct, frozen=True, tag="apply"):
    """Create, change, rename and prune definitions, all or none. It neither enables nor disables a schedule.

    Attributes:
        bounded: the caller is namespace-scoped, so quotas apply.
        force: run a past `at` even if another schedule ran the same target at that time.
        origin: without it, a stored definition keeps its source, and a new one has none.
        renamed_from: the former names of schedules, by NAMESPACE/NAME.
        affected: the other schedules that it is expected to rename or prune, or that required work stops following.
            The owner plans their due occurrences first. The state machine ignores it.
        withdrawn: without `pruning`, schedules that count as pruned for renames and cautions, but are not deleted.
        zone_offsets: by time zone, the `PinZone.offsets` for schedules with `once` that have none yet.
        successors: by ID, the new name of each `affected` schedule that `shift` concerns, or None if it is pruned.
            The owner needs it for `replanned`. The state machine ignores it.
        required_defaults: by ID, the new `required_by_default` of stored schedules. That alone is no edit, and it also
            changes for dependants that the apply omits.
    """

    operation: Operation
    pools: tuple[PoolSpec, ...]
    schedules: tuple[ScheduleSpec, ...]
    endpoints: tuple[EndpointSpec, ...] = ()
    bounded: bool = False
    force: bool | UnsetType = UNSET
    origin: Origin | UnsetType = UNSET
    pruning: Pruning | UnsetType = UNSET
    renamed_from: dict[str, tuple[str, ...]] | UnsetType = UNSET
    affected: tuple[tuple[str, str], ...] | UnsetType = UNSET
    withdrawn: tuple[tuple[str, str], ...] | UnsetType = UNSET
    review: Review | UnsetType = UNSET
    zone_offsets: dict[str, str] | UnsetType = UNSET
    successors: dict[str, str | None] | UnsetType = UNSET
    replanned: tuple[Replanned, ...] | UnsetType = UNSET
    required_defaults: dict[str, bool] | UnsetType = UNSET

    @property
    def cutovers(self) -> Mapping[str, Cutover]:
        return (self.review and self.review.cutovers) or {}


class SetEnabled(Struct, frozen=True, tag="set_enabled"):
    """Enable or disable future planning of one schedule.

    Attributes:
        catch_up: on enabling, apply the catch-up policy to occurrences from the disabled period.
        until_ms: when it is disabled: the time at which it is enabled again.
        hold: when it is disabled: none of its runs is claimed or permitted until it is enabled.
        is_withdrawal: it is disabled because its source no longer declares it, so nobody can have forgotten the pause.
    """

    operation: Operation
    namespace: str
    name: str
    enabled: bool
    catch_up: bool = False
    until_ms: int | UnsetType = UNSET
    hold: bool | UnsetType = UNSET
    replanned: Replanned | UnsetType = UNSET
    is_withdrawal: bool | UnsetType = UNSET


class EndPause(Struct, frozen=True, tag="end_pause"):
    """Enable a schedule whose `disable --until` has expired; refused (`not_yet`) otherwise."""

    schedule_id: str
    replanned: Replanned | UnsetType = UNSET


class SkipReplaced(Struct, frozen=True, tag="skip_replaced"):
    """Store the skips of up to `limit` past occurrences that manual runs have replaced, and that no plan records."""

    limit: int


class Delete(Struct, frozen=True, tag="delete"):
    """Delete a schedule, leaving a tombstone. Unfinished runs continue."""

    operation: Operation
    namespace: str
    name: str
    replanned: Replanned | UnsetType = UNSET


class DeleteEndpoint(Struct, frozen=True, tag="delete_endpoint"):
    """Delete an endpoint that no schedule and no open delivery names."""

    operation: Operation
    namespace: str
    name: str


class EnableEndpoint(Struct, frozen=True, tag="enable_endpoint"):
    """Enable an endpoint and reset its circuit breaker."""

    operation: Operation
    namespace: str
    name: str


class NamedOccurrence(Struct, frozen=True):
    """The occurrence of the period that a trigger names. Only the calendar can tell.

    Attributes:
        at_ms: its scheduled time, which the job receives.
        schedule_revision: the definition that the owner read; refused if it has changed.
        moved_ms: the time to which `shift` moves it, if that differs. The job receives it too.
    """

    at_ms: int
    utc_offset_s: int
    schedule_revision: int
    moved_ms: int | UnsetType = UNSET


class Trigger(Struct, frozen=True, tag="trigger"):
    """Create a manual run now, whose trigger id is the operation key.

    Attributes:
        concurrent: bypass the overlap policy; the run neither waits nor blocks others.
        params: the values as given; they are validated against the definition at commit time.
        force: the run launches even if its period of `once` is held.
        checked_until_ms: the end of the local date whose period the owner has checked. It is refused after that.
        replaces_ms: the time of that period's occurrence, if it has neither a run nor a skip yet.
        occurrence: set if the request names its period, which need not be the current one.
    """

    operation: Operation
    namespace: str
    name: str
    concurrent: bool = field(default=False, name="beside")
    params: dict[str, ParamValue] | UnsetType = UNSET
    force: bool | UnsetType = UNSET
    checked_until_ms: int | UnsetType = UNSET
    replaces_ms: int | UnsetType = UNSET
    occurrence: NamedOccurrence | UnsetType = UNSET


class Unplanned(Struct, frozen=True):
    """An occurrence that a backfill omits because the calendar excludes it."""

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

    Refused with `stale_plan` if the definition has changed since `schedule_revision`.

    Attributes:
        schedule_revision: revision that last changed the definition (not the row).
        instants: oldest first, none after the schedule's watermark.
        unplanned: excluded occurrences, which are only listed in the result.
        include_skipped: also run occurrences that were skipped, unless that was deliberate.
        force: also run occurrences that may have run but have no recorded launch.
        shifted: those of `instants` whose period may have been served at another time.
        repeats: those of `instants` that it omits, because it runs their period's occurrence from before a retiming.
        slices: where `instants` lie in skip ranges.
        succeeded: `force` also applies to occurrences whose work reported success.
        running: those of `instants` whose work a connected worker lists as running.
        mark: refuse if the work of `span_ms` has changed since then.
        span_ms: the requested range, with `mark`. `instants` may lack a time that has got a run meanwhile.
        is_single: the request names one time, so `force` also overrides the holder of its period.
        moved_ms: by nominal time, the moved times of `instants` under `shift`.
        once_decides: see `states.occurrence.Evidence`.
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
    succeeded: bool | UnsetType = UNSET
    running: tuple[int, ...] | UnsetType = UNSET
    mark: Mark | UnsetType = UNSET
    span_ms: tuple[int, int] | UnsetType = UNSET
    is_single: bool | UnsetType = UNSET
    moved_ms: dict[int, int] | UnsetType = UNSET
    once_decides: bool | UnsetType = UNSET
    repeats: tuple[int, ...] | UnsetType = UNSET


class Moved(Struct, frozen=True, gc=False):
    """The time to which `shift` moves an occurrence.

    Attributes:
        queues: no overlap policy drops it, because another runs on its day, or an edit has made it due at once.
    """

    due_ms: int
    queues: bool = False


class Materialise(Struct, frozen=True, gc=False, tag="materialise"):
    """One schedule's occurrences between two watermarks.

    Refused with `stale_plan` if the definition or watermark has changed, and with `not_yet` if it reaches into the
    future.

    Attributes:
        schedule_revision: revision that last changed the definition (not the row).
        after_ms: the watermark the plan starts from, exclusive.
        until_ms: the new watermark, inclusive.
        missed: skipped ranges, oldest first, disjoint from `due`.
        due: occurrences that run if the overlap policy allows, oldest first.
        caught_up: how many leading items of `due` are over a minute late; they queue under every overlap policy.
        starts_ms: the start time of each item of `due` after jitter; empty without jitter.
        deferred: how many trailing items of `due` meet the overlap policy as if they were in a later plan.
        moved: set for a schedule that `is_shifted`, with an entry for each item of `due`. All other times are nominal.
        missed_times: the occurrences inside `missed`, so that `once` can settle each period of a range on its own.
        last_deadline_ms: the start deadline of the last item of `due`, if it may start until the next occurrence.
    """

    schedule_id: str
    schedule_revision: int
    after_ms: int
    until_ms: int
    missed: tuple[Missed, ...]
    due: tuple[int, ...]
    caught_up: int = 0
    starts_ms: tuple[int, ...] = ()
    deferred: int | UnsetType = UNSET
    moved: tuple[Moved, ...] | UnsetType = UNSET
    missed_times: tuple[int, ...] | UnsetType = UNSET
    last_deadline_ms: int | UnsetType = UNSET

    def deadline_ms(self, at_ms: int) -> int | None:
        """Return the start deadline of an item of `due`, if it is not the usual one."""
        return self.last_deadline_ms if self.last_deadline_ms and at_ms == self.due[-1] else None


class RequireByTask(Struct, frozen=True, tag="require_by_task"):
    """Set or clear a schedule's `required_by_task`. That is no edit, so its `definition_revision` stays the same.

    Refused (`stale_plan`) unless `schedule_revision` is that of its current definition.
    """

    schedule_id: str
    schedule_revision: int
    is_required: bool


class PinZone(Struct, frozen=True, tag="pin_zone"):
    """Store the UTC offsets that a cron schedule is planned with.

    Refused (`stale_plan`) unless `schedule_revision` and `after_ms` match the row's definition and watermark.

    Attributes:
        offsets: opaque to the state machine; see `calendar.pinned_zone`.
    """

    schedule_id: str
    schedule_revision: int
    after_ms: int
    offsets: str


class Prune(Struct, frozen=True, tag="prune"):
    """Delete a schedule's expired history. Pruned times are never planned again.

    Attributes:
        before_ms: runs scheduled, triggered or finished later are kept.
        limit: maximum number of run, attempt and skip rows.
    """

    schedule_id: str
    before_ms: int
    limit: int


class Overdue(Struct, frozen=True, tag="overdue"):
    """Report a missed `expect` deadline; refused with `not_yet` if it is not due or was already reported."""

    schedule_id: str


class ClusterTrouble(Struct, frozen=True, tag="cluster_trouble"):
    """Report that a lasting cluster problem has begun or ended.

    Attributes:
        kind: `no_worker` for a pool with runs but no worker, `voter_away` for an unreachable voter.
        of: the pool or the voter.
    """

    kind: ClusterEventType
    of: str
    is_over: bool


class WorkStranded(Struct, frozen=True, tag="work_stranded"):
    """Report that a namespace's work has been unable to start for some time, or that this is over.

    Attributes:
        group: CAUSE/SUBJECT, such as `task/billing.charge`.
        count: the schedules, jobs and runs affected.
    """

    namespace: str
    group: str
    count: int
    is_over: bool


Ending = Literal["resolved", "paused", "removed", "expired", "stopped", "superseded"]
"""How an alert or one of its members ended. Only `resolved` means fixed."""


class AlertMember(Struct, frozen=True, gc=False):
    """A problem that an alert announced.

    Attributes:
        problem: see `owner.problems.problem_id`.
        seen_ms: the cluster time of the check that announced it.
        size: the least `Finding.size` since then.
        example: a run ID or NAMESPACE/NAME whose fate shows how it ended, or "".
    """

    problem: str
    seen_ms: int
    size: int
    example: str
    ending: Ending | None = None


class AlertUpdate(Struct, frozen=True):
    """Members to add to an alert or to replace in it, and details of its notification.

    Attributes:
        names: the work, hosts or workers that the page names. They are stored for the alert's ending.
    """

    members: tuple[AlertMember, ...] = ()
    is_reminder: bool = False
    ending: Ending | None = None
    run_id: str | None = None
    link: str | None = None
    names: str | UnsetType = UNSET


class ConditionChanged(Struct, frozen=True, tag="condition"):
    """Notify one rule, or the owner's log, that a condition has begun or is over.

    Attributes:
        rule_id: the rule's schedule ID; "" for the log.
        text: the cause and the next step, worded by the owner.
        is_immediate: cluster time may stand still, so the rule's notifications must not wait for it; for the log, no
            rule's.
        paged_daily: the keys of the problems that the rule has just been paged about, and may be only once a day.
    """

    rule_id: str
    name: str
    namespace: str
    subject: str
    is_over: bool
    severity: str = ""
    count: int = 1
    text: str = ""
    is_immediate: bool = False
    update: AlertUpdate | UnsetType = UNSET
    paged_daily: tuple[str, ...] | UnsetType = UNSET


ScheduleChange = Apply | SetEnabled | Delete | DeleteEndpoint | EnableEndpoint | Trigger | Backfill

ROUTES: Final = (
    DeclaredRoute(
        ENABLE_SCHEDULE,
        lambda operation, body: SetEnabled(operation, body.namespace, body.name, enabled=True, catch_up=body.catch_up),
    ),
    DeclaredRoute(DELETE_SCHEDULE, lambda operation, body: Delete(operation, body.namespace, body.name)),
    DeclaredRoute(ENABLE_ENDPOINT, lambda operation, body: EnableEndpoint(operation, body.namespace, body.name)),
    DeclaredRoute(DELETE_ENDPOINT, lambda operation, body: DeleteEndpoint(operation, body.namespace, body.name)),
)
