"""The order in which one namespace's ready runs are offered to workers."""

from collections import deque
from collections.abc import Iterable, Sequence

from fencepost.runner.checkpoint.tables.runs.claimable import Claimable
from fencepost.runner.checkpoint.tables.schema import Lane

Overtakers = dict[tuple[str, str, str | None], set[str]]
"""The schedules that got a slot ahead of waiting jobs since the jobs' last turn, by the jobs' namespace, pool and task.

The pool and task are part of the key, so that jobs for other workers cannot use up the turn.
"""


class NamespaceQueue:
    """A namespace's ready runs, oldest first, except that its one-off jobs together take one turn among its schedules.

    Schedules go first. The jobs get a slot when the next schedule has already had one since their last.
    """

    def __init__(self, runs: Iterable[Claimable], overtakers: Overtakers) -> None:
        """`runs` are oldest first. `overtakers` outlasts the owner's turn, and `record_claim` updates it."""
        self._scheduled, self._jobs = deque[Claimable](), deque[Claimable]()
        for run in runs:
            (self._jobs if run.lane == Lane.JOB else self._scheduled).append(run)
        self._job_queues = {(job.namespace, job.pool, job.needs) for job in self._jobs}
        self._overtakers = overtakers

    def pop(self) -> Claimable | None:
        if self._jobs and (not self._scheduled or self._has_overtaken(self._scheduled[0])):
            return self._jobs.popleft()
        return self._scheduled.popleft() if self._scheduled else None

    def record_claim(self, run: Claimable) -> None:
        for queue in self._job_queues:
            if run.lane == Lane.JOB:
                self._overtakers.pop(queue, None)
            elif self._jobs:
                self._overtakers.setdefault(queue, set()).add(run.schedule_id)

    def _has_overtaken(self, run: Claimable) -> bool:
        return any(run.schedule_id in self._overtakers.get(queue, ()) for queue in self._job_queues)


class GroupRotation:
    """A namespace's ready runs, whose groups take turns. The runs without a group count as one group."""

    def __init__(self, runs: Sequence[Claimable], overtakers: Overtakers, ungrouped_turn: int) -> None:
        """The first two arguments are those of `NamespaceQueue`."""
        self._ungrouped = NamespaceQueue((run for run in runs if run.group is None), overtakers)
        places = {(run.group.turn, run.group.position): run for run in runs if run.group is not None}
        self._by_turn: dict[int, deque[Claimable]] = {}
        for place in sorted(places):
            self._by_turn.setdefault(place[0], deque()).append(places[place])
        self._turns = deque(sorted((ungrouped_turn, *self._by_turn)))

    def pop(self) -> Claimable | None:
        """Return the next run of the group whose turn it is. The turn ends with a claim, or with its last run."""
        while self._turns:
            runs = self._by_turn.get(self._turns[0])
            if runs:
                return runs.popleft()
            if runs is None and (run := self._ungrouped.pop()) is not None:
                return run
            self._turns.popleft()
        return None

    def record_claim(self, run: Claimable) -> None:
        self._turns.rotate(-1)
        if run.group is None:
            self._ungrouped.record_claim(run)
