"""Builds a voter's status and worker responses."""

import sqlite3
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from msgspec.structs import asdict, replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.ports import PeerClock, Status
from fencepost.conditions.health import with_workers
from fencepost.models.common import MAX_LISTED
from fencepost.models.deliveries import NotifyForm
from fencepost.models.status.cluster import (
    BlockedPoolForm,
    CallerForm,
    FreezeForm,
    HeldUpForm,
    PlacesForm,
    RollbackForm,
    StatusForm,
    StrandedForm,
    UncalledForm,
    VoterForm,
    WorkerForm,
    WorkersForm,
)
from fencepost.models.status.conditions import FailingWorkerForm, UnappliedForm, UntrackedPodForm
from fencepost.models.wording import MAX_NAMED
from fencepost.runner.calendar import zones
from fencepost.runner.checkpoint.apply.recovery import backups
from fencepost.runner.checkpoint.apply.recovery.freeze import Freeze, current_freeze
from fencepost.runner.checkpoint.ops.job_ops import JobQuota
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts import open_alerts
from fencepost.runner.checkpoint.tables.alerts.notifications import uncovered_namespaces
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.status.failures import Failures
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.access.permissions import may_access, may_read_output
from fencepost.runner.management.api.ports import Contact, Owner
from fencepost.runner.management.api.recovery.unresolved import UnresolvedSearch
from fencepost.runner.management.api.status import measurements
from fencepost.runner.management.api.status.run_totals import run_totals
from fencepost.runner.management.forms.blocked import describe_problem
from fencepost.runner.owner.stranded import GroupKey, StrandedGroup
from fencepost.runner.schedule_spec import FullName
from fencepost.runner.workers.registry import credential_of
from fencepost.worker.protocol.declarations import MAX_CHECKED, Declarations
from fencepost.worker.protocol.resources import Resources
from fencepost.worker.protocol.slots import Places, Taken

DAY_MS: Final = 86_400_000
MAX_CLOCK_AGE_S: Final = 10.0
_LACKS_WORKER: Final = frozenset({"pool", "task", "kind", "user"})
"""The causes of stranded work that an absent worker can explain."""


@dataclass(slots=True)
class _ListCap:
    """Shortens lists, and records the names of those that had more."""

    limit: int
    truncated: set[str] = field(default_factory=set)

    def first[T](self, name: str, items: Iterable[T], limit: int | None = None) -> list[T]:
        rest = iter(items)
        found = list(islice(rest, limit or self.limit))
        self.truncated.update(name for _ in islice(rest, 1))
        return found


