"""Checks a queued rerun again, and withdraws it if new evidence would have refused the request."""

from collections.abc import Sequence

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.write_run import run_with_history, write_transition
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, AttemptState, RunState
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.completion import STILL_ALIVE, objections
from fencepost.runner.checkpoint.states.resolution import result_outside_attempts
from fencepost.runner.checkpoint.states.run import WITHDRAWN
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit


def withdraw_if_refused(commit: Commit, run_id: str, known: Sequence[Attempt], *, is_listed: bool = False) -> None:
    """Withdraw a rerun that has no permit yet, if there is an objection that its request did not override.

    The run then has its earlier result again.

    Args:
        known: its attempts before the new evidence. A rerun from before cluster version 5 recorded no overrides, and
            counts as having overridden the objections that these attempts raise.
        is_listed: a connected worker lists an earlier attempt as running.
    """
    found = run_with_history(commit, run_id) if commit.has(Feature.RERUN_RECHECKS) else None
    if found is None:
        return
    run, history = found
    is_claimed = run.state is RunState.ACTIVE and history.attempts[-1].state is AttemptState.CLAIMED
    if run.is_delivery or not (run.state is RunState.PENDING or is_claimed):
        return
    overridden = objections(known) if run.overrides is None else run.overrides.split(",")
    raised = [*objections(history.attempts, result_outside_attempts(run)), *([STILL_ALIVE] if is_listed else [])]
    if (reason := next((each for each in raised if each not in overridden), None)) is not None:
        after, status = run_states.step(history, run_states.Displace(WITHDRAWN), now_ms=commit.now_ms)
        assert status is not None, "a run without a permit can be displaced"
        write_transition(commit, run, history, after, Cause(commit.voter, "withdraw", fact=Fact(WITHDRAWN, reason)))
