"""The notes on `idempotent` that `validate` and `dev` print. Unlike warnings, they describe no mistake."""

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import UNSET

from fencepost.models.definitions import ApplyBody, ScheduleBody
from fencepost.worker.task_policy import listed_failures, policy_of
from fencepost.worker.task_warnings import DECLARE_IDEMPOTENT, current_names

_KILLED_EXIT_CODES: Final = (137, 143)
"""What a shell or container exits with after SIGKILL and SIGTERM. Listed, they count as a request for a retry."""


def undeclared_notes(body: ApplyBody, undeclared_tasks: Sequence[str]) -> list[str]:
    """Return one line for the tasks and one for the schedules that may be repeated without saying if that is harmless."""
    schedules = [f"{each.namespace}/{each.name}" for each in body.schedules if _should_declare(each)]
    return [
        f"idempotent is not declared by the {kind}{'s' if len(names) > 1 else ''} {', '.join(names)}; {DECLARE_IDEMPOTENT}"
        for kind, names in (("task", undeclared_tasks), ("schedule", schedules))
        if names
    ]


def _should_declare(schedule: ScheduleBody) -> bool:
    if schedule.webhook is not None or schedule.idempotent is not UNSET:
        return False
    has_retry_on = schedule.call is not None and schedule.call.retry_on is not UNSET
    return (schedule.retry.attempts or 1) > 1 or schedule.required is True or has_retry_on


def listed_failure_notes(body: ApplyBody) -> Iterator[str]:
    """Yield a note for each imported task and each schedule that is not idempotent, but lists risky failures."""
    for task in current_names():
        policy = policy_of(task)
        if policy.idempotent is False:
            yield from _describe_listed(f"task {task}", listed_failures(policy.retry_on or ()))
    for each in body.schedules:
        if each.idempotent is not False:
            continue
        if each.call is None:
            yield from _describe_exit_codes(f"{each.namespace}/{each.name}", each.retry.on_exit_codes or ())
            continue
        policy, name = policy_of(each.call.task), f"{each.namespace}/{each.name}"
        if each.call.retry_on is not UNSET:
            yield from _describe_listed(name, listed_failures(each.call.retry_on))
        elif policy.idempotent is not False:  # otherwise the task has its own note
            yield from _describe_listed(name, listed_failures(policy.retry_on or ()))


def _describe_listed(subject: str, exceptions: Sequence[str]) -> Iterator[str]:
    if exceptions:
        yield (
            f"{subject} is not idempotent, but is retried after {', '.join(exceptions)}; list only what cannot follow"
            " an effect, or raise RetryLater where you know that there was none"
        )


def _describe_exit_codes(subject: str, listed: Sequence[int]) -> Iterator[str]:
    if codes := [str(each) for each in _KILLED_EXIT_CODES if each in listed]:
        yield (
            f"{subject} is not idempotent, but is retried after exit code {' or '.join(codes)}; a killed shell or pod"
            " exits with that, possibly after an effect, so list only a code that the job itself chooses, such as 75"
        )
