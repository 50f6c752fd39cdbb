"""Finds what a status says about a run that ended without a result."""

from fencepost.models.interruptions import LOST, reported_stop_cause
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run, RunState
from fencepost.runner.checkpoint.states.attempt import was_attested
from fencepost.runner.checkpoint.states.evidence import reports_of


def stop_cause_of(last: Attempt | None) -> str | None:
    """Return why a run's last attempt stopped without a result; None if it has one, or no cause was reported."""
    if last is None or last.state is not AttemptState.QUIESCED:
        return None
    return LOST if was_attested(last) else reported_stop_cause(reports_of(last))


def failed_after_loss(run: Run | None, last: Attempt | None) -> bool:
    """Return whether a run is Quiesced only because of an earlier attempt, so that its state hides a failure."""
    if run is None or last is None:
        return False
    return run.state is RunState.QUIESCED and last.state is AttemptState.FAILED
