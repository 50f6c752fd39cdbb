"""Problems that need an operator, each with its fix. `status`, `top` and the console show the same list."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from fencepost.client import health
from fencepost.client.formatting import format_duration, plural
from fencepost.client.health import WorkerState
from fencepost.models.cluster import ALLOW_POOL_HINT, SERVE_POOL_HINT, StatusForm, StrandedForm

MAX_LISTED: Final = 5
RESTORE_WARNING: Final = (
    "this cluster was restored from a backup; jobs started between the backup and the restore are not listed,"
    " even if they are still running (see docs/how-to/disaster-recovery.md)"
)


class HealthProblem(NamedTuple):
    """A problem's code, for filtering, and its message, with commands in backticks."""

    code: str
    message: str


def cluster_problems(status: StatusForm) -> Iterator[HealthProblem]:
    """Yield a problem for a freeze and those of voters, disks, certificates, clocks, workers, pools, tasks and load."""
    if frozen := status.frozen:
        reason = f" ({frozen.because})" if frozen.because else ""
        yield HealthProblem(
            "frozen",
            f"Frozen since {frozen.since} by {frozen.by}{reason}: no new runs start. Resume with `fencepost unfreeze`.",
        )
    if status.trouble:
        yield HealthProblem("not_ready", f"{status.node} is not ready: {status.trouble}")
    for check in (
        _rejected_disks,
        _unreachable_voters,
        _certificate_problems,
        _clock_problems,
        _disk_space_problems,
        _worker_problems,
        _pool_problems,
        _task_problems,
    ):
        yield from check(status)
    if status.overloaded:
        names = abbreviate([f"{name} (since {since})" for name, since in status.overloaded.items()])
        yield HealthProblem(
            "overloaded",
            f"Overloaded namespaces: {names}. Their runs start late or are skipped. Reduce their load or add capacity;"
            " see docs/how-to/overload.md.",
        )


def job_problems(status: StatusForm) -> Iterator[HealthProblem]:
    """Yield the problems of runs, schedules, endpoints and notifications."""
    if status.unresolved:
        yield HealthProblem(
            "unresolved", f"{plural(status.unresolved, 'run')} with an unknown outcome. See `fencepost unknown`."
        )
    if status.troubled:
        names = abbreviate([f"{schedule.name} ({schedule.by})" for schedule in status.troubled])
        yield HealthProblem("unhealthy_schedules", f"Unhealthy schedules: {names}. See `fencepost schedules`.")
    for endpoint in status.held_up[:MAX_LISTED]:
        waiting = plural(endpoint.waiting, "delivery", "deliveries")
        subject = f"{waiting} waiting for endpoint" if endpoint.waiting else "Failing endpoint"
        yield HealthProblem("endpoint", f"{subject} {endpoint.name}: {endpoint.says}.")
    if more := status.held_up[MAX_LISTED:]:
        yield HealthProblem("endpoint", f"{plural(len(more), 'more endpoint')} affected. See `fencepost endpoints`.")
    for rule in status.untold:
        yield HealthProblem("notification", f"Notification delivery unconfirmed: {rule}")


def stranded_problems(groups: Sequence[StrandedForm], limit: int | None = None) -> Iterator[HealthProblem]:
    """Yield a problem for each group of work that cannot start, summarizing those beyond `limit`."""
    for each in groups[:limit]:
        counts = {"schedule": each.schedules, "scheduled job": each.jobs, "run": each.runs}
        work = ", ".join(plural(count, noun) for noun, count in counts.items() if count)
        subject = f"{work} in {each.namespace} ({'such as ' if sum(counts.values()) > 1 else ''}{each.example})"
        if each.cause == "slots":
            yield HealthProblem("long_wait", f"Long wait since {each.since}: {subject} {each.says}.")
        else:
            yield HealthProblem("stranded", f"{subject} cannot start: {each.says}.")
    if limit is not None and (more := groups[limit:]):
        code = "long_wait" if all(each.cause == "slots" for each in more) else "stranded"
        yield HealthProblem(
            code, f"{plural(len(more), 'more group')} of work cannot start. See `fencepost status --json`."
        )


def abbreviate(names: Sequence[str]) -> str:
    """Join the first few names and count the rest."""
    return ", ".join(names[:MAX_LISTED]) + (f" and {len(names) - MAX_LISTED} more" if len(names) > MAX_LISTED else "")


def describe_seeking_owner(status: StatusForm) -> str:
    """Return the headline for a replacement or replaced voter that knows no owner, without a final period."""
    if health.is_replaced(status):
        return f"This {status.node} was replaced and cannot see the cluster"
    return f"{status.node} is a replacement and has not found the owner yet"


