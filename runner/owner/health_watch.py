"""Detects lasting cluster health problems and their recovery, for notifications."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, cast

from fencepost.models.common import ClusterEventType
from fencepost.runner.checkpoint.ops.schedule_ops import ClusterTrouble
from fencepost.runner.ids import is_worker_listed
from fencepost.runner.workers.registry import Contact

MIN_DURATION_S: Final = 300.0
"""Shorter problems cause no notification."""
CHECK_EVERY_S: Final = 5.0

HealthProblem = tuple[str, str]
"""The kind, and the pool or voter."""


@dataclass(slots=True, eq=False)
class HealthWatch:
    """Tracks how long each health problem has lasted.

    Attributes:
        next_check_s: served time of the next check.
    """

    next_check_s: float = 0.0
    _since_s: dict[HealthProblem, float] = field(default_factory=dict)

    def update(
        self, problems: Iterable[HealthProblem], recorded: Collection[HealthProblem], served_s: float
    ) -> Iterator[ClusterTrouble]:
        """Schedule the next check; yield ops that record problems lasting `MIN_DURATION_S` and clear resolved ones.

        Iterating also starts timers for new problems and drops those of resolved ones.
        """
        self.next_check_s = served_s + CHECK_EVERY_S
        self._since_s = {each: self._since_s.get(each, served_s) for each in problems}
        for each, since_s in sorted(self._since_s.items()):
            if served_s - since_s >= MIN_DURATION_S and each not in recorded:
                yield _problem_op(each, is_over=False)
        for each in sorted(set(recorded) - self._since_s.keys()):
            yield _problem_op(each, is_over=True)


def find_problems(
    unreachable: Iterable[str],
    waiting: Iterable[str],
    contacts: Collection[Contact],
    drained: Mapping[str, int],
    *,
    served_s: float,
    contact_s: float,
) -> Iterator[HealthProblem]:
    """Yield the current problems: unreachable voters, and pools with waiting runs but no available worker.

    Args:
        unreachable: disconnected voters.
        waiting: pools with waiting runs.
        contacts: each worker's latest poll.
        drained: workers that get no new work.
        contact_s: the worker contact timeout.
    """
    connected = (each for each in contacts if served_s - each.served_s <= contact_s)
    working = [each for each in connected if not is_worker_listed(each.worker, drained) and not each.takes_nothing]
    yield from (("voter_away", name) for name in unreachable)
    for pool in waiting:
        if not any(each.pools is None or pool in each.pools for each in working):
            yield "no_worker", pool


def _problem_op(problem: HealthProblem, *, is_over: bool) -> ClusterTrouble:
    """Build the op that records the start or the end of a cluster health problem."""
    kind, subject = problem
    return ClusterTrouble(cast("ClusterEventType", kind), subject, is_over)
