"""The parameters of a task that this process has imported, read as a worker reads them."""

import inspect
from collections.abc import Mapping, Sequence
from typing import Any, Final

from fencepost.worker.protocol.task_form import describe_run_annotation
from fencepost.worker.run_parameter import function_namespace, require_parameter_imports, task_parameters
from fencepost.worker.task import Function, behind_async_to_sync
from fencepost.worker.task_annotations import evaluate
lazy from fencepost.worker.engine.python_tasks.decoders import Decoder, apply_default, build_decoder, is_required


class ImportedTask:
    """Each parameter's type is read when it is first passed, because the others may need imports that fail here.

    Raises:
        TypeError: no worker could call the function.
        ImportError: the type of its first parameter needs a lazy import that fails.
    """

    def __init__(self, name: str, function: Function) -> None:
        self.name = name
        self.function = function
        self._declared = behind_async_to_sync(function)
        parameters = task_parameters(name, self._declared)
        self._former_run = parameters.former_run
        self._signature = inspect.Signature(parameters.arguments)
        self._required = [
            each.name for each in parameters.arguments if is_required(each) or each.name == self._former_run
        ]
        self._decoders: dict[str, Decoder] = {}

    def bind(self, args: Sequence[object], kwargs: Mapping[str, object]) -> dict[str, object]:
        """Return a call's arguments by name, without any sentinel that is its parameter's default; or raise TypeError."""
        try:
            bound = self._signature.bind_partial(*args, **kwargs).arguments
        except TypeError as error:
            raise TypeError(f"invalid call of task {self.name}: {error}") from None
        given = {
            name: value
            for name, value in bound.items()
            if not (isinstance(value, sentinel) and value is self._signature.parameters[name].default)
        }
        for name in self._required:
            if name not in given:
                fix = f"; {describe_run_annotation(name)}" if name == self._former_run else ""
                raise TypeError(f"invalid call of task {self.name}: missing a required argument: {name!r}{fix}")
        return given

    def decoder(self, name: str) -> Decoder | None:
        """Return the decoder of a parameter; None if there is no such parameter.

        Raises:
            TypeError: JSON cannot supply its type.
            ImportError: its type needs a lazy import that fails.
        """
        if name in self._decoders or name not in self._signature.parameters:
            return self._decoders.get(name)
        parameter, namespace = self._signature.parameters[name], function_namespace(self._declared)
        require_parameter_imports(self.name, parameter, namespace)
        try:
            annotation = Any if parameter.annotation is parameter.empty else evaluate(parameter.annotation, namespace)
        except Exception:  # noqa: BLE001 - it is only for type checkers, or its module has yet to define it
            return self._build_decoder(parameter, Any)
        self._decoders[name] = self._build_decoder(parameter, annotation)
        return self._decoders[name]

    def has_run_time_type(self, name: str) -> bool:
        """Return whether `decoder` could evaluate a parameter's annotation, if it has one."""
        return name in self._decoders

    def _build_decoder(self, parameter: inspect.Parameter, annotation: object) -> Decoder:
        try:
            return build_decoder(apply_default(annotation, parameter.default)[0], self._declared)
        except Exception as error:  # schema hooks are user code
            raise TypeError(
                f"task {self.name}: parameter {parameter.name} has type {inspect.formatannotation(annotation)}, which"
                " cannot be read from JSON; change the type, for example to that of an ID"
            ) from error


_tasks: Final[dict[str, ImportedTask]] = {}
"""By name, because a callable may be unhashable."""


def imported_task(name: str, function: Function) -> ImportedTask:
    """Return the cached `ImportedTask` of a registered function."""
    task = _tasks.get(name)
    if task is None or task.function is not function:
        task = _tasks[name] = ImportedTask(name, function)
    return task