def describe_no_owner(status: StatusForm) -> str:
    """State what follows from the responding voter seeing no owner. Voters that it cannot reach may have one."""
    if health.may_have_unseen_owner(status):
        return "No new runs start, unless the voters that it cannot reach have an owner."
    return "No new runs start."


def describe_tolerance(quorum: health.Quorum) -> str:
    """State how many more voters may fail, without a final period."""
    if quorum.unknown:
        return "Voter failures tolerated: unknown until this voter is accepted"
    caveat = ", assuming that low disks are full" if quorum.unconfirmed else ""
    return f"Voter failures tolerated: {quorum.failures_tolerated}{caveat}"


def _rejected_disks(status: StatusForm) -> Iterator[HealthProblem]:
    """Yield one problem if any disks are not accepted: either mixed restores or a pending replacement."""
    rejected = [voter.name for voter in status.voters if voter.suffrage == "not_accepted"]
    names = ", ".join(rejected)
    if names and status.node not in rejected and status.owner is None and status.generation > 1:
        yield HealthProblem(
            "mixed_restores",
            f"{names}: from a different restore than {status.node}. Keep the data directories of one restore and copy"
            " each to its host; see docs/how-to/disaster-recovery.md.",
        )
    elif names:
        yield HealthProblem(
            "disk_not_accepted", f"Replacement disk not yet accepted: {names}. See docs/how-to/replace-a-voter.md."
        )


def _unreachable_voters(status: StatusForm) -> Iterator[HealthProblem]:
    names = ", ".join(voter.name for voter in status.voters if not voter.connected)
    if not names or health.is_replaced(status):
        return
    if health.is_joining(status):
        yield HealthProblem(
            "replacement_not_connected",
            f"{status.node} has not connected to {names} yet. Run `fencepost doctor` on its host to check the"
            " connections, and `fencepost status` on another voter's host for the state of the cluster.",
        )
        return
    quorum, impact = health.quorum(status), ""
    if status.owner is None:
        impact = f" An election needs {quorum.required} of {quorum.total} voters, and a new cluster needs all."
    elif quorum.is_lost:
        impact = f" {status.node} cannot reach a majority."
    elif not quorum.failures_tolerated:
        impact = " One more failure can stop all scheduling."
    fix = "Restart the runner or fix the network. If a disk or host is lost, see docs/how-to/replace-a-voter.md."
    yield HealthProblem("voter_unreachable", f"Voter unreachable: {names}.{impact} {fix}")


def _certificate_problems(status: StatusForm) -> Iterator[HealthProblem]:
    for holder, days in status.certificates.items():
        if days >= health.CERTIFICATE_WARNING_DAYS:
            continue
        expiry = f"expires in {plural(days, 'day')}" if days > 0 else "has expired or expires today"
        if holder == "authority":
            message = f"The CA certificate {expiry}, and all others with it. See docs/how-to/tls.md to replace it."
        else:
            message = f"The certificate of {holder} {expiry}. Check the log of {status.node} for renewal errors."
        yield HealthProblem("certificate", message)


def _clock_problems(status: StatusForm) -> Iterator[HealthProblem]:
    """Yield a problem if scheduling is paused because the clocks jumped or are behind."""
    if status.clock == "clock_stepped":
        yield HealthProblem(
            status.clock,
            "The clocks jumped (clock_stepped): scheduling is paused. Compare `date -u` on the voters with a trusted"
            " clock and fix any that is wrong. If they are correct, run `fencepost clock accept`; it cannot be undone.",
        )
    elif status.clock == "clock_behind":
        yield HealthProblem(
            status.clock,
            f"The clocks are behind the recorded time (clock_behind): scheduling is paused until {status.now}."
            " Fix any that is wrong. If they are correct, use `fencepost trigger` for urgent jobs.",
        )


def _disk_space_problems(status: StatusForm) -> Iterator[HealthProblem]:
    """Yield a problem for voters with full disks and another for those with nearly full disks, if any."""
    if full := ", ".join(voter.name for voter in status.voters if voter.disk_full):
        yield HealthProblem(
            "disk_full", f"Disk full: {full}. A voter cannot lead, vote or replicate until you free space."
        )
    if low := ", ".join(voter.name for voter in status.voters if voter.disk_low and not voter.disk_full):
        impact = " No new runs start; delete, disable, cancel and attest still work."
        yield HealthProblem("disk_low", f"Disk nearly full: {low}.{impact if health.disks_block_work(status) else ''}")


