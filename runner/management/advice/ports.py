"""What advice needs from a request, beyond the checkpoint."""

from collections.abc import Callable, Sequence
from typing import Final, Protocol, TypeAlias

from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.records import Attempt, Head
from fencepost.runner.workers.task_fit import TargetProblem
from fencepost.worker.protocol import Target

UNSENT: Final = Operation("", "", "")
"""Stands in for the caller of an operation that is not submitted."""


class DiagnoseTarget(Protocol):
    """Returns why workers cannot run a target (or, for None, anything) in a pool and namespace."""

    def __call__(self, target: Target | None, pool: str, namespace: str, /) -> TargetProblem | None: ...


IsStillRunning: TypeAlias = Callable[[Head, str, Sequence[Attempt]], bool | None]
"""`Owner.is_still_running`. Polls are not stored, so the checkpoint alone cannot tell."""
