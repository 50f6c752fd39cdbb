"""Policies for local times that a daylight saving time (DST) change skips or repeats."""

from dataclasses import dataclass
from typing import Final, get_args

from fencepost.models.common import Fold, Gap
from fencepost.runner.calendar.errors import BadExpression


@dataclass(frozen=True, slots=True)
class DstPolicy:
    """Applies to fixed-time cron jobs only, not to wildcard jobs, `every` or `at`.

    Attributes:
        gap: whether a nonexistent time runs right after the gap, or is recorded there as skipped.
        fold: which passes of a repeated time run.
    """

    gap: Gap = "next"
    fold: Fold = "first"


DEFAULT_DST_POLICY: Final = DstPolicy()


def parse_dst_policy(gap: str, fold: str) -> DstPolicy:
    """Parse the two policy names; raises BadExpression if either is unknown."""
    for gap_policy in get_args(Gap):
        for fold_policy in get_args(Fold):
            if (gap_policy, fold_policy) == (gap, fold):
                return DstPolicy(gap_policy, fold_policy)
    if gap not in get_args(Gap):
        raise BadExpression("dst_gap", f"dst_gap {gap[:60]!r} is not a policy; write {' or '.join(get_args(Gap))}")
    raise BadExpression("dst_fold", f"dst_fold {fold[:60]!r} is not a policy; write {', '.join(get_args(Fold))}")
