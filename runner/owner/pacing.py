"""Plans a burst no faster than its slots come free (runner/owner/DESIGN.md, Large bursts).

A run that is created and claimed in one command is never stored as Pending, found by a scan and written again.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

from msgspec import Struct

from fencepost.runner.checkpoint.records import Pool, Schedule
from fencepost.runner.checkpoint.tables.runs.claimable import Claimable
from fencepost.runner.checkpoint.tables.schedules.planned import Need, WorkScope, group_namespaces, need_of
from fencepost.runner.checkpoint.tables.schema import Lane
from fencepost.runner.planning.next_fire_times import round_robin
from fencepost.runner.workers.assignment import WorkerCapacity

MIN_CLAIMS_PER_S: Final = 250
"""Below this rate the workers are the limit, and waiting runs are worth showing as Pending."""
MIN_CREDIT_MS: Final = 200
MAX_CREDIT_MS: Final = 700
"""Pacing stops at most `MAX_CREDIT_MS - MIN_CREDIT_MS` after a namespace's last claim."""

DueByNeed = Callable[[str], Iterable[tuple[Need, Iterable[str]]]]
"""For a namespace, the IDs of its due schedules or jobs by need, oldest first."""


@dataclass(slots=True, eq=False)
class Turnover:
    """The rate of each namespace's claims, as a leaky bucket: the cluster time at which it is empty."""

    _drain_ms: dict[str, int] = field(default_factory=dict)

    def record_claims(self, namespaces: Iterable[str], now_ms: int) -> None:
        """Count one claim for each item."""
        drain_ms = self._drain_ms = {name: at_ms for name, at_ms in self._drain_ms.items() if at_ms > now_ms}
        for name in namespaces:
            drain_ms[name] = min(drain_ms.get(name, now_ms) + 1000 // MIN_CLAIMS_PER_S, now_ms + MAX_CREDIT_MS)

    def stop_pacing(self, namespaces: Iterable[str]) -> None:
        """Forget the claims of these namespaces, so that they are planned at full speed."""
        for name in namespaces:
            self._drain_ms.pop(name, None)

    def fast_namespaces(self, now_ms: int) -> list[str]:
        """Return the namespaces whose slots turn over so quickly that their planning is paced."""
        return [name for name, at_ms in self._drain_ms.items() if at_ms > now_ms + MIN_CREDIT_MS]


class FreeSlots(Struct, frozen=True):
    """The slots of one turn, and the existing runs that are ready to take them."""

    planned: frozenset[WorkScope]
    capacities: Sequence[WorkerCapacity]
    pools: Mapping[str, Pool]
    claimable: Sequence[Claimable]

    @property
    def total(self) -> int:
        """The workers' free slots."""
        return sum(each.free * each.count for each in self.capacities)

    def for_new_runs(self, namespace: str, lane: Lane) -> int:
        """Return at least as many slots as a namespace's new runs could take now, after its waiting runs in that lane.

        Other namespaces and lanes are not subtracted, or their backlog would keep this one from competing.
        """
        used, free = {pool for (pool, _), names in group_namespaces(self.planned).items() if namespace in names}, 0
        for name in used & self.pools.keys() or self.pools:
            at_workers = sum(
                each.free * each.count for each in self.capacities if each.contact.serves_scope(name, namespace)
            )
            waiting = sum((run.lane, run.pool, run.namespace) == (lane, name, namespace) for run in self.claimable)
            free += max(min(at_workers, self.pools[name].free) - waiting, 0)
        return free

    def passing(self, oldest: Iterable[Schedule], due_by_need: DueByNeed, limit: int) -> list[str]:
        """Return the IDs of later schedules or jobs for the slots that the oldest of their namespace leave idle."""
        ahead: dict[str, set[Need]] = {}
        for row in oldest if self.capacities else ():
            ahead.setdefault(row.spec.namespace, set()).add(need_of(row.spec))
        found = []
        for namespace, needs in ahead.items():
            if later := {need: ids for need, ids in due_by_need(namespace) if need not in needs}:
                needs.update(
                    Need(run.pool, run.kind, run.needs or "") for run in self.claimable if run.namespace == namespace
                )
                idle = self._idle_slots(namespace, needs, later)
                found.append(round_robin([islice(later[need], slots) for need, slots in idle.items()]))
        return list(islice(round_robin(found), min(limit, self.total)))

    def _idle_slots(self, namespace: str, ahead: Collection[Need], later: Collection[Need]) -> Counter[Need]:
        """Count the slots for each later need that no amount of the work ahead could take."""
        idle = Counter[Need]()
        for worker in self.capacities:
            taken = {
                (need.pool, need.kind): slots for need in ahead if (slots := self._usable(worker, namespace, need))
            }
            spare = worker.free - sum(taken.values())
            for need in later if spare > 0 else ():
                if (need.pool, need.kind) not in taken:
                    idle[need] += min(spare, self._usable(worker, namespace, need)) * worker.count
        return idle

    def _usable(self, worker: WorkerCapacity, namespace: str, need: Need) -> int:
        contact, pool = worker.contact, self.pools.get(need.pool)
        if pool is None or not (
            contact.serves_scope(need.pool, namespace) and contact.supports(need.kind, need.capability)
        ):
            return 0
        return max(min(worker.free_for(need.kind, need.pool), pool.free), 0)

    def jobs_to_start(self, jobs: Iterable[Schedule], paced: Iterable[str]) -> Iterator[Schedule]:
        """Yield the due one-off jobs, except those of a paced namespace beyond its free slots.

        A job that names a group is never held back, because only its run gives that group a turn.
        """
        left = {name: self.for_new_runs(name, Lane.JOB) for name in paced}
        for row in jobs:
            if (name := row.spec.namespace) in left and not row.spec.group:
                left[name] -= 1
            if left.get(name, 0) >= 0 or row.spec.group:
                yield row


def with_unusable_slots(paced: Collection[str], created: Iterable[Claimable], claims: int) -> set[str]:
    """Return the paced namespaces whose new runs mostly left the free slots unused, given a turn's number of claims.

    Those slots are for another pool or task. Pacing would fill turns with a few Pending runs each, and delay that work.
    """
    counts = Counter(run.namespace for run in created) if paced else {}
    return {name for name in paced if counts.get(name, 0) > 2 * claims}
