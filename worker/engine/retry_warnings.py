"""Warns, once per task and process, of retries under `idempotent=False` that the task's author may not expect."""

import logging
from typing import Final

from msgspec import UNSET

from fencepost.manual import cite
from fencepost.worker.engine import task_log
from fencepost.worker.protocol import Claim, TaskTarget
from fencepost.worker.task import Run, idempotent_setting, is_last_attempt
from fencepost.worker.task_policy import TaskPolicy, listed_failures, policy_of

_FROM_THE_TOP: Final = "Every retry starts the function from the top, and repeats any effect that it has had."
_GUIDE: Final = cite("docs/jobs/retries-and-timeouts.md")
_STOP_CHECK: Final = (
    "it is not idempotent, but raise_if_cancelled() asks for a retry after a timeout or deployment."
    f" {_FROM_THE_TOP} If the task records and skips its finished items, write"
    " `if run.cancelled: raise fencepost.RetryLater(after=0)`. Otherwise write"
    f' `if run.cancelled: raise fencepost.PermanentError("stopped")`, which waits for a person (see {_GUIDE})'
)
_UNDECLARED_LIST: Final = (
    "it is not idempotent, but is retried after the exceptions of a retry_on that was not declared together with"
    f" idempotent=False. {_FROM_THE_TOP} Remove retry_on, and raise fencepost.RetryLater only where nothing was done."
    f" Any other exception, or fencepost.PermanentError, then waits for a person (see {_GUIDE})"
)

_warned: Final[dict[tuple[int, str], tuple[TaskPolicy]]] = {}
"""By the identity of the policy, which a task shares with its aliases. Holding the policy prevents a reuse of that."""


def on_stop_check(run: Run) -> None:
    """Handle the first call of `raise_if_cancelled` in an attempt that runs in this process."""
    if idempotent_setting(run) is False and is_last_attempt(run) is False:
        warn_of_stop_check(run)


def warn_of_stop_check(attempt: task_log.Attempt) -> None:
    _warn_once(attempt, _STOP_CHECK)


def warn_of_undeclared_list(claim: Claim, attempt: task_log.Attempt) -> None:
    """Warn if an attempt has its `retry_on` from the task and its `false` only from the call, or the reverse."""
    target, policy = claim.target, policy_of(attempt.task)
    assert isinstance(target, TaskTarget), "engines get targets of their kind"
    call_forbids, task_forbids = claim.idempotent is False, policy.idempotent is False
    if call_forbids == task_forbids or claim.is_last_attempt is not False:
        return
    if target.retry_on is UNSET:
        is_undeclared = call_forbids and bool(listed_failures(policy.retry_on or ()))
    else:
        is_undeclared = task_forbids and bool(listed_failures(target.retry_on))
    if is_undeclared:
        _warn_once(attempt, _UNDECLARED_LIST)


def _warn_once(attempt: task_log.Attempt, message: str) -> None:
    policy = policy_of(attempt.task)
    entry = (policy,)
    if _warned.setdefault((id(policy), message), entry) is entry:  # atomic, because tasks run in threads
        task_log.log(attempt, message, level=logging.WARNING)
