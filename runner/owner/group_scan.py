"""Finds the runs that free workers can start among those that name a group, in the order of the groups' turns."""

import sqlite3
from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from heapq import merge
from itertools import islice, takewhile
from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Pool
from fencepost.runner.checkpoint.states import endpoint as endpoint_states
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs import grouped
from fencepost.runner.checkpoint.tables.runs.claimable import (
    MAX_RUNS,
    MAX_SCOPES,
    Claimable,
    Demand,
    GroupTurn,
    Scan,
    Scope,
    Takers,
    examine_group,
    fill,
)
from fencepost.runner.checkpoint.tables.runs.grouped import GroupKey
from fencepost.runner.checkpoint.tables.runs.set_aside import GROUPS, MIN_PASSED_OVER, Causes, Obstacle, Queue
from fencepost.runner.checkpoint.tables.runs.throttles import Throttles
from fencepost.runner.checkpoint.tables.webhooks.deliverable import endpoint_slot_share
from fencepost.runner.owner.group_queues import READY, GroupQueues, Lot, Member

MAX_PASSED_OVER: Final = 200
"""Groups without a run to start that one turn examines. If there are more, the next turn follows at once."""
MAX_LOTS: Final = 100
"""Lots that one turn checks in a pool and namespace. Further ones take turns."""


@dataclass(slots=True)
class _EndpointRoom:
    """How many deliveries to an endpoint may start in this turn, and how many the scan has found."""

    slots: int
    is_probe: bool = False
    found: int = 0


class _GroupTakers:
    """The free workers of one pool and namespace, and its endpoints. A group can have work for both."""

    def __init__(self, db: sqlite3.Connection, now_ms: int, namespace: str, workers: Takers) -> None:
        self._db, self._now_ms, self._namespace, self._workers = db, now_ms, namespace, workers
        self._endpoints: dict[str, _EndpointRoom] = {}

    def admit(self, run: Claimable, ready_ms: int, causes: Causes) -> Claimable | Obstacle:
        if run.endpoint is not None:
            if not self._is_open(run.endpoint):
                causes.endpoints.add(run.endpoint)
                return Obstacle()
            room = self._endpoints[run.endpoint]
            run = replace(run, endpoint_slots=room.slots, is_probe=room.is_probe)
        return self._workers.admit(run, ready_ms, causes)

    def audience(self, causes: Causes) -> Hashable:
        return self._workers.audience(causes), frozenset(filter(self._is_open, causes.endpoints))

    def serve(self, lot: Lot) -> bool:
        """Return whether a lot may have a run for them."""
        return lot.key is READY or self.audience(lot.causes) not in lot.blocked_for

    def record_found(self, runs: list[Claimable]) -> None:
        """Count a group's deliveries, so that those of one endpoint do not fill the scan. This changes the audience."""
        for run in runs:
            if run.endpoint is not None:
                self._endpoints[run.endpoint].found += 1

    def _is_open(self, name: str) -> bool:
        if name not in self._endpoints:
            self._endpoints[name] = self._read_room(name)
        return self._endpoints[name].found < self._endpoints[name].slots

    def _read_room(self, name: str) -> _EndpointRoom:
        endpoint = queries.endpoint(self._db, self._namespace, name)
        if endpoint is None or endpoint_states.denial_reason(endpoint, self._now_ms) is not None:
            return _EndpointRoom(0)
        slots = min(endpoint.places, endpoint_slot_share(endpoint, self._workers.slots)) - endpoint.held
        return _EndpointRoom(slots) if endpoint.next_probe_ms is None else _EndpointRoom(min(slots, 1), is_probe=True)


