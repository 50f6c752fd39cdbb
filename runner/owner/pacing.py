"""Plans a burst no faster than its slots come free (docs/internals/fair-scheduling.md, Large bursts).

A run that is created and claimed in one command is never stored as Pending, found by a scan and written again.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import starmap
from typing import Final

from fencepost.runner.checkpoint.records import Pool, Schedule
from fencepost.runner.checkpoint.tables.claimable import Claimable
from fencepost.runner.checkpoint.tables.planned import WorkScope, group_namespaces
from fencepost.runner.checkpoint.tables.schema import Lane
from fencepost.runner.workers.assignment import WorkerCapacity
from fencepost.worker.protocol.kinds import kind_of, required_capability

MIN_CLAIMS_PER_S: Final = 250
"""Below this rate the workers are the limit, and waiting runs are worth showing as Pending."""
MIN_CREDIT_MS: Final = 200
MAX_CREDIT_MS: Final = 700
"""Pacing stops at most `MAX_CREDIT_MS - MIN_CREDIT_MS` after a namespace's last claim."""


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


@dataclass(frozen=True, slots=True)
class FreeSlots:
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
            free += max(min(at_workers, self.pools[name].limit - self.pools[name].held) - waiting, 0)
        return free

    def idle_tasks(self, namespace: str, jobs: Iterable[Schedule]) -> set[str]:
        """Return the tasks of the free workers that support none of a namespace's jobs and waiting runs."""
        targets = (row.spec.target for row in jobs if row.spec.namespace == namespace)
        wanted = {(kind_of(each), required_capability(each)) for each in targets}
        wanted.update((run.kind, run.needs) for run in self.claimable if run.namespace == namespace)
        idle = (each.contact for each in self.capacities if not any(starmap(each.contact.supports, wanted)))
        return {task for contact in idle for task in contact.tasks}

    def jobs_to_start(self, jobs: Iterable[Schedule], paced: Iterable[str]) -> Iterator[Schedule]:
        """Yield the due one-off jobs, except those of a paced namespace beyond its free slots."""
        left = {name: self.for_new_runs(name, Lane.JOB) for name in paced}
        for row in jobs:
            if (name := row.spec.namespace) in left:
                left[name] -= 1
            if left.get(name, 0) >= 0:
                yield row


def with_unusable_slots(paced: Collection[str], created: Iterable[Claimable], claims: int) -> set[str]:
    """Return the paced namespaces whose new runs mostly left the free slots unused, given a turn's number of claims.

    Those slots are for another pool or task. Pacing would fill turns with a few Pending runs each, and delay that work.
    """
    counts = Counter(run.namespace for run in created) if paced else {}
    return {name for name in paced if counts.get(name, 0) > 2 * claims}