def _worker_problems(status: StatusForm) -> Iterator[HealthProblem]:
    """Yield problems if there are no workers, or some are out of contact, refused or without capacity."""
    if cut_off := health.cut_off_workers(status):
        yield HealthProblem(
            "worker_cut_off",
            f"Running, but cannot reach the owner, {status.owner}: {abbreviate(cut_off)}. Run `fencepost doctor` on"
            f" the worker's host, and check the firewall and that `admission_urls` leads to {status.owner}.",
        )
    if status.workers == []:
        yield HealthProblem("no_workers", f"No workers are connected, so no job can run.{_unseen_hint(status)}")
    lost = [
        f"{name} ({format_duration(min(worker.last_contact_s for worker in instances))})"
        for name, instances in health.workers_by_credential(status).items()
        if all(health.worker_state(worker, status) is WorkerState.OUT_OF_CONTACT for worker in instances)
        and name not in cut_off
    ]
    if lost:
        fix = "Restart the worker" + ("; its report may resolve Unknown runs" if status.unresolved else "")
        yield HealthProblem(
            "worker_out_of_contact",
            f"Out of contact: {abbreviate(lost)}. {fix}. If its host is lost, see docs/recovery.md.",
        )
    for name, reason in (status.refused or {}).items():
        yield HealthProblem("worker_refused", f"{name} is refused: {reason}.")
    for worker in status.workers or ():
        if health.worker_state(worker, status) is WorkerState.NO_CAPACITY:
            yield HealthProblem(
                "worker_no_capacity", f"{worker.name} is idle but accepts no work. Check its log and disk space."
            )


def _pool_problems(status: StatusForm) -> Iterator[HealthProblem]:
    """Yield problems for pools that a worker's credential denies, and for pools whose runs cannot start."""
    denied = set[str]()
    for name, instances in health.workers_by_credential(status).items():
        if pools := sorted({pool for worker in instances for pool in worker.denied_pools}):
            denied.update(pools)
            message = f"{name} lists pools that its credential does not allow ({abbreviate(pools)})"
            yield HealthProblem("pool_denied", f"{message}: {ALLOW_POOL_HINT}.")
    for full in status.blocked_pools:
        impact = ", so no other run can start in it" if full.unresolved >= full.limit else ""
        yield HealthProblem(
            "pool_blocked",
            f"Pool {full.name} is full (limit {full.limit}), and runs with an unknown outcome hold"
            f" {plural(full.unresolved, 'slot')}{impact}. Resolve them with `fencepost unknown`, or raise the limit.",
        )
    counted = {each.subject for each in (status.stranded or [])[:MAX_LISTED] if each.cause == "pool"}
    for pool in status.waiting_pools:
        if (problem := health.pool_problem(pool, status)) is None:
            continue
        workers, fix = health.pool_workers(pool, status), ""
        drained = [worker.name for worker in workers if worker.drained and not health.is_out_of_contact(worker, status)]
        if not workers and pool not in denied:
            if pool in counted and not health.unseen_workers(status):
                continue  # `_task_problems` gives the same fix, with counts
            fix = f" To serve the pool, {SERVE_POOL_HINT}.{_unseen_hint(status)}"
        elif drained:
            fix = f" Drained: {abbreviate(drained)}. Resume with `fencepost undrain {drained[0]}`."
        yield HealthProblem("pool_stalled", f"Runs are waiting, but {problem}.{fix}")


def _task_problems(status: StatusForm) -> Iterator[HealthProblem]:
    """Yield problems for work that cannot start. Older owners report only tasks that no worker can call."""
    if status.stranded is not None:
        # Without any worker, the problem `no_workers` covers every pool.
        groups = [each for each in status.stranded if status.workers or each.cause != "pool"]
        yield from stranded_problems(groups, MAX_LISTED)
        return
    blocked = status.uncalled or []
    for each in blocked[:MAX_LISTED]:
        yield HealthProblem("no_task", f"{each.name} cannot run: {each.says}.")
    if more := blocked[MAX_LISTED:]:
        yield HealthProblem(
            "no_task", f"{len(more)} more cannot run. See `fencepost schedules` and `fencepost jobs --state Pending`."
        )


def _unseen_hint(status: StatusForm) -> str:
    """Return a sentence, with a leading space, that names the unseen workers; empty if there are none."""
    names = health.unseen_workers(status)
    return f" Not seen: {abbreviate(names)}; start any that should be running." if names else ""
