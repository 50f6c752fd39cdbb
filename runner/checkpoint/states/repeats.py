"""Decides which stopped attempts may be repeated, by the run's `idempotent` setting.

| A launched attempt                              | false       | not set     | true      |
|-------------------------------------------------|-------------|-------------|-----------|
| asks for a retry                                | retried     | by policy   | retried   |
| fails in another way                            | not retried | by policy   | by policy |
| is cut off, and has stopped                     | Quiesced    | Quiesced    | retried   |
| is interrupted, or lost and then proved stopped | not retried | not retried | retried   |

"By policy" means unless the worker reports it as permanent, or `on_exit_codes` leaves it out. An attempt that may be
running is never repeated. `run_status` applies the limit on attempts, and cancellations.

The default is never stored, because `false` would end the retries of the work's own failures. It decides only the state
that a cut-off attempt gets when it is reported. One that was reported before cluster version 12 is Failed, and keeps its
retry by policy, as does a notification's.

A run's state is derived from these answers, so they read only what is fixed once an attempt has finished. Evidence that
can still change, such as a late report, withdraws a retry instead (`apply.rerun.recheck`).

Not every request for a retry says that nothing was done:

| The request                                                       | Its retry | A rerun       |
|-------------------------------------------------------------------|-----------|---------------|
| predates a declaration of `false`, or rests on a list that does   | withdrawn | has a caution |
| is `RetryLater` without a stop request                            | stays     | is safe       |
| is an exit code that is listed under `false`, without a cut-off   | stays     | is safe       |
| any other                                                         | stays     | has a caution |
"""

from collections.abc import Iterable
from typing import Final

from msgspec import Struct

from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.states.attempt_commands import EXIT, NOT_STARTED, REFUSED
from fencepost.runner.checkpoint.states.evidence import raised_after_stop
from fencepost.runner.checkpoint.states.new_attempt import RESTORED
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol import AFTER_STOP, BACKGROUND, CUT_OFF, EXPLICIT, PERMANENT, RETRY_REQUESTED, Finish

NOT_IDEMPOTENT: Final = "not_idempotent"
"""Why a retry or rerun was withdrawn: the work turned out to be under `false`, and may already have had an effect."""
ASSUMED_IDEMPOTENT: Final = "assumed_idempotent"
"""In `Run.overrides`: work that may have started was rerun in bulk or with a mark, while it counted as idempotent."""
OUTDATED: Final = "outdated"
"""An `Attempt.retry_list` that the run's schedule did not have together with `false`."""
UNDECLARED: Final = "undeclared"
"""An `Attempt.retry_list` that comes from the task while `false` comes only from the call, or the reverse."""


class RepeatPolicy(Struct, frozen=True, gc=False):
    """What a run declares about repeating its work.

    Attributes:
        idempotent: None if it is not set.
        retried_codes: `on_exit_codes`; None if it is not set.
    """

    idempotent: bool | None = None
    retried_codes: frozenset[int] | None = None


def is_not_idempotent(spec: ScheduleSpec) -> bool:
    """Return whether a repeat of a definition's work counts as harmful, by its declaration or by default."""
    return spec.idempotent is False or spec.is_undeclared


def may_repeat(policy: RepeatPolicy, stopped: Attempt, current: Iterable[Attempt]) -> bool:
    """Return whether another attempt may follow one that launched and is Failed or Quiesced.

    Args:
        current: the run's attempts since its last rerun, including `stopped`.
    """
    if policy.idempotent is False:
        # An earlier attempt counts too: it may have been retried before the work was known to be under `false`.
        if any(ran_without_asking(policy, attempt) for attempt in current):
            return False
        return _asked_for_retry(policy, stopped) or _is_retried_by_policy(policy, stopped)
    if policy.idempotent and _is_retried_as_idempotent(stopped):
        return True
    return _is_retried_by_policy(policy, stopped)


def may_have_started(attempt: Attempt) -> bool:
    """Return whether an attempt launched, and its worker did not reject the target."""
    return was_launched(attempt) and not _was_refused(attempt)


def ran_without_asking(policy: RepeatPolicy, attempt: Attempt) -> bool:
    """Return whether an attempt's work may have started, unless it asked for a retry and the run is under `false`."""
    if not may_have_started(attempt):
        return False
    return not (policy.idempotent is False and _asked_for_retry(policy, attempt))


def has_outdated_request(policy: RepeatPolicy, attempt: Attempt, *, is_list_outdated: bool = False) -> bool:
    """Return whether an attempt asked for a retry in terms that predate `false`, and so promised nothing.

    Args:
        is_list_outdated: the run's list is `OUTDATED` by now, which settles the doubt about an `UNDECLARED` one.
    """
    if not was_launched(attempt) or not _asked_for_retry(policy, attempt):
        return False
    if attempt.idempotent is not False:
        return True
    if not _rests_on_list(attempt):
        return False
    return attempt.retry_list == OUTDATED or (attempt.retry_list == UNDECLARED and is_list_outdated)


