"""Checks task calls against the signatures that connected workers report in their polls."""

import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

import msgspec

from fencepost.models.status.cluster import StrandedCause
from fencepost.runner.ids import is_worker_listed
from fencepost.runner.workers.contact import Contact
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.argument_fit import Fit, fit_arguments, has_closed_type, json_type
from fencepost.worker.protocol.shared_defaults import unset_tree
from fencepost.worker.protocol.task_form import UNSUPPORTED_TYPE, Parameter, TaskForm, describe_run_annotation
from fencepost.worker.task_policy import DROPPED_DECORATOR

_MAX_LISTED: Final = 5
_NAME: Final = re.compile(r"\w{1,64}", re.ASCII)
_CHOICE: Final = re.compile(r"[\w-]{1,64}", re.ASCII)
_NOT_DECODED: Final = "pydantic does not decode its Base64 (cancel the run, and submit it with the task imported)"
_decoder = msgspec.json.Decoder(TaskTarget)


@dataclass(frozen=True, slots=True)
class TargetProblem:
    """Why some or all connected workers cannot run a target.

    Attributes:
        subject: the pool, task, user or target kind that the cause is about.
        message: the message for users.
        waits: no worker can run it now, so its runs wait. Otherwise they go to the workers that can.
    """

    cause: StrandedCause
    subject: str
    message: str
    waits: bool = True

    @property
    def refused(self) -> bool:
        """Whether every worker that has the task rejects the arguments."""
        return self.cause == "arguments" and self.waits


def diagnose_task_call(
    call: TaskTarget, contacts: Collection[Contact], drained: Collection[str] = ()
) -> TargetProblem | None:
    """Return why a task call cannot run everywhere; None if every worker that has the task accepts it.

    It also reports that no connected worker has the task, or that all eligible workers are drained.

    Args:
        contacts: the connected workers that serve its pool and namespace.
        drained: names of workers that receive no new runs.
    """
    with_task = [each for each in contacts if call.task in each.tasks]
    if not with_task:
        return TargetProblem("task", call.task, f"no connected worker has the task {call.task}")
    errors = {
        each.worker: error
        for each in with_task
        if (error := first_argument_error(call, each.tasks[call.task])) is not None
    }
    eligible = [each.worker for each in with_task if each.worker not in errors]
    if eligible and all(is_worker_listed(each, drained) for each in eligible):
        message = f"task {call.task}: all eligible workers are drained: {', '.join(eligible[:_MAX_LISTED])}"
        return TargetProblem("drained", call.task, message)
    if not errors:
        return None
    worker, reason = next(iter(errors.items()))
    if len(errors) == len(with_task):
        return TargetProblem("arguments", call.task, f"task {call.task}: {reason}, according to worker {worker}")
    others = f"{len(errors)} of the {len(with_task)} workers that have it reject the arguments and will get no runs"
    return TargetProblem(
        "arguments", call.task, f"task {call.task}: {others}: {reason}, according to worker {worker}", waits=False
    )


@lru_cache(maxsize=1_024)  # called in each turn for every run and worker instance
def accepts_arguments(task: TaskForm, call: bytes) -> bool:
    """Whether a task's signature accepts the arguments in `call`, a JSON-encoded `TaskTarget`."""
    return first_argument_error(_decoder.decode(call), task) is None


@lru_cache(maxsize=1_024)
def nested_fit(task: TaskForm, call: bytes) -> Fit:
    """Return how well a task's nested types fit the arguments in `call`, a JSON-encoded `TaskTarget`."""
    return fit_arguments(_decoder.decode(call).args, task)


def first_argument_error(call: TaskTarget, task: TaskForm) -> str | None:
    """Return the first mismatch between a call's arguments and a task's signature, or None."""
    return next(_argument_errors(call, task), None)


def _argument_errors(call: TaskTarget, task: TaskForm) -> Iterator[str]:
    """Yield a message for each unknown or invalid argument, each missing required one, and each unknown field.

    Callers choose the arguments and workers the parameters. The messages reach operators' alerts, so they quote only
    words that cannot pose as a link or a command.
    """
    if task.drops_decorator:
        yield DROPPED_DECORATOR
    known = {each.name: each for each in task.parameters}
    for name, value in call.args.items():
        if name not in known:
            settable = [each.name for each in task.parameters if each.is_settable]
            expected = _plain_words(settable, _NAME) or "none"
            given = repr(name) if _NAME.fullmatch(name) else "by the name of one argument"
            yield f"it has no parameter {given}; it takes {expected}"
        elif (error := _value_error(value, known[name])) is not None:
            yield f"args.{_plain_words([name], _NAME)}: {error}"
        elif known[name].text_bytes is True and name in (call.base64_args or ()):
            yield f"args.{_plain_words([name], _NAME)}: {_NOT_DECODED}"
    for name, parameter in known.items():
        if parameter.required and name not in call.args:
            word = _plain_words([name], _NAME)
            yield f"args.{word} is missing" + (f" ({describe_run_annotation(word)})" if parameter.was_run else "")
    for path in fit_arguments(call.args, task, unset_tree(call)).unknown_paths if has_closed_type(task) else ():
        yield _describe_unknown_field(path)


def _describe_unknown_field(path: str) -> str:
    """Name the argument and the field. The keys between them are data, and a dotted path could pose as a link."""
    argument, *_, field = re.split(r"[.\[]", path)
    named = f"the field {field!r}" if _NAME.fullmatch(field) else "a field"
    return f"args.{_plain_words([argument], _NAME)} has {named}, which its type does not declare"


def _plain_words(words: Iterable[object], pattern: re.Pattern[str]) -> str:
    """Join the first few words, with an ellipsis in place of each that does not match."""
    return ", ".join(each if pattern.fullmatch(each) else "…" for each in map(str, [*words][:_MAX_LISTED]))


def _value_error(value: object, parameter: Parameter) -> str | None:
    """Return a message if the value is not among the parameter's choices or JSON types; otherwise None."""
    if not parameter.is_settable:
        return UNSUPPORTED_TYPE
    if parameter.choices is not None and value not in parameter.choices:
        return f"must be one of {_plain_words(parameter.choices, _CHOICE)}"
    if parameter.shapes is not None and (shape := json_type(value)) not in parameter.shapes:
        return f"expected {' or '.join(parameter.shapes)}, got {shape}"
    return None