class GroupScan:
    """One turn's search. It parks the groups that have no run to start, so that later turns pass over them."""

    def __init__(self, scan: Scan, queues: GroupQueues, throttles: Throttles, clocks_ms: int | None) -> None:
        """`clocks_ms` is the median clock while it is behind cluster time."""
        self._scan, self._queues, self._throttles = scan, queues, throttles
        self._clocks_ms = scan.now_ms if clocks_ms is None else clocks_ms
        self._allowance = MAX_PASSED_OVER

    def find(self, demand: Demand, pools: Mapping[str, Pool]) -> list[Claimable]:
        """Return claimable runs, each with its group's turn and free slots."""
        scopes = [scope for scope in self._queues.lots if demand.serves(scope)]
        share = max(MAX_RUNS // min(len(scopes) or 1, MAX_SCOPES), 1)
        found, productive = dict[str, Claimable](), 0
        for scope in scopes:
            if productive == MAX_SCOPES:
                break
            if (workers := demand.takers(*scope)).slots > 0:
                most = min(share, min(demand.limit, pools[scope[0]].free) + demand.spare)
                runs, _ = fill(partial(self._in_scope, scope), workers, most, demand.spare)
                found.update((run.run_id, run) for run in runs)
                productive += bool(runs)
        return list(found.values())

    def _in_scope(self, scope: Scope, workers: Takers, limit: int) -> list[Claimable]:
        """Return up to `limit` runs of the groups whose turns come first, as evenly as their number allows."""
        takers = _GroupTakers(self._scan.db, self._scan.now_ms, scope[1], workers)
        lots = self._open_lots(scope, takers)
        if not lots:
            return []
        per_group = -(-limit // sum(lot.size for lot in lots))
        found = list[Claimable]()
        self._allowance = max(self._allowance, MIN_PASSED_OVER)
        # These are copies, because parking a group changes its lot.
        members = [list(islice(lot.members, limit + self._allowance + 1)) for lot in lots]
        for turn, group in merge(*(_while_served(*each, takers) for each in zip(lots, members, strict=True))):
            if len(found) >= limit:
                break
            if self._allowance <= 0:
                self._queues.is_behind = True
                break
            runs, wait = self._examine(group, turn, takers, min(per_group, limit - len(found)))
            if wait is not None:
                self._queues.park(group, *wait, takers.audience)
            self._allowance -= not runs
            takers.record_found(runs)
            found += runs
        return found

    def _open_lots(self, scope: Scope, takers: _GroupTakers) -> list[Lot]:
        """Return the lots that may have a run. The others that it checks move to the back."""
        lots = self._queues.lots.get(scope, {})
        found = [lots[READY]] if READY in lots else []
        for lot in list(islice(lots.values(), MAX_LOTS)):
            if not takers.serve(lot):
                lots[lot.key] = lots.pop(lot.key)
            elif lot.key is not READY:
                found.append(lot)
        return found

    def _examine(
        self, group: GroupKey, turn: int, takers: _GroupTakers, wanted: int
    ) -> tuple[list[Claimable], tuple[int | None, Causes] | None]:
        """Return a group's oldest claimable runs. If it is known to have none, also return what it waits for."""
        scan, room = self._scan, self._throttles.of_group(group)
        if room.free <= 0:
            return [], (room.opens_ms, Causes())
        queue, wanted = Queue(GROUPS, *group), min(wanted, room.free)
        examine = partial(examine_group, scan, group, takers.admit, wanted)
        entries = islice(scan.set_aside.scan(queue, examine, takers.audience, stop=scan.not_due), wanted)
        runs = [replace(run, group=GroupTurn(group, turn, room.free, position)) for position, run in entries]
        obstacles = scan.set_aside.take_obstacles(queue, self._clocks_ms)
        if runs or obstacles is None:
            return runs, None
        causes, wait_ms = obstacles
        if (due_ms := grouped.next_due_ms(scan.db, group, scan.now_ms)) is not None:
            wait_ms = min(due_ms - scan.now_ms, wait_ms or due_ms)
        return [], (None if wait_ms is None else self._throttles.clock_ms + wait_ms, causes)


def _while_served(lot: Lot, members: list[Member], takers: _GroupTakers) -> Iterator[Member]:
    return takewhile(lambda _: takers.serve(lot), members)
