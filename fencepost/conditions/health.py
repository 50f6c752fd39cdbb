"""The state of the quorum, the workers and the pools, computed from a status response."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import Enum
from math import inf
from typing import Final

from msgspec.structs import asdict, replace

from fencepost.manual import cite
from fencepost.models.status.cluster import StatusForm, StrandedForm, WorkerForm, WorkersForm
from fencepost.models.status.conditions import ConditionKey, UnresolvedHostForm
from fencepost.models.wording import abbreviate, plural

CERTIFICATE_WARNING_DAYS: Final = 60
CLOCK_HALTS: Final = (ConditionKey("clock_stepped"), ConditionKey("clock_behind"))
RESTORE_WARNING: Final = (
    "this cluster was restored from a backup; jobs started between the backup and the restore are not listed,"
    f" even if they are still running (see {cite('docs/incidents/disaster-recovery.md')})"
)


@dataclass(frozen=True, slots=True)
class Quorum:
    """Voter counts.

    Attributes:
        available: voters that are known to be able to vote and replicate.
        unconfirmed: other voters that can, unless their low disks are full.
        unknown: other voters whose voting rights a replacement has not learned yet.
    """

    total: int
    available: int
    unconfirmed: int = 0
    unknown: int = 0

    @property
    def required(self) -> int:
        """The size of a majority."""
        return self.total // 2 + 1

    @property
    def is_lost(self) -> bool:
        """Whether a majority is definitely unavailable."""
        return self.available + self.unconfirmed + self.unknown < self.required

    @property
    def failures_tolerated(self) -> int:
        """How many more voters can fail without losing the majority; a lower bound if any is unconfirmed."""
        return max(0, self.available - self.required)


class WorkerState(Enum):
    """Whether a worker accepts work. The values are display labels."""

    READY = "Ready"
    DRAINED = "Drained"
    OUT_OF_CONTACT = "Out of contact"
    NO_CAPACITY = "No capacity"
    NOT_SEEN = "Not seen"


def can_vote(*, connected: bool, suffrage: str | None, disk_full: bool, behind: bool) -> bool:
    """Return whether a voter counts toward the quorum: connected, with voting rights, disk space and a current log."""
    return connected and suffrage == "voter" and not disk_full and not behind


def quorum(status: StatusForm) -> Quorum:
    """Count the voters as the responding voter sees them.

    Only the leader learns that a peer's disk is full. A follower sees it as low, so such a peer is unconfirmed.
    """
    voting = [
        voter
        for voter in status.voters
        if can_vote(connected=voter.connected, suffrage=voter.suffrage, disk_full=voter.disk_full, behind=voter.behind)
    ]
    low = sum(voter.disk_low for voter in voting if voter.name not in {status.node, status.owner})
    unconfirmed = 0 if status.node == status.owner else low
    unknown = sum(voter.suffrage == "unknown" for voter in status.voters)
    return Quorum(len(status.voters), len(voting) - unconfirmed, unconfirmed, unknown)


def is_joining(status: StatusForm) -> bool:
    """Return whether the responding voter is a replacement that does not vote yet, and so may lack a full view."""
    return any(each.name == status.node and each.suffrage in {"not_accepted", "catching_up"} for each in status.voters)


def is_replaced(status: StatusForm) -> bool:
    """Return whether the others reject the responding voter because its disk was replaced."""
    return f"this disk of {status.node} was replaced" in (status.trouble or "")


def is_seeking_owner(status: StatusForm) -> bool:
    """Return whether the responding voter is a replacement, or replaced, and knows no owner where there may be one."""
    return status.owner is None and (is_joining(status) or is_replaced(status))


def may_have_unseen_owner(status: StatusForm) -> bool:
    """Return whether the responding voter knows no owner, and cannot reach a voter that may be one."""
    return status.owner is None and not all(voter.connected for voter in status.voters)


def disks_block_work(status: StatusForm) -> bool:
    """Return whether fewer than a majority of voters have the disk space for new work."""
    return sum(not voter.disk_low for voter in status.voters) < quorum(status).required


def with_workers(status: StatusForm, workers: WorkersForm | None) -> StatusForm:
    """Return a copy of a voter's status with the fields that only the owner knows; the same status for None."""
    if workers is None:
        return status
    return replace(status, **asdict(workers) | {"truncated": sorted({*status.truncated, *workers.truncated})})


def is_out_of_contact(worker: WorkerForm, status: StatusForm) -> bool:
    """Return whether a worker has exceeded `contact_s`, after which the owner treats its attempts as lost."""
    return worker.last_contact_s >= status.timing.get("contact_s", inf)


def worker_state(worker: WorkerForm, status: StatusForm) -> WorkerState:
    """Return the first state that applies: drained, out of contact, without capacity, or ready.

    Drained comes first, because a drained worker may be stopped on purpose.
    """
    if worker.drained:
        return WorkerState.DRAINED
    if is_out_of_contact(worker, status):
        return WorkerState.OUT_OF_CONTACT
    return WorkerState.NO_CAPACITY if worker.takes_nothing else WorkerState.READY


def workers_by_credential(status: StatusForm) -> dict[str, list[WorkerForm]]:
    """Group the workers; instances that share a credential are named `CREDENTIAL/INSTANCE`."""
    groups: dict[str, list[WorkerForm]] = {}
    for worker in status.workers or ():
        groups.setdefault(worker.name.partition("/")[0], []).append(worker)
    return groups


def unseen_workers(status: StatusForm) -> list[str]:
    """Return the workers that have a valid credential and have not contacted the current owner, for no known reason."""
    explained = {*(status.refused or ()), *status.redirected, *(status.missing or ())}
    return [name for name in status.unheard or () if name not in explained]


