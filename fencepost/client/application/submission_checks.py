"""Lets a framework's integration inspect the caller of a submission, without the client importing that framework."""

from collections.abc import Callable
from typing import Final

_CHECKS: Final[set[Callable[[], None]]] = set()


def add_submission_check(check: Callable[[], None]) -> None:
    """Have every client call `check` in the caller's thread, before it submits jobs or triggers a schedule."""
    _CHECKS.add(check)


def run_submission_checks() -> None:
    for check in _CHECKS:
        check()
