"""Minimizes a failing plan by removing actions."""

import re
from collections.abc import Callable

from tests.explore.simulate.plan import Plan
from tests.explore.simulate.scenario import run_plan

MAX_RUNS = 80
_VARYING = re.compile(r"[0-9a-f]{8}-[0-9a-f-]{27}|\d+(\.\d+)?|node\w*|worker\w*")


def kind_of(violation: str) -> str:
    """Return the start of a violation's message, without IDs, host names or numbers."""
    return _VARYING.sub("", violation)[:48]


def shrink(plan: Plan, kind: str, fails: Callable[[Plan, str], bool] | None = None) -> Plan:
    """Remove actions for as long as the plan still fails the same way, trying at most `MAX_RUNS` candidates.

    Args:
        kind: the `kind_of` the violation to preserve.
        fails: tests a candidate; by default `reproduces`.
    """
    fails = fails or reproduces
    kept, width, runs = list(range(len(plan.actions))), max(1, len(plan.actions) // 2), 0
    while width and runs < MAX_RUNS:
        at = 0
        while at < len(kept) and runs < MAX_RUNS:
            fewer = kept[:at] + kept[at + width :]
            runs += 1
            if fails(plan.only(fewer), kind):
                kept = fewer
            else:
                at += width
        width //= 2
    return plan.only(kept)


def reproduces(plan: Plan, kind: str) -> bool:
    """Run a plan and return whether it has a violation of this kind."""
    return kind in map(kind_of, run_plan(plan).violations)
