"""Finds the error that a run's retry follows. It is only reported, and decides nothing about the run."""

from collections.abc import Iterable

from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.states.repeats import gave_up


def retried_error(newest_first: Iterable[Attempt]) -> Attempt | None:
    """Return the latest attempt that failed with an error, unless the task has raised `RetryLater` since.

    A lost or stopping worker shows nothing about the work, so its attempt is passed over.
    """
    for attempt in newest_first:
        if attempt.state is not AttemptState.FAILED or not was_launched(attempt):
            continue
        if attempt.postponed:
            return None
        obeyed_shutdown = gave_up(attempt) and attempt.reason != "timeout"
        if not obeyed_shutdown:
            return attempt
    return None
