"""The condition of runs whose outcome is unknown, with the work that they block."""

from collections.abc import Collection, Iterator, Sequence
from typing import Final

from fencepost.conditions import health
from fencepost.conditions.definition import RUN_RECOVER, SOON_S, Catalog, Finding
from fencepost.conditions.health import WorkerState
from fencepost.conditions.run_text import label_work, name_groups, name_job
from fencepost.models.outstanding.late import UnknownGroupForm
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ConditionKey, UnresolvedHostForm
from fencepost.models.wording import abbreviate, plural

NAME: Final = "unresolved"

catalog: Final = Catalog()


@catalog.define(
    NAME,
    "critical",
    subject="the host, or the schedule or task of required work",
    cause="Work is *unconfirmed*: nobody knows whether these runs have stopped, as when their worker is lost. Until it"
    " reports or a person attests, they can block their schedules and their groups of jobs, and keep their pools full.",
    next_step=RUN_RECOVER,
    notify_after_s=2 * SOON_S,
)
def _unresolved(status: StatusForm) -> Iterator[Finding]:
    yield from (_of_host(each, status) for each in status.unresolved_hosts)
    yield from (of_required_work(each, status) for each in status.unknown_required)
    for pool in status.blocked_pools:
        if not pool_holders(pool.name, status):  # they are in namespaces that the caller cannot see
            cause = (
                f"Pool {pool.name} is full, and runs with an unknown outcome occupy {plural(pool.unresolved, 'slot')}."
            )
            step = "Ask an operator of all namespaces to confirm them."
            yield Finding(cause, pool.name, problem="pool_blocked", next_step=step, count=pool.unresolved)


def _of_host(host: UnresolvedHostForm, status: StatusForm) -> Finding:
    place = host.host or host.workers[0]
    on_place = f" on {place}" if place else ""  # a restore's placeholders have neither host nor worker
    if pods := host.worker_pods:
        on_place = f" in {'pod' if len(pods) == 1 else 'pods'} {abbreviate(pods)}{on_place}"
    work = ", ".join(host.work) + (f" and {host.more_work} more" if host.more_work else "")
    if host.work and host.attempts == 1:
        namespace, _, task = host.work[0].partition("/")
        work = f"{job} ({task})" if (job := name_job(namespace, host.job_id)) else work
    blocked = describe_blocked(host.blocked_schedules, host.pools, status, host)
    workers = abbreviate([name for name in host.workers if name])
    return Finding(
        f"{plural(host.attempts, 'run')} with an unknown outcome{on_place}{work and f': {work}'}.{blocked}"
        + _advise_restart(host, status),
        place,
        count=host.attempts,
        run_id=host.run_id,
        detail=f"The latest is run {host.run_id}." + (workers and f" Workers: {workers}."),
        names=work and f"{work}{on_place}",
        began=host.claimed_at,
        at=host.since,
        awaits_decision=True,
        size=host.attempts,
    )


def _advise_restart(host: UnresolvedHostForm, status: StatusForm) -> str:
    """A worker that returns reports what its ledger shows, and nothing else runs its work meanwhile."""
    if not status.workers or host.worker_pods:  # `no_workers` has this advice, and Kubernetes restarts a pod
        return ""
    down = {each.name for each in status.workers if health.worker_state(each, status) is WorkerState.OUT_OF_CONTACT}
    names = [name for name in host.workers if name in down or name.partition("/")[0] in (status.unheard or ())]
    return f" Restart worker {abbreviate(names)} if you can." if names else ""


def of_required_work(group: UnknownGroupForm, status: StatusForm) -> Finding:
    """Report required work in its namespace too, whose rules do not receive the host's condition."""
    name, hosts = f"{group.namespace}/{group.name}", health.hosts_of(group.worker, status)
    schedules = [name for host in hosts if name in host.blocked_schedules]
    blocked = describe_blocked(schedules, [group.pool], status, group)
    return Finding(
        f"Required work has an unknown outcome: {{}}.{blocked}",
        group.name,
        group.namespace,
        label=label_work(group.namespace, group.name, group.count, "run", group.job_id),
        count=group.count,
        explained_by=[*map(health.unresolved_key, hosts), ConditionKey("past_timeout", group.namespace, group.name)],
        run_id=group.run_id,
        began=group.claimed_at,
        awaits_decision=True,
        size=group.count,
        pages_daily=group.is_by_default,
        pages_once=not group.has_reminders,
    )


def describe_blocked(
    schedules: Sequence[str],
    pools: Collection[str | None],
    status: StatusForm,
    runs: UnresolvedHostForm | UnknownGroupForm | None = None,
) -> str:
    """Return a sentence, with a leading space, on the work that waits for some runs; or nothing."""
    blocked = [f"later runs of {', '.join(schedules)}"] if schedules else []
    if runs and runs.blocked_groups:
        blocked.append(name_groups(runs.group_names, runs.blocked_groups))
    for pool in status.blocked_pools:
        if pool.name in pools:
            share = "" if pool.unresolved >= pool.limit else f"{pool.unresolved} of {pool.limit} slots of "
            blocked.append(f"{share}pool {pool.name}")
    return f" This blocks {' and '.join(blocked)}." if blocked else ""


def pool_holders(pool: str, status: StatusForm) -> list[ConditionKey]:
    """Return the conditions of the unconfirmed runs that hold slots of a pool."""
    hosts = [health.unresolved_key(each) for each in status.unresolved_hosts if pool in each.pools]
    stuck = (each for each in status.past_timeout if pool in each.pools)
    return [*hosts, *(ConditionKey("past_timeout", each.namespace, each.task) for each in stuck)]
