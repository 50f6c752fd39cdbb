"""Combines the offered reruns of a schedule's manual runs, because the first that is used outdates the others."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from fencepost.models.common import BulkAction
from fencepost.models.outstanding.outstanding_work import OutstandingForm
from fencepost.models.rerun.marks import Mark

_CAUTION: Final = (
    "Rerunning one manual run of {name} outdates the commands of the others, because they may be the same work with a"
    " corrected parameter. Check each of these {count:,} first."
)
# The command itself has no override, so that nobody pastes one without checking.
_OVERRIDE_NOTE: Final = (
    " Unless the work is idempotent, the command leaves out the runs that may have had an effect;"
    " if none of them had one, add --may-have-run."
)


def combined_reruns(items: Iterable[OutstandingForm]) -> list[BulkAction]:
    """Return a bulk rerun for each schedule that has manual runs with different parameters in a list, oldest first."""
    by_schedule = defaultdict(list)
    for item in items:
        by_schedule[item.name].append(item)
    return list(filter(None, map(_combine, by_schedule.values())))


def _combine(items: Sequence[OutstandingForm]) -> BulkAction | None:
    """Return the command that does just what the reruns of these manual runs do; None if no filters express that."""
    runs = [each for each in items if each.params and each.action and each.action.verb == "rerun"]
    if len(runs) <= 1:
        return None
    if len({each.params_text for each in runs}) < len(runs):
        return None  # two of them are for the same work, which it would do twice
    states = sorted({each.state for each in runs})
    spanned = items[items.index(runs[0]) : items.index(runs[-1]) + 1]
    if sum(each.state in states for each in spanned) > len(runs):
        return None  # it would also select a scheduled run, or one that needs another decision
    actions = [each.action for each in runs if each.action]
    filters = ["--schedule", runs[0].name, "--outstanding", "--since", runs[0].at, "--until", runs[-1].at]
    for state in states:
        filters += ["--state", state]
    may_need_override = any(reason.attempt is not None for each in runs for reason in each.reasons)
    bulk = BulkAction(
        verb="rerun",
        filters=tuple(filters),
        current=any(each.current for each in actions),
        caution=_CAUTION.format(name=runs[0].name, count=len(runs)) + (_OVERRIDE_NOTE if may_need_override else ""),
    )
    # They differ only if something changed while the list was read, which the earlier items have not examined.
    return bulk.offered(min((Mark.parse(each.mark) for each in actions if each.mark), default=None))
