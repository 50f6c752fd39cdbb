"""The cluster version that each operation and field requires (cluster/DESIGN.md, Versions)."""

from collections.abc import Mapping
from typing import Final, get_args

from msgspec import UNSET, Struct
from msgspec.structs import replace

from fencepost.models.definitions import Caution
from fencepost.models.marks import Mark
from fencepost.models.once import Once
from fencepost.models.shift import Shift
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import (
    AdmitOp,
    AdoptOp,
    ClaimOp,
    FollowEdit,
    LoseOp,
    RecordRollback,
    RenderedNotification,
    ReportOp,
)
from fencepost.runner.checkpoint.ops.credential_ops import AddCredential, SetWorkerPools
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.job_ops import (
    CancelJob,
    JobQuota,
    PruneJobs,
    RescheduleJob,
    StartJobs,
    SubmitJob,
    TrackJobs,
)
from fencepost.runner.checkpoint.ops.management_ops import (
    AttestHostOp,
    AttestIncarnationOp,
    CancelOp,
    ForgetOperations,
    Line,
    MissedInstants,
    Note,
    Operation,
    PastSkips,
    Redeliver,
    Refuse,
    Rerun,
    ReserveKey,
    RetryNow,
    RewindClock,
)
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve, ResolveRange, SkipCut
from fencepost.runner.checkpoint.ops.schedule_ops import (
    AlertMember,
    AlertUpdate,
    Apply,
    Backfill,
    ConditionChanged,
    Delete,
    EndPause,
    Finding,
    Materialise,
    Moved,
    Omitted,
    PinZone,
    Pruning,
    Replanned,
    Review,
    Served,
    SetEnabled,
    SkipReplaced,
    SkipSlice,
    Trigger,
    WorkStranded,
)
from fencepost.runner.schedule_spec import (
    CONDITION,
    STRANDED,
    Every,
    Manual,
    Missed,
    Moves,
    Omission,
    OnEvents,
    Retry,
    ScheduleSpec,
    ServedPeriod,
)
from fencepost.worker.protocol import AnyReport, CannotTell, ConfirmStopped, Finish, Interruption, Quiet
from fencepost.worker.protocol.targets import PodTarget, SharedDefaults, TaskTarget, WebhookTarget

FIRST_VERSION: Final = 1