def cut_off_workers(status: StatusForm) -> list[str]:
    """Return the workers that reach the responding voter but not the owner."""
    in_contact = {
        name
        for name, instances in workers_by_credential(status).items()
        if not all(is_out_of_contact(worker, status) for worker in instances)
    }
    return [] if status.workers is None else [name for name in status.redirected if name not in in_contact]


def pool_workers(pool: str, status: StatusForm) -> Sequence[WorkerForm]:
    """Return the workers that serve a pool, in any state."""
    return [worker for worker in status.workers or () if worker.pools is None or pool in worker.pools]


def pool_problem(pool: str, status: StatusForm | None) -> str | None:
    """Explain why no worker accepts a pool's runs; None if one does, or if no workers are known at all."""
    if status is None or not status.workers:
        return None
    workers = pool_workers(pool, status)
    if any(worker_state(worker, status) is WorkerState.READY for worker in workers):
        return None
    return f"no worker in pool {pool} is ready" if workers else f"no worker serves pool {pool}"


def stalled_pools(status: StatusForm) -> list[str]:
    """Return the pools that have waiting runs and no ready worker; none if the workers are unknown."""
    ready = [each.pools for each in status.workers or () if worker_state(each, status) is WorkerState.READY]
    if status.workers is None or None in ready:
        return []
    served = {pool for pools in ready for pool in pools or ()}
    return [pool for pool in status.waiting_pools if pool not in served]


def describe_seeking_owner(status: StatusForm) -> str:
    """Return the headline for a replacement or replaced voter that knows no owner, without a final period."""
    if is_replaced(status):
        return f"This {status.node} was replaced and cannot see the cluster"
    return f"{status.node} is a replacement and has not found the owner yet"


def describe_no_owner(status: StatusForm) -> str:
    """State what follows from the responding voter seeing no owner. Voters that it cannot reach may have one."""
    exception = ", unless the voters that it cannot reach have an owner" if may_have_unseen_owner(status) else ""
    return f"No new runs start{exception}.{_describe_slow_disks(status)}"


def _describe_slow_disks(status: StatusForm) -> str:
    """Return sentences, with a leading space, on the disks that can prevent an election; otherwise nothing."""
    slow = [f"{each.slow_sync_ms / 1000:.1f} s on {each.name}" for each in status.voters if each.slow_sync_ms]
    if not slow:
        return ""
    return (
        f" Slow disks can make elections time out, and the last sync took {', '.join(slow)}."
        " Reduce the load on those disks, or use faster ones."
    )


def describe_tolerance(quorum: Quorum) -> str:
    """State how many more voters may fail, without a final period."""
    if quorum.unknown:
        return "Voter failures tolerated: unknown until this voter is accepted"
    caveat = ", assuming that low disks are full" if quorum.unconfirmed else ""
    return f"Voter failures tolerated: {quorum.failures_tolerated}{caveat}"


def describe_expiry(days: int) -> str:
    """Return the predicate of a sentence about a certificate with this many days left."""
    return f"expires in {plural(days, 'day')}" if days > 0 else "has expired or expires today"


def expiring_authority(days: int, status: StatusForm) -> list[ConditionKey]:
    """Return the CA's condition if it is why a certificate with this many days left cannot be renewed."""
    return [ConditionKey("certificate", "", "authority")] if status.certificates.get("authority", inf) <= days else []


def worker_faults(pool: str, status: StatusForm) -> list[ConditionKey]:
    """Return the conditions of workers that would explain why a pool has none that is ready."""
    found = [ConditionKey("no_workers")]
    for worker in status.workers or ():
        credential = worker.name.partition("/")[0]
        if pool in worker.denied_pools:
            found.append(ConditionKey("pool_denied", "", credential))
        elif not worker.drained and (worker.pools is None or pool in worker.pools):
            found.append(ConditionKey("worker_out_of_contact", "", credential))
            found += [ConditionKey(name, "", worker.name) for name in ("worker_no_capacity", "rollback_reported")]
    return found


def drained_workers(pool: str, status: StatusForm) -> list[str]:
    """Return the names of a pool's workers that are drained and in contact."""
    return [each.name for each in pool_workers(pool, status) if each.drained and not is_out_of_contact(each, status)]


def halts(status: StatusForm) -> list[ConditionKey]:
    """Return the conditions that would keep every run from starting."""
    low = [each.name for each in status.voters if each.disk_low] if disks_block_work(status) else []
    disks = [ConditionKey(name, "", voter) for voter in low for name in ("disk_low", "disk_full")]
    return [ConditionKey("rollback"), *CLOCK_HALTS, *disks, ConditionKey("frozen")]


def unresolved_key(host: UnresolvedHostForm) -> ConditionKey:
    return ConditionKey("unresolved", "", host.host or host.workers[0])


def hosts_of(worker: str | None, status: StatusForm) -> list[UnresolvedHostForm]:
    """Return the hosts on which a worker has unconfirmed runs."""
    return [host for host in status.unresolved_hosts if worker in host.workers]


def stranded_name(group: StrandedForm) -> str:
    """Name work that cannot start by a schedule of it. A job's ID is a caller's text, so use its task or pool instead."""
    is_job = ":" in group.example
    return f"{group.namespace}/{group.subject}" if is_job else group.example


def describe_stranded(groups: Iterable[StrandedForm]) -> str:
    """Return a sentence for the page about a cause, whose symptoms get no page; empty if there are none."""
    names = sorted({stranded_name(each) for each in groups if each.cause != "slots"})
    return f"Work that cannot start includes {abbreviate(names)}." if names else ""