def may_have_had_effect(policy: RepeatPolicy, attempt: Attempt, *, is_list_shortened: bool = False) -> bool:
    """Return whether an attempt's work may have done something. Failed does not rule that out.

    Only advice uses this, so it may differ between releases.

    Args:
        is_list_shortened: the run's schedule no longer lists every exit code that the run does.
    """
    if attempt.failure_kind == RETRY_REQUESTED:
        if gave_up(attempt) or _rests_on_list(attempt):
            return True  # an exception in `retry_on` is worth another try, but may follow an effect
        if policy.idempotent is None:
            return False
    if ran_without_asking(policy, attempt) or has_outdated_request(policy, attempt):
        return True
    if not _asked_for_retry(policy, attempt) or attempt.failure_kind == RETRY_REQUESTED:
        return False
    # It exited with a listed code, which is the only way in which a command can say that it did nothing.
    return is_list_shortened or attempt.failure_kind == CUT_OFF


def gave_up(attempt: Attempt) -> bool:
    """Return whether a task asked for a retry after a stop request, which can find it halfway through its effects."""
    if attempt.failure_kind != RETRY_REQUESTED:
        return False
    if attempt.retry_request is None:  # an earlier worker or cluster version
        return attempt.reason == "timeout" or raised_after_stop(attempt)
    return attempt.retry_request == AFTER_STOP


def asked_by_undeclared_list(attempt: Attempt) -> bool:
    """Return whether a task asked through a `retry_on` that may or may not have been written for `false`."""
    return attempt.failure_kind == RETRY_REQUESTED and attempt.retry_list == UNDECLARED and _rests_on_list(attempt)


def _rests_on_list(attempt: Attempt) -> bool:
    """Return whether an attempt's request for a retry may be only a listed exception or exit code."""
    if attempt.retry_request is None:
        return not attempt.postponed  # all that an earlier worker reports of a `RetryLater`
    return attempt.retry_request not in {EXPLICIT, AFTER_STOP}


def is_interruption(policy: RepeatPolicy, finish: Finish, *, by_default: bool) -> bool:
    """Return whether a reported failure makes its attempt Quiesced, because Failed would read as "not done".

    Args:
        by_default: the work is not idempotent unless it says so.
    """
    is_harmful_to_repeat = policy.idempotent is False or (policy.idempotent is None and by_default)
    if not is_harmful_to_repeat or finish.succeeded or finish.failure_kind != CUT_OFF:
        return False
    return not _is_listed_exit(policy, finish.exit_code)


def _was_refused(attempt: Attempt) -> bool:
    """Return whether the worker rejected the target before the launch. A permanent refusal has another reason."""
    return attempt.state is AttemptState.FAILED and (attempt.reason == REFUSED or attempt.result == NOT_STARTED)


def _asked_for_retry(policy: RepeatPolicy, attempt: Attempt) -> bool:
    if attempt.state is not AttemptState.FAILED or attempt.reason == PERMANENT:
        return False
    # A requested delay (`postponed`) is not enough: it also comes from a `RetryLater` in a group with other failures.
    if attempt.failure_kind == RETRY_REQUESTED:
        return True
    return _is_listed_exit(policy, attempt.exit_code)


def _is_listed_exit(policy: RepeatPolicy, exit_code: int | None) -> bool:
    """Return whether the work chose to exit with a listed code. A negative one is a signal, which it did not choose."""
    if policy.retried_codes is None or exit_code is None:
        return False
    return exit_code > 0 and exit_code in policy.retried_codes


def _is_retried_as_idempotent(stopped: Attempt) -> bool:
    """Return whether `true` retries an attempt whatever `retry_on` and `on_exit_codes` list."""
    if stopped.released:
        return False  # later runs may have started in its place
    if stopped.reason == RESTORED:
        return False  # the attempts that the backup lacks may have used up the retries, or have been cancelled
    if stopped.state is AttemptState.QUIESCED:
        return stopped.failure_kind != BACKGROUND  # each retry would start the same processes, and have them killed
    if stopped.reason == PERMANENT and not stopped.retry_excluded:
        return False  # the task raised `PermanentError`
    return stopped.failure_kind in {CUT_OFF, RETRY_REQUESTED}


def _is_retried_by_policy(policy: RepeatPolicy, stopped: Attempt) -> bool:
    """Return whether the retry policy alone covers an attempt.

    `PERMANENT` is the stored reason of any failure that its worker reported as not to be retried.
    """
    if stopped.state is not AttemptState.FAILED:
        return False  # the work may be complete
    if stopped.reason == PERMANENT:
        return False
    if policy.retried_codes is None:
        return True
    # Only the job's own exit counts. One that was killed for a timeout may happen to have a listed code too.
    return stopped.reason == EXIT and stopped.exit_code in policy.retried_codes