def workers_form(
    db: sqlite3.Connection,
    owner: Owner,
    principal: Principal,
    valid_workers: Mapping[str, Principal],
    limit: int = MAX_LISTED,
) -> WorkersForm:
    """Return the owner's view of its workers, stranded work, overloaded namespaces and clock state.

    It also lists refused workers and undrained ones that have not polled. The other lists stop at `limit`.

    Args:
        valid_workers: the valid worker credentials by name; other workers are omitted.
    """
    workers = [each for each in _worker_forms(db, owner) if _credential(each.name) in valid_workers]
    refused = {name: why for name, why in sorted(owner.refused_workers().items()) if name in valid_workers}
    unseen = sorted(
        {*valid_workers} - {_credential(each.name) for each in workers} - queries.drained_workers(db).keys()
    )
    groups = {key: group for key, group in owner.stranded(db).items() if may_access(principal, key.namespace)}
    cap = _ListCap(limit)
    unserved_tasks = cap.first("uncalled", _uncalled_forms(groups))
    absent = _absent_credentials(db, owner, valid_workers) if groups else []
    stranded = [
        _stranded_form(key, groups[key], absent)
        for waits in (False, True)  # two conditions, of which neither may displace the other
        for key in cap.first("stranded", [key for key in groups if (key.cause == "slots") == waits])
    ]
    visible = cap.first("overloaded", (each for each in owner.overloaded().items() if may_access(principal, each[0])))
    overloaded = {name: format_timestamp(since_ms // 1000 * 1000) for name, since_ms in visible}
    reports = [
        RollbackForm(name, report.evidence.kind, format_timestamp(report.detected_ms))
        for name, report in cap.first("rollback_reports", sorted(owner.rollback_reports().items()))
    ]
    connected = set(owner.fleet().worker_names())
    declaring = [each for each in owner.workers() if each.name in connected and _credential(each.name) in valid_workers]
    declared = dict(cap.first("declarations", _rolled_out(declaring), MAX_CHECKED))
    cap.truncated.update("declarations" for each in declaring if each.declared.is_truncated)
    unapplied = unapplied_forms(db, declared)
    lost, survey = open_alerts.logged_subjects(db, "worker_out_of_contact"), owner.last_survey()
    surveyed = None if survey is None else measurements.survey_form(survey, principal)
    return WorkersForm(
        workers=workers,
        unheard=unseen,
        refused=refused,
        uncalled=unserved_tasks,
        clock=owner.clock_state(),
        overloaded=overloaded,
        stranded=stranded,
        rollback_reports=reports,
        untracked_pods=cap.first("untracked_pods", _untracked_pod_forms(owner, principal)),
        unapplied=cap.first("unapplied", (each for each in unapplied if may_access(principal, each.namespace))),
        missing=[name for name in unseen if name in lost],
        survey=surveyed and replace(surveyed, calendars=cap.first("calendars", surveyed.calendars)),
        truncated=sorted(cap.truncated),
    )


def _untracked_pod_forms(owner: Owner, principal: Principal) -> Iterator[UntrackedPodForm]:
    for each in sorted(owner.untracked_pods(), key=lambda sighting: sighting.execution_id):
        if each.pod and may_access(principal, each.pod.namespace):
            yield UntrackedPodForm(run_id=each.run_id, attempt=each.attempt, **asdict(each.pod))


def _credential(worker: str) -> str:
    """Return the credential part of a worker name, `CREDENTIAL[/INSTANCE]`."""
    return worker.partition("/")[0]


def _uncalled_forms(groups: Mapping[GroupKey, StrandedGroup]) -> Iterator[UncalledForm]:
    for key, group in groups.items():
        yield from (UncalledForm(f"{key.namespace}/{name}", describe_problem(why)) for name, why in group.uncalled)


def _absent_credentials(db: sqlite3.Connection, owner: Owner, valid: Mapping[str, Principal]) -> list[Principal]:
    """Return the undrained worker credentials of which no instance is connected, ordered by name."""
    connected = {_credential(name) for name in owner.fleet().worker_names()}
    return [valid[name] for name in sorted(valid.keys() - connected - queries.drained_workers(db).keys())]


def _may_serve(worker: Principal, namespace: str, pool: str) -> bool:
    return may_access(worker, namespace) and (worker.pools is None or pool in worker.pools)


def _stranded_form(key: GroupKey, group: StrandedGroup, absent: Sequence[Principal]) -> StrandedForm:
    candidates = absent if key.cause in _LACKS_WORKER else ()
    return StrandedForm(
        **key._asdict(),
        schedules=group.counts["schedule"],
        jobs=group.counts["job"],
        runs=group.counts["run"],
        since=None if group.since_ms is None else format_timestamp(group.since_ms // 1000 * 1000),
        example=f"{key.namespace}/{group.example.name}",
        says=group.message,
        pool=group.example.pool,
        is_estimate=group.is_estimate,
        absent_workers=[each.name for each in candidates if _may_serve(each, key.namespace, group.example.pool)],
    )


def _blocked_pools(db: sqlite3.Connection, unresolved: UnresolvedSearch) -> Iterator[BlockedPoolForm]:
    limits = queries.pool_limits(db)
    for name, slots in sorted(unresolved.slots_by_pool.items()):
        # The first test spares a count of the pool's attempts, of which a restore may leave far more than its limit.
        if slots and name in limits and (slots >= limits[name] or _is_full(db, name)):
            yield BlockedPoolForm(name, limits[name], slots)


def _is_full(db: sqlite3.Connection, name: str) -> bool:
    pool = queries.pool(db, name)
    return pool is not None and pool.held >= pool.limit


def _worker_forms(db: sqlite3.Connection, owner: Owner) -> list[WorkerForm]:
    """Return a status form for each worker known to the owner, including its drain time and slot usage."""
    drained = {worker: format_timestamp(since_ms) for worker, since_ms in queries.drained_workers(db).items()}
    now_ms, is_time_ahead = queries.head(db).now_ms, owner.clock_state() == "clock_behind"
    return [
        WorkerForm(
            name=each.name,
            incarnation=each.incarnation,
            last_contact_s=round(each.last_contact_s, 3),
            drained=drained.get(each.name) or drained.get(_credential(each.name)),
            denied_pools=sorted(each.denied_pools),
            listed_pools=None if each.listed_pools is None else sorted(each.listed_pools),
            takes_nothing=each.takes_nothing,
            pools=None if each.pools is None else sorted(each.pools),
            places=[] if each.slot_limits is None else _slot_usage(each.slot_limits, each.taken),
            namespaces=None if each.namespaces is None else sorted(each.namespaces),
            host=each.host,
            free_bytes=None if left.free_mib is None else left.free_mib << 20,
            free_inodes=left.free_inodes,
            certificate_days=None
            if left.certificate_ends_ms is None or is_time_ahead
            else (left.certificate_ends_ms - now_ms) // DAY_MS,
        )
        for each in owner.workers()
        for left in (each.resources or Resources(),)
    ]


def _slot_usage(slots: Places, taken: Sequence[Taken]) -> list[PlacesForm]:
    """Return a worker's used and total slots per target kind, then per limited pool."""
    found = []
    for kind in (*sorted(slots.kinds), None):
        count = sum(each.count for each in taken if slots.group_of(each.kind, each.pool)[0] == kind)
        if kind is not None or slots.other or count:
            found.append(PlacesForm(kind, None, count, slots.of_kind(kind)))
    for pool, limit in sorted(slots.pools.items()):
        found.append(PlacesForm(None, pool, sum(each.count for each in taken if each.pool == pool), limit))
    return found


def clock_offsets_s(clocks: Iterable[PeerClock], wall_ms: int, mono_s: float) -> dict[str, float]:
    """Return how far each recently seen voter's clock is ahead of this one's."""
    recent = [each for each in clocks if mono_s - each.seen_mono_s <= MAX_CLOCK_AGE_S]
    return {each.name: round((each.wall_ms - wall_ms) / 1000 + mono_s - each.seen_mono_s, 3) for each in recent}


def _freeze_form(freeze: Freeze, principal: Principal) -> FreezeForm:
    """Describe a freeze. Its reason is shown only to principals that could read it in the audit log."""
    may_read = principal.namespaces is None and may_read_output(principal)
    return FreezeForm(format_timestamp(freeze.since_ms), freeze.by, freeze.because if may_read else None)


def _rollback_form(freeze: Freeze | None) -> RollbackForm | None:
    if freeze is None or (rollback := freeze.rollback) is None:
        return None
    return RollbackForm(rollback.worker, rollback.evidence, format_timestamp(rollback.detected_ms))


def _voter_forms(status: Status, clock_offsets: Mapping[str, float]) -> list[VoterForm]:
    """Describe each voter for the status response; `clock_offsets` holds clock offsets in seconds."""
    return [
        VoterForm(
            name=each.name,
            connected=each.connected,
            applied_index=each.applied_index,
            disk_id=each.disk_id or None,
            suffrage=each.suffrage or None,
            disk_low=each.low,
            disk_full=each.full,
            version=each.version or None,
            held_version=each.held_version,
            slow_sync_ms=each.slow_sync_ms,
            outdated=each.is_outdated,
            clock_ahead_s=clock_offsets.get(each.name),
            tzdata=each.tzdata or None,
            behind=each.behind,
            free_bytes=None if each.disk_bytes is None else each.disk_bytes[0],
            data_bytes=None if each.disk_bytes is None else each.disk_bytes[1],
            reusable_bytes=None if each.disk_bytes is None else each.disk_bytes[2],
        )
        for each in status.voters
    ]


def status_form(
    db: sqlite3.Connection,
    *,
    status: Status,
    clock_offsets: Mapping[str, float],
    owner: Owner,
    timing: Mapping[str, float],
    certificates: Mapping[str, int],
    principal: Principal,
    valid_workers: Mapping[str, Principal],
    unresolved: UnresolvedSearch,
    limit: int = MAX_LISTED,
) -> StatusForm:
    """Return this voter's status, before `with_measurements`. Owner-only fields may be null."""
    head, freeze, backup_ms = queries.head(db), current_freeze(db), backups.latest_backup_ms(db)
    namespaces = None if principal.namespaces is None else sorted(principal.namespaces)
    totals = run_totals(db, namespaces)
    cap = _ListCap(limit, {"runs"} if totals.is_capped else set())
    form = StatusForm(
        caller=CallerForm(principal.name, principal.role, namespaces),
        cluster_id=head.cluster_id,
        generation=head.generation,
        cluster_version=status.cluster_version,
        node=status.name,
        role=status.role,
        owner=owner.owner(),
        epoch=head.epoch,
        revision=head.revision,
        term=status.term,
        applied_index=status.applied_index,
        voters=_voter_forms(status, clock_offsets),
        workers=None,
        unheard=None,
        refused=None,
        uncalled=None,
        redirected=list(owner.redirected_workers()),
        runs=totals.by_state,
        waiting_pools=totals.waiting_pools,
        blocked_pools=[
            each for each in _blocked_pools(db, unresolved) if namespaces is None or each.name in totals.waiting_pools
        ],
        tzdata=zones.version(),
        clock=None,
        now=format_timestamp(head.now_ms),
        frozen=None if freeze is None else _freeze_form(freeze, principal),
        rollback=_rollback_form(freeze),
        backup=None if backup_ms is None else format_timestamp(backup_ms),
        timing=dict(timing),
        unresolved=unresolved.count,
        troubled=[],
        held_up=[],
        uncovered_namespaces=cap.first("uncovered_namespaces", uncovered_namespaces(db, namespaces, MAX_LISTED + 1)),
        truncated=sorted(cap.truncated),
        untold=[],
        trouble=status.trouble,
        certificates=dict(certificates),
    )
    return with_workers(form, workers_form(db, owner, principal, valid_workers, limit) if owner.is_owner else None)


def with_undelivered(
    form: StatusForm, endpoints: Sequence[HeldUpForm], rules: Sequence[NotifyForm], limit: int
) -> StatusForm:
    """Add up to `limit` blocked endpoints, and the rules whose notifications may be undelivered."""
    cap, by_name = _ListCap(limit, {*form.truncated}), {f"{each.namespace}/{each.name}": each for each in rules}
    return replace(
        form,
        held_up=cap.first("held_up", endpoints),
        truncated=sorted(cap.truncated),
        untold=[f"{name}: {each.says}" for name, each in by_name.items()],
        rule_endpoints={name: each.endpoint.rpartition("/")[2] for name, each in by_name.items() if each.endpoint},
    )


def with_unresolved(db: sqlite3.Connection, form: StatusForm, search: UnresolvedSearch) -> StatusForm:
    """Add the attempts that await an attestation, by host and by required work."""
    form = replace(form, unresolved_hosts=list(search.host_forms(db)), past_timeout=search.past_timeout_forms())
    truncated = sorted([*form.truncated, "unknown_required"]) if search.has_further_required else form.truncated
    return replace(form, unknown_required=search.first_required_forms(), truncated=truncated)


def with_measurements(
    db: sqlite3.Connection,
    form: StatusForm,
    principal: Principal,
    failures: Failures,
    limited: Mapping[str, JobQuota],
    *,
    wall_ms: int,
) -> StatusForm:
    """Add the measurements that only conditions need. Quotas apply to the `limited` namespaces."""
    now_ms = max(wall_ms, queries.head(db).now_ms)
    cap = _ListCap(MAX_LISTED, {*form.truncated})
    forgotten_ids = cap.first("forgotten_ids", measurements.forgotten_id_forms(db, principal, now_ms))
    return replace(
        form,
        contradicted=list(measurements.contradicted_forms(db, principal, MAX_LISTED)),
        failing_workers=[
            FailingWorkerForm(*each) for each in failures.workers if may_access(principal, each.namespace)
        ],
        quotas=list(measurements.quota_forms(db, limited, principal)),
        forgotten_ids=forgotten_ids,
        truncated=sorted(cap.truncated),
        notifies_conditions=open_alerts.has_global_subscriber(db) if principal.namespaces is None else None,
        checked_at=format_timestamp(now_ms),
    )


def unapplied_forms(
    db: sqlite3.Connection, modules_by_name: Mapping[FullName, tuple[str, ...]]
) -> Iterator[UnappliedForm]:
    """Yield each namespace that lacks schedules which workers' code declares.

    A name that was renamed or deleted has been applied. A worker that still declares it merely runs older code.
    """
    missing = defaultdict[str, list[str]](list)
    for namespace, name in sorted(schedule_lists.never_used(db, modules_by_name)):
        missing[namespace].append(name)
    for namespace, names in missing.items():
        yield UnappliedForm(namespace, len(names), names[:MAX_NAMED], [*modules_by_name[namespace, names[0]]])


def _rolled_out(connected: Iterable[Contact]) -> Iterator[tuple[FullName, tuple[str, ...]]]:
    """Yield the names that all workers of a credential declare, each with its modules.

    While those workers disagree, a deployment is under way, and its apply may be its last step.
    """
    versions = defaultdict[tuple[str, frozenset[str] | None], set[Declarations]](set)
    for worker in connected:
        versions[credential_of(worker.name), worker.namespaces].add(worker.declared)
    # A thousand hosts with a credential each usually run the same code.
    distinct = dict.fromkeys((frozenset(each), namespaces) for (_, namespaces), each in versions.items())
    for declarations, namespaces in distinct:
        modules = max(each.modules for each in declarations)
        for schedule in sorted(set.intersection(*(set(each.schedules) for each in declarations))):
            namespace, _, name = schedule.partition("/")
            if namespaces is None or namespace in namespaces:
                yield (namespace, name), modules
