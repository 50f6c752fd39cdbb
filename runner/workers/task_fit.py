"""Whether the workers in contact can make a schedule's call: they say what their tasks take when they poll. Pure."""

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from functools import lru_cache
from itertools import islice
from typing import Final

import msgspec

from fencepost.runner.ids import is_named
from fencepost.runner.workers.registry import Contact
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.task_form import Parameter, Shape, TaskForm

_MOST_NAMED: Final = 5
_decoder = msgspec.json.Decoder(TaskTarget)
_SHAPES: Final[tuple[tuple[type, Shape], ...]] = (  # a bool is an int to Python
    (type(None), "null"),
    (bool, "boolean"),
    (int, "integer"),
    (float, "number"),
    (list, "array"),
    (dict, "object"),
)


@dataclass(frozen=True, slots=True)
class CallTrouble:
    """What is wrong with a call, as the workers are now.

    Attributes:
        words: the same for people.
        refused: workers have the task, and its function takes these arguments in none of them.
        waits: nobody can make the call now, so that its runs wait; else some can, and they get it.
    """

    words: str
    refused: bool
    waits: bool


def trouble_of(call: TaskTarget, contacts: Collection[Contact], drained: Collection[str] = ()) -> CallTrouble | None:
    """Return what is wrong with a call; None if every worker that has the task can make it.

    Args:
        call: what a schedule calls.
        contacts: the workers in contact that take its pool and its namespace.
        drained: names of workers that are given no more work.
    """
    having = [each for each in contacts if call.task in each.tasks]
    if not having:
        return CallTrouble(f"no worker in contact has the task {call.task}", refused=False, waits=True)
    faults = {each.worker: fault for each in having if (fault := fault_of(call, each.tasks[call.task])) is not None}
    able = [each.worker for each in having if each.worker not in faults]
    if able and all(is_named(each, drained) for each in able):
        words = f"task {call.task}: whoever can be called is drained: {', '.join(able[:_MOST_NAMED])}"
        return CallTrouble(words, refused=False, waits=True)
    if not faults:
        return None
    who, why = next(iter(faults.items()))
    if len(faults) == len(having):
        return CallTrouble(f"task {call.task}: {why}, says worker {who}", refused=True, waits=True)
    others = f"{len(faults)} of the {len(having)} workers that have it cannot take the call, and get none"
    return CallTrouble(f"task {call.task}: {others}: {why}, says worker {who}", refused=False, waits=False)


def unserved(pool: str, namespace: str, serving: Collection[str], drained: Collection[str]) -> CallTrouble | None:
    """Return what is wrong with all work of a pool and a namespace; None if a worker in contact may be given some.

    Args:
        serving: names of the workers in contact that serve both.
        drained: names of workers that are given no more work.
    """
    if not serving:
        help_it = f"start one that does, or invite one with `fencepost worker add NAME --pools {pool}`"
        words = f"no worker in contact serves pool {pool} for namespace {namespace}: {help_it}"
    elif all(is_named(each, drained) for each in serving):
        which = ", ".join(islice(serving, _MOST_NAMED))
        words = (
            f"whoever serves pool {pool} for namespace {namespace} is drained: {which}; `fencepost undrain` ends that"
        )
    else:
        return None
    return CallTrouble(words, refused=False, waits=True)


@lru_cache(maxsize=1_024)  # a turn asks it of each run and each copy of a program
def takes(task: TaskForm, call: bytes) -> bool:
    """Return whether a task takes the arguments of a call, as far as its program tells.

    Args:
        call: a `TaskTarget`, as the checkpoint stores it.
    """
    return fault_of(_decoder.decode(call), task) is None


def fault_of(call: TaskTarget, task: TaskForm) -> str | None:
    """Return the first thing that keeps a task from taking a call's arguments; None if nothing is seen to."""
    return next(_faults(call, task), None)


def _faults(call: TaskTarget, task: TaskForm) -> Iterator[str]:
    known = {each.name: each for each in task.parameters}
    for name, value in call.args.items():
        if name not in known:
            right = ", ".join([*known][:_MOST_NAMED]) or "none"
            yield f"it has no parameter {name[:64]!r}; it takes {right}"
        elif (wrong := _misfit(value, known[name])) is not None:
            yield f"args.{name}: {wrong}"
    for name, parameter in known.items():
        if parameter.required and name not in call.args:
            yield f"args.{name} is missing"


def _misfit(value: object, parameter: Parameter) -> str | None:
    if parameter.choices is not None and value not in parameter.choices:
        return f"it is one of {', '.join(map(str, parameter.choices[:_MOST_NAMED]))}"
    if parameter.shapes is not None and (shape := _shape_of(value)) not in parameter.shapes:
        return f"it is of type {' or '.join(parameter.shapes)}, and this is {shape}"
    return None


def _shape_of(value: object) -> Shape:
    return next((shape for kind, shape in _SHAPES if isinstance(value, kind)), "string")
