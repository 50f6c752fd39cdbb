"""Finds the error that a run's retry follows. It is only reported, and decides nothing about the run."""

from collections.abc import Iterable

from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.states.repeats import gave_up
from fencepost.worker.protocol import CUT_OFF


def retried_error(newest_first: Iterable[Attempt], version: int) -> Attempt | None:
    """Return the latest attempt that failed with an error, unless the task has raised `RetryLater` since.

    A lost or stopping worker shows nothing about the work, so its attempt is passed over.
    """
    for attempt in newest_first:
        if attempt.state is not AttemptState.FAILED or not was_launched(attempt):
            continue
        if attempt.postponed:
            return None
        # From this version, `raise_if_cancelled` is a cut-off instead of a request.
        raised_after_stop = attempt.failure_kind == CUT_OFF and attempt.reason == "raised"
        was_stopped = gave_up(attempt) or (raised_after_stop and Feature.NOT_IDEMPOTENT_BY_DEFAULT.is_in(version))
        obeyed_shutdown = was_stopped and attempt.reason != "timeout"
        if not obeyed_shutdown:
            return attempt
    return None