SINCE: Final[Mapping[type[Struct] | tuple[type[Struct], str], Feature]] = {
    SubmitJob: Feature.JOBS,
    (ForgetOperations, "events"): Feature.EVENTS_EXPIRE,
    JobQuota: Feature.JOB_QUOTAS,
    (SubmitJob, "quota"): Feature.JOB_QUOTAS,
    (SubmitJob, "in_batch"): Feature.ORDERED_JOB_WRITES,
    CancelJob: Feature.JOBS,
    StartJobs: Feature.JOBS,
    PruneJobs: Feature.JOBS,
    RescheduleJob: Feature.RESCHEDULED_JOBS,
    SetWorkerPools: Feature.WORKER_POOLS,
    RewindClock: Feature.CLOCK_REWIND,
    PodTarget: Feature.PODS,
    RecordRollback: Feature.ROLLBACK_HALT,
    PinZone: Feature.PINNED_OFFSETS,
    EndPause: Feature.TIMED_PAUSES,
    (SetEnabled, "until_ms"): Feature.TIMED_PAUSES,
    Manual: Feature.PARAMETERS,
    (ScheduleSpec, "params"): Feature.PARAMETERS,
    (Trigger, "params"): Feature.PARAMETERS,
    (Trigger, "force"): Feature.ONCE,
    (Trigger, "checked_until_ms"): Feature.ONCE,
    (Trigger, "replaces_ms"): Feature.ONCE,
    SkipReplaced: Feature.ONCE,
    (Materialise, "missed_times"): Feature.ONCE,
    (Backfill, "is_single"): Feature.ONCE,
    (AddCredential, "targets"): Feature.SCOPED_CREDENTIALS,
    (AddCredential, "rate_limit"): Feature.SCOPED_CREDENTIALS,
    (Operation, "targets"): Feature.SCOPED_CREDENTIALS,
    (Apply, "force"): Feature.ONE_SHOT_RUNS_ONCE,
    **{(Apply, name): Feature.DEPLOYMENTS for name in ("origin", "pruning", "renamed_from", "affected")},
    **{(Apply, name): Feature.CHECKED_DEPLOYMENTS for name in ("withdrawn", "review")},
    Refuse: Feature.STORED_REFUSALS,
    ReserveKey: Feature.STORED_REFUSALS,
    WorkStranded: Feature.STRANDED_WORK,
    ConditionChanged: Feature.CONDITIONS,
    (ConditionChanged, "update"): Feature.ALERT_MEMBERS,
    AlertUpdate: Feature.ALERT_MEMBERS,
    AlertMember: Feature.ALERT_MEMBERS,
    (AlertUpdate, "names"): Feature.QUEUED_EVENTS,
    (RenderedNotification, "listed"): Feature.QUEUED_EVENTS,
    SkipSlice: Feature.COVERAGE,
    (Backfill, "include_skipped"): Feature.COVERAGE,
    (Backfill, "force"): Feature.COVERAGE,
    (Backfill, "shifted"): Feature.COVERAGE,
    (Backfill, "slices"): Feature.COVERAGE,
    (Backfill, "succeeded"): Feature.BACKFILL_EVIDENCE,
    (Backfill, "running"): Feature.BACKFILL_EVIDENCE,
    (Rerun, "force"): Feature.RERUN_CHECKS_RESTORE,
    (Rerun, "timeout_ms"): Feature.RERUN_TIMEOUTS,
    (Rerun, "current"): Feature.QUEUED_RERUNS,
    (AdmitOp, "earlier"): Feature.RERUN_RECHECKS,
    (Materialise, "deferred"): Feature.DEFERRED_PLANS,
    RenderedNotification: Feature.STORED_FACTS,
    (ClaimOp, "notification"): Feature.STORED_FACTS,
    (LoseOp, "last_poll"): Feature.STORED_FACTS,
    (ReportOp, "rejected_by"): Feature.REJECTED_ARGUMENTS,
    (Line, "fields"): Feature.STORED_FACTS,
    (WebhookTarget, "method"): Feature.WEBHOOK_OPTIONS,
    (WebhookTarget, "secret_fields"): Feature.WEBHOOK_OPTIONS,
    (OnEvents, "service"): Feature.ALERT_SERVICES,
    (OnEvents, "all_namespaces"): Feature.GLOBAL_RULES,
    (ConfirmStopped, "result"): Feature.STOP_RESULTS,
    (Quiet, "interrupted"): Feature.STOP_RESULTS,
    Interruption: Feature.STOP_RESULTS,
    (Finish, "permanent"): Feature.PERMANENT_FAILURES,
    (Finish, "retry_excluded"): Feature.RETRY_EXCLUSIONS,
    (SetEnabled, "hold"): Feature.HELD_RUNS,
    (CancelOp, "only_pending"): Feature.CANCEL_IF_PENDING,
    (CancelJob, "only_pending"): Feature.CANCEL_JOB_IF_PENDING,
    (ClaimOp, "worker_pod"): Feature.WORKER_PODS,
    (ClaimOp, "host"): Feature.HOSTS,
    **{(report, "host"): Feature.HOSTS for report in get_args(AnyReport)},
    (Finish, "retry_in_ms"): Feature.TASK_RETRIES,
    (TaskTarget, "retry_on"): Feature.TASK_RETRIES,
    (TaskTarget, "unset"): Feature.UNSET_FIELDS,
    (ClaimOp, "without_unset"): Feature.UNSET_FIELDS,
    (TaskTarget, "defaults"): Feature.SHARED_DEFAULTS,
    (TaskTarget, "base64_args"): Feature.BASE64_ARGUMENTS,
    SharedDefaults: Feature.SHARED_DEFAULTS,
    (Retry, "jitter_ms"): Feature.TASK_RETRIES,
    (ConfirmStopped, "in_flight"): Feature.WORK_IN_FLIGHT,
    (Quiet, "in_flight"): Feature.WORK_IN_FLIGHT,
    (Finding, "required_times"): Feature.REQUIRED_WORK,
    (ScheduleSpec, "required"): Feature.REQUIRED_WORK,
    (RewindClock, "past"): Feature.REQUIRED_WORK,
    PastSkips: Feature.REQUIRED_WORK,
    FollowEdit: Feature.STRANDED_RUNS_FOLLOW,
    AdoptOp: Feature.ADOPTION,
    AttestHostOp: Feature.HOSTS,
    (AttestHostOp, "namespaces"): Feature.RESTRICTED_ATTESTATIONS,
    (AttestIncarnationOp, "namespaces"): Feature.RESTRICTED_ATTESTATIONS,
    Resolve: Feature.RESOLUTIONS,
    ResolveRange: Feature.RESOLUTIONS,
    SkipCut: Feature.RESOLUTIONS,
    (Rerun, "unless_resolved"): Feature.RESOLUTIONS,
    (ScheduleSpec, "idempotent"): Feature.IDEMPOTENT_WORK,
    (ScheduleSpec, "required_within_s"): Feature.LATE_WORK,
    TrackJobs: Feature.LATE_WORK,
    (AdmitOp, "idempotent"): Feature.IDEMPOTENT_WORK,
    (Finish, "failure_kind"): Feature.IDEMPOTENT_WORK,
    (Finish, "forbids_repeat"): Feature.IDEMPOTENT_WORK,
    (CannotTell, "process_exited"): Feature.IDEMPOTENT_WORK,
    RetryNow: Feature.RETRY_NOW,
    (Finish, "retry_request"): Feature.DECLARED_RETRIES,
    Mark: Feature.MARKS,
    (Rerun, "mark"): Feature.MARKS,
    (Rerun, "bulk_key"): Feature.MARKS,
    (Redeliver, "mark"): Feature.MARKS,
    (Backfill, "mark"): Feature.MARKS,
    (Backfill, "span_ms"): Feature.MARKS,
    Served: Feature.SERVED_PERIODS,
    ServedPeriod: Feature.SERVED_PERIODS,
    (ServedPeriod, "latest_local"): Feature.LATEST_LOCAL_TIMES,
    (Review, "served"): Feature.SERVED_PERIODS,
    (Caution, "skipped"): Feature.SERVED_PERIODS,
    (Caution, "last_skipped"): Feature.SERVED_PERIODS,
    (ResolveRange, "unless_resolved"): Feature.KEPT_RESOLUTIONS,
    (Every, "origin_ms"): Feature.INTERVAL_ORIGINS,
    (ClaimOp, "utc_offset_s"): Feature.LOCAL_TIMES,
    (Finish, "stop_cause"): Feature.STOP_CAUSES,
    (Quiet, "stop_cause"): Feature.STOP_CAUSES,
    (Finish, "killed_processes"): Feature.KILLED_LEFTOVERS,
    (CannotTell, "never_launched"): Feature.UNLAUNCHED_REPORTS,
    (Quiet, "never_launched"): Feature.UNLAUNCHED_REPORTS,
    (Pruning, "suspects"): Feature.SEARCHED_PRUNING,
    Once: Feature.ONCE,
    Omission: Feature.ONCE,
    Omitted: Feature.ONCE,
    (Review, "omitted"): Feature.ONCE,
    (Review, "more_frequent"): Feature.ONCE,
    (Finding, "is_silent"): Feature.ONCE,
    (Caution, "dates"): Feature.ONCE,
    (Apply, "zone_offsets"): Feature.ONCE,
    (ScheduleSpec, "once"): Feature.ONCE,
    Shift: Feature.SHIFT,
    (ScheduleSpec, "shift"): Feature.SHIFT,
    **dict.fromkeys((Moved, Moves, Replanned), Feature.SHIFT),
    **{(kind, "replanned"): Feature.SHIFT for kind in (Apply, Delete, EndPause, SetEnabled)},
    (Apply, "successors"): Feature.SHIFT,
    (Backfill, "moved_ms"): Feature.SHIFT,
    (MissedInstants, "moved_ms"): Feature.SHIFT,
    (Materialise, "moved"): Feature.SHIFT,
    (ResolveRange, "due_until_ms"): Feature.SHIFT,
}
"""The feature that introduced a struct or field. A field counts only when it is set."""
EVENTS_SINCE: Final[Mapping[str, Feature]] = {STRANDED: Feature.STRANDED_WORK, CONDITION: Feature.CONDITIONS}
"""The feature that introduced each event type that a rule can subscribe to."""
REASONS_SINCE: Final[Mapping[str, Feature]] = dict.fromkeys(
    ("no_business_day", "shift_removed", "retimed", "pruned"), Feature.SHIFT
)
"""The feature that introduced each reason that a plan can give for a skip."""
ROLES_SINCE: Final[Mapping[str, Feature]] = {"inspector": Feature.INSPECTORS}
"""The feature that introduced each role. An older owner could not revoke such a credential."""
_DISPENSABLE: Final[Mapping[type[Struct], tuple[str, ...]]] = {
    ReportOp: ("rejected_by",),
    AdmitOp: ("idempotent",),  # under its own `false`, the worker also reports the failures as permanent
    ClaimOp: ("host", "worker_pod", "utc_offset_s"),
    SubmitJob: ("quota", "in_batch"),
    ForgetOperations: ("events",),
    Rerun: ("unless_resolved",),  # earlier versions have no resolutions
}
_DISPENSABLE_IN_REPORTS: Final[Mapping[type[Struct], tuple[str, ...]]] = {
    ConfirmStopped: ("result", "in_flight"),
    # This leaves a plain proof: never a success, and never retried.
    Quiet: ("interrupted", "in_flight", "stop_cause", "never_launched"),
    # `permanent` decides alone
    Finish: ("retry_excluded", "failure_kind", "forbids_repeat", "retry_request", "killed_processes", "stop_cause"),
    CannotTell: ("process_exited", "never_launched"),  # leaves the attempt Unknown
}


