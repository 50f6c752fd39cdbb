"""Conditions of workers and pools."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Final

from msgspec.structs import replace

from fencepost.conditions import health
from fencepost.conditions.definition import SOON_S, Catalog, Finding
from fencepost.conditions.health import WorkerState
from fencepost.manual import cite
from fencepost.models.status.cluster import ALLOW_POOL_HINT, SERVE_POOL_HINT, StatusForm, WorkerForm
from fencepost.models.status.conditions import ConditionKey
from fencepost.models.wording import MAX_NAMED, abbreviate, format_duration, plural

LOW_DISK_BYTES: Final = 256 << 20
LOW_INODES: Final = 1_000

catalog: Final = Catalog()


@catalog.define(
    "worker_cut_off",
    "warning",
    subject="worker",
    cause="A worker reaches the responding voter but not the owner, and that voter cannot forward its requests.",
    next_step="Run `fencepost doctor` on the worker's host, and check the firewall and that `admission_urls` leads to"
    " the owner.",
    notify_after_s=None,
)
def _worker_cut_off(status: StatusForm) -> Iterator[Finding]:
    for name in health.cut_off_workers(status):
        yield Finding(f"Running, but cannot reach the owner, {status.owner}: {{}}.", name, label=name)


@catalog.define(
    "no_workers",
    "warning",
    subject="cluster",
    cause="No worker is connected.",
    next_step="Start a worker.",
)
def _no_workers(status: StatusForm) -> Iterator[Finding]:
    if status.workers == []:
        yield Finding(
            "No workers are connected, so no job can run.",
            next_step=_unseen_hint(status) or None,
            detail=health.describe_stranded(status.stranded or ()),
            names=abbreviate(health.unseen_workers(status)),
        )


@catalog.define(
    "worker_out_of_contact",
    "warning",
    subject="worker credential",
    cause="Every worker of a credential stopped polling without shutting down, and none is drained.",
    next_step="Restart the worker. If it is gone for good, retire it with `fencepost drain NAME`, and see"
    f" {cite('docs/incidents/host-lost.md')}.",
)
def _worker_out_of_contact(status: StatusForm) -> Iterator[Finding]:
    cut_off = health.cut_off_workers(status)
    holding = {
        name.partition("/")[0]: [health.unresolved_key(each)]
        for each in status.unresolved_hosts
        for name in each.workers
    }
    labels, last_seen = {}, {}
    for name, instances in health.workers_by_credential(status).items():
        if all(health.worker_state(worker, status) is WorkerState.OUT_OF_CONTACT for worker in instances):
            silent_s = min(worker.last_contact_s for worker in instances)
            labels[name] = f"{name} ({format_duration(silent_s)})"
            last_seen[name] = _before(status.checked_at or status.now, silent_s)
    labels |= {name: name for name in status.missing or ()}
    for name, label in labels.items():
        if name not in cut_off:
            yield Finding(
                "Out of contact: {}.",
                name,
                label=label,
                since=last_seen.get(name),
                explained_by=holding.get(name, ()),
                detail=health.describe_stranded(each for each in status.stranded or () if name in each.absent_workers),
            )


@catalog.define(
    "worker_refused",
    "warning",
    subject="worker credential",
    cause="The owner keeps refusing a worker: connections are scarce, its credential exceeds a limit, another process"
    " has its name, or its ledger (in its data directory) is from another cluster, or from a later restore of this one.",
    next_step=f"`fencepost status` gives the reason. For a ledger, see {cite('docs/incidents/disaster-recovery.md')}.",
)
def _worker_refused(status: StatusForm) -> Iterator[Finding]:
    for name, reason in (status.refused or {}).items():
        yield Finding(f"{name} is refused: {reason}.", name, next_step="")


@catalog.define(
    "worker_no_capacity",
    "warning",
    subject="worker",
    cause="A worker is idle, but offers no slots.",
    next_step="Check its log and disk space.",
)
def _worker_no_capacity(status: StatusForm) -> Iterator[Finding]:
    stopped = {report.worker for report in status.rollback_reports or ()}
    for worker in status.workers or ():
        if health.worker_state(worker, status) is WorkerState.NO_CAPACITY and worker.name not in stopped:
            disk = [ConditionKey("worker_disk", "", worker.host or worker.name)] if _is_disk_low(worker) else []
            causes = [*disk, ConditionKey("worker_refused", "", worker.name.partition("/")[0])]
            yield Finding(f"{worker.name} is idle but accepts no work.", worker.name, explained_by=causes)


def _is_disk_low(worker: WorkerForm) -> bool:
    return worker.free_bytes is not None and worker.free_bytes < LOW_DISK_BYTES


def _in_contact(status: StatusForm) -> Iterator[WorkerForm]:
    return (worker for worker in status.workers or () if not health.is_out_of_contact(worker, status))


def _in_contact_by_credential(status: StatusForm) -> dict[str, list[WorkerForm]]:
    """Group the workers whose reports are current. The others may have been replaced."""
    return health.workers_by_credential(replace(status, workers=list(_in_contact(status))))


@catalog.define(
    "worker_disk",
    "warning",
    subject="host",
    cause=f"A worker's data directory has less than {LOW_DISK_BYTES >> 20} MiB or {LOW_INODES:,} inodes free. Without"
    " space it accepts no work, and without inodes it cannot start commands.",
    next_step="Free space or files on that file system, or enlarge it. Workers evict their old output first,"
    " so look for other data.",
    notify_after_s=SOON_S,
)
def _worker_disk(status: StatusForm) -> Iterator[Finding]:
    for worker in _in_contact(status):
        if _is_disk_low(worker):
            left = f"{(worker.free_bytes or 0) >> 20} MiB"
        elif worker.free_inodes is not None and worker.free_inodes < LOW_INODES:
            left = plural(worker.free_inodes, "inode")
        else:
            continue
        yield Finding("Worker disk nearly full: {}.", worker.host or worker.name, label=f"{worker.name} ({left} free)")


@catalog.define(
    "worker_certificate",
    "warning",
    subject="worker credential",
    cause=f"The certificate that a worker will use at its next start expires within {health.CERTIFICATE_WARNING_DAYS}"
    " days. Either automatic renewal failed, or the worker has the renewed certificate only in memory. It would then"
    " restart with the old one, which a proxy or voter may refuse to renew once it has expired.",
    next_step=f"Check its log for renewal errors, or deploy a new certificate; see {cite('docs/operate/tls.md')}.",
)
def _worker_certificate(status: StatusForm) -> Iterator[Finding]:
    for name, instances in _in_contact_by_credential(status).items():
        days = min((each.certificate_days for each in instances if each.certificate_days is not None), default=None)
        if days is not None and days < health.CERTIFICATE_WARNING_DAYS:
            cause = f"Worker certificate {health.describe_expiry(days)}: {{}}."
            yield Finding(cause, name, label=name, explained_by=health.expiring_authority(days, status))


@catalog.define(
    "worker_failing",
    "critical",
    subject="host",
    cause="In the last 15 minutes, a worker failed three or more runs of one task in a row, which others completed."
    " Failures from before it was undrained do not count.",
    next_step="Drain it with `fencepost drain WORKER`, and compare its host with the others.",
    notify_after_s=SOON_S,
)
def _worker_failing(status: StatusForm) -> Iterator[Finding]:
    working = {worker.name: worker for worker in _in_contact(status) if not worker.drained}
    for each in status.failing_workers:
        if (worker := working.get(each.worker)) is not None:
            yield Finding(
                f"{worker.name} fails {each.namespace}/{each.work}, which other workers complete:"
                f" {plural(each.failed, 'run')} in a row.",
                worker.host or worker.name,
                next_step=f"See `fencepost show {each.run_id}`, and give it no more work with"
                f" `fencepost drain {worker.name}`.",
                count=each.failed,
            )


@catalog.define(
    "pool_denied",
    "warning",
    subject="worker credential",
    cause="A worker lists pools that its credential does not allow.",
    next_step="Allow them with `fencepost worker pools NAME POOL,...`.",
)
def _pool_denied(status: StatusForm) -> Iterator[Finding]:
    for name, instances in _in_contact_by_credential(status).items():
        if pools := sorted({pool for worker in instances for pool in worker.denied_pools}):
            cause = f"{name} lists pools that its credential does not allow ({abbreviate(pools)}): {ALLOW_POOL_HINT}."
            yield Finding(cause, name, next_step="")


@catalog.define(
    "pool_stalled",
    "critical",
    subject="pool",
    cause="Runs are waiting in a pool that has no ready worker.",
    next_step="Start or undrain a worker of the pool.",
)
def _pool_stalled(status: StatusForm) -> Iterator[Finding]:
    stranded = [each.subject if each.cause == "pool" else None for each in status.stranded or ()]
    for pool in health.stalled_pools(status) if status.workers else ():
        workers, fix = health.pool_workers(pool, status), ""
        drained = health.drained_workers(pool, status)
        if not workers and not any(pool in worker.denied_pools for worker in status.workers or ()):
            if pool in stranded[:MAX_NAMED] and not health.unseen_workers(status):
                continue  # `stranded` gives the same fix, with counts
            fix = _unseen_hint(status) or f"To serve the pool, {SERVE_POOL_HINT}."
        elif drained:
            fix = f"Drained: {abbreviate(drained)}. Resume with `fencepost undrain {drained[0]}`."
        causes = health.worker_faults(pool, status)
        if not drained:  # otherwise it is their cause, so that all namespaces share one alert
            unserved = (each for each in status.stranded or () if (each.cause, each.subject) == ("pool", pool))
            causes += [ConditionKey("stranded", each.namespace, f"pool/{pool}") for each in unserved]
        cause = f"Runs are waiting, but {health.pool_problem(pool, status)}."
        waiting = [each for each in status.stranded or () if each.runs and (each.pool or each.subject) == pool]
        yield Finding(
            cause,
            pool,
            next_step=fix,
            explained_by=causes,
            example=waiting[0].example if waiting else "",
            detail=health.describe_stranded(waiting),
        )


def _before(at: str, seconds: float) -> str:
    return (datetime.fromisoformat(at) - timedelta(seconds=seconds)).strftime("%Y-%m-%dT%H:%M:%SZ")


def _unseen_hint(status: StatusForm) -> str:
    """Return a sentence that names the unseen workers; empty if there are none."""
    names = health.unseen_workers(status)
    if len(names) == 1:
        return f"Start worker {names[0]}."
    return f"Start the workers that should be running: {abbreviate(names)}." if names else ""
