"""Applies the steps of an ordinary run without the general state machines (runner/DESIGN.md, The short path).

A handler either writes exactly the rows, events and result that the general handler would, or changes nothing and
returns None. It never refuses, and so needs no cluster version.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from fencepost.runner.checkpoint.apply.short_path import attempts, plans
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, ReportOp
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.tables.transaction import Commit

ShortHandlers = Mapping[type, Callable[[Commit, Any], OpResult | None]]

HANDLERS: Final[ShortHandlers] = {
    Materialise: plans.materialise,
    ClaimOp: attempts.claim,
    AdmitOp: attempts.admit,
    ReportOp: attempts.report,
}


def applies_to(commit: Commit) -> bool:
    """Return whether the cluster has an owner, and a version whose events and skip ranges the handlers write."""
    return commit.head.owner is not None and commit.has(Feature.COMPACT_EVENTS)
