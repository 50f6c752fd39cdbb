"""Detects lasting cluster health problems and their recovery, for notifications."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Final, cast

from fencepost.models.common import ClusterEventType
from fencepost.runner.checkpoint.ops.schedule_ops import ClusterTrouble, WorkStranded
from fencepost.runner.ids import is_worker_listed
from fencepost.runner.owner.stranded import GroupKey
from fencepost.runner.schedule_spec import STRANDED
from fencepost.runner.workers.registry import Contact

MIN_DURATION_S: Final = 300.0
"""Shorter problems cause no notification."""
CHECK_EVERY_S: Final = 5.0
MAX_CHANGES: Final = 100
"""Per check; the rest follow in the next."""

HealthProblem = tuple[str, str]
"""The kind, and the pool, voter or group of stranded work."""


@dataclass(slots=True, eq=False)
class HealthWatch:
    """Tracks how long each health problem has lasted.

    Attributes:
        next_check_s: served time of the next check.
    """

    next_check_s: float = 0.0
    _since_s: dict[HealthProblem, float] = field(default_factory=dict)

    def update(
        self,
        problems: Iterable[HealthProblem],
        recorded: Collection[HealthProblem],
        served_s: float,
        stranded: Mapping[GroupKey, int] | None = None,
    ) -> Iterator[ClusterTrouble | WorkStranded]:
        """Schedule the next check; return ops that record problems lasting `MIN_DURATION_S` and clear resolved ones.

        Args:
            stranded: the amount of work that cannot start, by group; None until this owner has surveyed it.
        """
        self.next_check_s = served_s + CHECK_EVERY_S
        counts = {(STRANDED, "/".join(key)): count for key, count in (stranded or {}).items()}
        self._since_s = {each: self._since_s.get(each, served_s) for each in (*problems, *counts)}
        begun = (
            _problem_op(each, counts.get(each, 0), is_over=False)
            for each, since_s in sorted(self._since_s.items())
            if served_s - since_s >= MIN_DURATION_S and each not in recorded
        )
        resolved = (
            _problem_op(each, 0, is_over=True)
            for each in sorted(set(recorded) - self._since_s.keys())
            if stranded is not None or each[0] != STRANDED
        )
        return islice(chain(begun, resolved), MAX_CHANGES)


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


def _problem_op(problem: HealthProblem, count: int, *, is_over: bool) -> ClusterTrouble | WorkStranded:
    """Build the op that records the start or the end of a cluster health problem."""
    kind, subject = problem
    if kind == STRANDED:
        namespace, _, group = subject.partition("/")
        return WorkStranded(namespace, group, count, is_over)
    return ClusterTrouble(cast("ClusterEventType", kind), subject, is_over)