def downgrade(op: Op, version: int) -> Op:
    """Remove dispensable fields that a cluster version lacks, so that the operation need not wait for the upgrade.

    A field that forbids or delays a launch is never dispensable. Its operation is denied, and the worker asks again.
    """
    for name in _DISPENSABLE.get(type(op), ()):
        if not SINCE[type(op), name].is_in(version):
            op = replace(op, **{name: UNSET})
    if type(op) is ReportOp:
        if isinstance(op.report, Finish) and op.report.forbids_repeat and not Feature.IDEMPOTENT_WORK.is_in(version):
            # The run cannot record its setting. A plain permanent failure keeps it out of bulk reruns in every release.
            op = replace(op, report=replace(op.report, retry_excluded=UNSET))
        kind = type(op.report)
        names = ("host", *_DISPENSABLE_IN_REPORTS.get(kind, ()))
        if isinstance(op.report, Finish) and op.report.retry_in_ms == op.report.retry_after_ms:
            names += ("retry_in_ms",)  # the older field, which is capped, holds the whole delay
        if lacking := {name: UNSET for name in names if not SINCE[kind, name].is_in(version)}:
            op = replace(op, report=replace(op.report, **lacking))
    match None if Feature.STORED_FACTS.is_in(version) else op:
        case ClaimOp():
            return replace(op, notification=UNSET)
        case LoseOp():
            return replace(op, last_poll=UNSET)
        case Note(lines):
            return Note(tuple(replace(line, fields=UNSET) for line in lines))
        case _:
            return op


def required_version(value: object) -> int:
    """Return the lowest cluster version that supports an operation and all its contents."""
    if isinstance(value, Struct):
        kind = type(value)
        fields = {name: getattr(value, name) for name in kind.__struct_fields__}
        if kind is TaskTarget:
            del fields["args"]  # plain JSON, which is slow to walk for every job of a held cluster
        features = (SINCE.get(kind), *(SINCE.get((kind, name)) for name, each in fields.items() if each is not UNSET))
        if isinstance(value, OnEvents):
            features += tuple(map(EVENTS_SINCE.get, value.kinds))
        elif isinstance(value, AddCredential):
            features += (ROLES_SINCE.get(value.role),)
        elif isinstance(value, Missed):
            features += (REASONS_SINCE.get(value.reason),)
        own = (feature.since for feature in features if feature is not None)
        return max((FIRST_VERSION, *own, *map(required_version, fields.values())))
    if isinstance(value, tuple | list | dict):
        return max(map(required_version, value.values() if isinstance(value, dict) else value), default=FIRST_VERSION)
    return FIRST_VERSION
