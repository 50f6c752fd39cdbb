"""Decides what a ledger commit writes, and what must be durable before anything acts on it. Pure."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from fencepost.worker.ledger.row import Command, Decision, Key, LedgerRow, must_sync, step

Commands = Sequence[tuple[Key, Command]]


class CallResult(NamedTuple):
    """The decisions for one caller's commands, and whether it must wait for the sync to receive them."""

    decisions: list[Decision]
    awaits_sync: bool


class CommitPlan(NamedTuple):
    """One transaction.

    Attributes:
        rows: the changed rows.
        withheld: the keys whose latest version must not reach a caller, poll or report until the commit is durable.
        results: one per call.
    """

    rows: dict[Key, LedgerRow]
    withheld: set[Key]
    results: list[CallResult]


def plan_commit(
    calls: Sequence[Commands],
    visible_row: Callable[[Key], LedgerRow | None],
    unsynced: Mapping[Key, LedgerRow],
    *,
    now_ms: int,
) -> CommitPlan:
    """Apply the commands of several calls in order, each to the latest version of its row.

    Args:
        visible_row: returns the version of a row that callers may already have seen.
        unsynced: newer versions that earlier commits still withhold. Any decision about such a row depends on a change
            that a power loss could undo, so it is withheld too, even if it is a denial.
    """
    rows, withheld, decisions = dict[Key, LedgerRow](), set[Key](), list[list[Decision]]()
    for commands in calls:
        decisions.append([])
        for key, command in commands:
            before = rows.get(key) or unsynced.get(key) or visible_row(key)
            after, decision = step(before, command, now_ms=now_ms)
            decisions[-1].append(decision)
            if after is not None and after != before:
                rows[key] = after
            if key in unsynced or (key in rows and must_sync(after, command)):
                withheld.add(key)
    waits = (any(key in withheld for key, _ in commands) for commands in calls)
    return CommitPlan(rows, withheld, list(map(CallResult, decisions, waits)))
