"""The notes that need the application's code. The owner, which lacks it, returns the other notes."""

from collections.abc import Collection, Iterator, Sequence

from msgspec import Raw, Struct, json

from fencepost.client.application.argument_notes import misplaced_setting_notes
from fencepost.worker.task_policy import listed_failures, policy_of
from fencepost.worker.task_warnings import current_names


class _Call(Struct):
    task: str
    args: dict[str, Raw] = {}
    retry_on: list[str] | None = None


class _Schedule(Struct):
    namespace: str
    name: str
    idempotent: bool | None = None
    call: _Call | None = None


class _Definitions(Struct):
    """A part of `ApplyBody`, which cannot decode every spelling that a client may send."""

    schedules: list[_Schedule] = []


def called_tasks(body: bytes) -> set[str]:
    """Return the names of the tasks that a valid apply's schedules call."""
    return {each.call.task for each in json.decode(body, type=_Definitions).schedules if each.call}


def task_notes(body: bytes, other_tasks: Collection[str] = ()) -> Iterator[str]:
    """Yield the notes on a valid apply's schedules, and on the imported tasks that they call or `other_tasks` names."""
    schedules = json.decode(body, type=_Definitions).schedules
    tasks = {*other_tasks, *called_tasks(body)}
    for task in current_names():
        policy = policy_of(task)
        if task in tasks and policy.idempotent is False:
            yield from _describe_listed(f"task {task}", listed_failures(policy.retry_on or ()))
    for each in schedules:
        if each.idempotent is not False or each.call is None:
            continue
        policy, name = policy_of(each.call.task), f"{each.namespace}/{each.name}"
        if each.call.retry_on is not None:
            yield from _describe_listed(name, listed_failures(each.call.retry_on))
        elif policy.idempotent is not False:  # otherwise the task has its own note
            yield from _describe_listed(name, listed_failures(policy.retry_on or ()))
    for each in schedules:
        if each.call is not None:
            yield from misplaced_setting_notes(f"{each.namespace}/{each.name}", each.call.task, each.call.args)


def _describe_listed(subject: str, exceptions: Sequence[str]) -> Iterator[str]:
    if exceptions:
        yield (
            f"{subject} is not idempotent, but is retried after {', '.join(exceptions)}; list only what cannot follow"
            " an effect, or raise RetryLater where you know that there was none"
        )
