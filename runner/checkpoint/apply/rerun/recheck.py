"""Checks a waiting rerun or retry again, and withdraws it if what is known now would have ruled it out."""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.retries.retry_lists import judge_retry_list
from fencepost.runner.checkpoint.apply.runs.write_run import effective_idempotent, run_with_history, write_transition
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run, RunState
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.attempt import was_attested
from fencepost.runner.checkpoint.states.completion import STILL_ALIVE, objections
from fencepost.runner.checkpoint.states.repeats import (
    ASSUMED_IDEMPOTENT,
    NOT_IDEMPOTENT,
    OUTDATED,
    has_outdated_request,
    ran_without_asking,
)
from fencepost.runner.checkpoint.states.resolution import result_outside_attempts
from fencepost.runner.checkpoint.states.run import RETRY_WITHDRAWN, WITHDRAWN, RunHistory
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit

MAX_WITHDRAWN: Final = 1_000
"""Runs that one apply rechecks. The others are withdrawn when their permit is requested."""
_MAY_AWAIT_RETRY: Final = """
    SELECT run_id FROM runs INDEXED BY runs_of_schedule WHERE schedule_id = ? AND state IN ('Pending', 'Active')
    AND EXISTS (
        SELECT 1 FROM attempts
        WHERE attempts.run_id = runs.run_id AND n > runs.reopened_after AND attempts.state IN ('Failed', 'Quiesced'))
    ORDER BY state, run_id LIMIT ?"""


def withdraw_if_refused(commit: Commit, run_id: str, known: Sequence[Attempt], *, is_listed: bool = False) -> None:
    """Withdraw a rerun or retry that has no permit yet, if there is an objection that no request has overridden.

    The run then has the result of its last launch.

    Args:
        known: its attempts before the new evidence. A rerun from before cluster version 5 recorded no overrides, and
            counts as having overridden the objections that these attempts raise.
        is_listed: a connected worker lists an earlier attempt as running.
    """
    found = run_with_history(commit, run_id) if commit.has(Feature.RERUN_RECHECKS) else None
    if found is None or not awaits_permit(*found):
        return
    run, history = found
    if (reason := objection_to_retry(history, is_listed=is_listed)) is not None:
        _withdraw(commit, run, history, Fact(RETRY_WITHDRAWN, reason))
    elif (reason := objection_to_rerun(run, history, known, is_listed=is_listed)) is not None:
        _withdraw(commit, run, history, Fact(WITHDRAWN, reason))


def objection_to_retry(history: RunHistory, *, is_listed: bool = False) -> str | None:
    """Return why idempotent work must not be retried after a lost attempt, or None.

    A rerun's overrides do not apply, because they were given before that attempt. An interrupted attempt raises no
    objection: its worker saw it stop, and its success may only mean that it gave up.
    """
    lost = [attempt for attempt in history.current_attempts() if was_attested(attempt)]
    if lost and is_listed:
        return STILL_ALIVE
    return next(iter(objections(lost)), None)


def objection_to_rerun(
    run: Run, history: RunHistory, known: Sequence[Attempt], *, is_listed: bool = False
) -> str | None:
    """Return the first objection that a run's rerun did not override, or None. See `withdraw_if_refused`."""
    overridden = objections(known) if run.overrides is None else run.overrides.split(",")
    # A waiting run has a current attempt that is Quiesced only if it is idempotent. `objection_to_retry` judges those.
    others = [
        each for each in history.attempts if each.n <= run.reopened_after or each.state is not AttemptState.QUIESCED
    ]
    raised = [*objections(others, result_outside_attempts(run)), *([STILL_ALIVE] if is_listed else [])]
    return next((each for each in raised if each not in overridden), None)


def withdraw_if_not_idempotent(commit: Commit, run_id: str, *, declared: bool | None = None) -> None:
    """Withdraw a retry that has no permit yet, if the run is under `false` and an attempt made no request that counts.

    A bulk or marked rerun that assumed the work to be idempotent is withdrawn too.

    Args:
        declared: the setting in the code of the worker that requests the permit.
    """
    found = run_with_history(commit, run_id)
    if found is None or not awaits_permit(*found):
        return
    run, history = found
    if effective_idempotent(run, commit.cache.schedule_of(run).spec, declared=declared) is not False:
        return
    # `history` keeps the setting under which the run came to wait. Under `false`, it would derive a finished run.
    if not _is_retry_requested(commit, run, history, declared=declared):
        _withdraw(commit, replace(run, idempotent=False), history, Fact(RETRY_WITHDRAWN, NOT_IDEMPOTENT))
    elif ASSUMED_IDEMPOTENT in (run.overrides or "").split(","):
        _withdraw(commit, replace(run, idempotent=False), history, Fact(WITHDRAWN, NOT_IDEMPOTENT))


def _is_retry_requested(commit: Commit, run: Run, history: RunHistory, *, declared: bool | None) -> bool:
    """Return whether each launch since the last rerun asked for a retry, in a way that counts under `false`."""
    policy, attempts = replace(history.policy, idempotent=False), history.current_attempts()
    if any(ran_without_asking(policy, attempt) for attempt in attempts):
        return False
    if not commit.has(Feature.DECLARED_RETRIES):
        return True
    is_list_outdated = judge_retry_list(commit, run, declared=declared) == OUTDATED
    return not any(has_outdated_request(policy, attempt, is_list_outdated=is_list_outdated) for attempt in attempts)


def withdraw_retries_of(commit: Commit, schedule_ids: Iterable[str]) -> None:
    """Withdraw the waiting retries that these schedules, which were just edited to `false`, do not allow."""
    left = MAX_WITHDRAWN
    for schedule_id in schedule_ids:
        for (run_id,) in commit.tables.execute(_MAY_AWAIT_RETRY, (schedule_id, left)).fetchall():
            withdraw_if_not_idempotent(commit, run_id)
            left -= 1


def awaits_permit(run: Run, history: RunHistory) -> bool:
    """Return whether a run is Pending or only claimed. A webhook may be sent twice, and is never withdrawn."""
    is_claimed = run.state is RunState.ACTIVE and history.attempts[-1].state is AttemptState.CLAIMED
    return not run.is_delivery and (run.state is RunState.PENDING or is_claimed)


def _withdraw(commit: Commit, run: Run, history: RunHistory, fact: Fact) -> None:
    after, status = run_states.step(history, run_states.Displace(fact.code), now_ms=commit.now_ms)
    assert status is not None, "a run without a permit can be displaced"
    write_transition(commit, run, history, after, Cause(commit.voter, "withdraw", fact=fact))
