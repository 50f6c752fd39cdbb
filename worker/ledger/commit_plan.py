"""Decides what a ledger commit writes, and what must be durable before anything acts on it. Pure.

A commit survives a power loss only after the next sync. Until then, a change that `must_sync` is *withheld*: its caller
waits, and polls and reports still see the previous version of the row. Otherwise the worker could launch work, lose
power, and restart with a ledger which says that the work was never launched.

The *ledger* has a row per attempt. A row is either *consumed*, which allows its one launch, or *fenced*, which rules
that out.
"""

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
    """Apply the commands of several callers in order, as one transaction.

    Args:
        calls: the commands of each caller.
        visible_row: returns the version of a row that callers may already have seen.
        unsynced: newer versions that earlier commits still withhold.
    """
    changed: dict[Key, LedgerRow] = {}
    withheld: set[Key] = set()
    decisions_by_call: list[list[Decision]] = []
    for commands in calls:
        decisions = []
        for key, command in commands:
            # Decide on the newest version, durable or not. On an older one, a row could be both consumed and fenced.
            before = changed.get(key) or unsynced.get(key) or visible_row(key)
            after, decision = step(before, command, now_ms=now_ms)
            decisions.append(decision)
            if after is not None and after != before:
                changed[key] = after
            if key in changed and must_sync(after, command):
                withheld.add(key)
            # This decision, even a denial, rests on an earlier change that a power loss could still undo.
            if key in unsynced:
                withheld.add(key)
        decisions_by_call.append(decisions)

    # This needs a second pass, because a later call can withhold a row that an earlier call changed too.
    results = []
    for commands, decisions in zip(calls, decisions_by_call, strict=True):
        awaits_sync = any(key in withheld for key, _ in commands)
        results.append(CallResult(decisions, awaits_sync))
    return CommitPlan(changed, withheld, results)
