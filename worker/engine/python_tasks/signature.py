"""Reads a task's parameters, describes them to the owner, and converts JSON arguments to their annotated types."""

import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial
from types import MappingProxyType
from typing import Any, Final, NamedTuple

import msgspec

from fencepost.worker.engine.python_tasks.decoders import (
    Decoder,
    apply_default,
    build_decoder,
    is_required,
    reject_mixed_validators,
)
from fencepost.worker.engine.python_tasks.escaping import one_line
from fencepost.worker.engine.python_tasks.parameter_form import describe_parameter, within_limits
from fencepost.worker.engine.python_tasks.task_result import describe_exception
from fencepost.worker.engine.python_tasks.unset_models import convert_with_unset
from fencepost.worker.errors import Unfit
from fencepost.worker.protocol.argument_fit import EXACT, Fit, fit_arguments
from fencepost.worker.protocol.task_form import UNSUPPORTED_TYPE, Parameter, TaskForm, describe_run_annotation
from fencepost.worker.protocol.unset_fields import Tree, with_all_fields
from fencepost.worker.run_parameter import (
    function_namespace,
    require_parameter_imports,
    task_parameters,
    unwrap_function,
)
from fencepost.worker.task import Function, Run, behind_async_to_sync
from fencepost.worker.task_annotations import Namespace, evaluate
from fencepost.worker.task_logger import task_logger
from fencepost.worker.task_policy import DROPPED_DECORATOR, policy_of
from fencepost.worker.task_warnings import dropped_decorator_error
from fencepost.worker.unpatched_dates import real_date_classes

MAX_NESTED_BYTES: Final = 128 * 1024
"""The total size of the nested types that a worker describes to the owner. Every poll carries them."""
_MAX_PATH_CHARS: Final = 100


class BadArguments(Exception):
    """The arguments do not match the function; the message names the first mismatch."""


@dataclass(frozen=True, slots=True)
class Signature:
    """A task and its parameters other than the run.

    Attributes:
        is_async: the function is awaited on an event loop.
        form: the description sent to the owner.
        package: the top-level package that defines the function.
        decoders: by parameter name.
        _defaults: the default factory of each parameter that is declared as `name = pydantic.Field(...)`. Python
            would pass the `Field` itself.
        _full_form: `form` with its nested types, even if they exceed `MAX_NESTED_BYTES` or the protocol's limits.
    """

    function: Function
    is_async: bool
    form: TaskForm
    package: str
    decoders: Mapping[str, Decoder]
    _defaults: Mapping[str, Callable[[], object]]
    _full_form: TaskForm
    _takes_run: bool

    def bind(self, run: Run, arguments: Mapping[str, object]) -> Callable[[], object]:
        """Return the call of the task with converted arguments, and with the run if it has a parameter for that."""
        return partial(self.function, run, **arguments) if self._takes_run else partial(self.function, **arguments)

    def describe_dropped(self, args: Mapping[str, object]) -> str:
        """Return a note on the nested fields that `convert_arguments` discards; empty if there are none."""
        fit = self._fit_fields(args)
        if not fit.dropped:
            return ""
        paths = ", ".join(path[:_MAX_PATH_CHARS] for path in fit.dropped_paths)
        if unlisted := fit.dropped - len(fit.dropped_paths):
            paths += f" and {unlisted} more"
        return f"dropped undeclared fields: {paths}"

    def convert_arguments(self, args: Mapping[str, object], unset: Tree | None = None) -> dict[str, object]:
        """Convert JSON arguments to the annotated types.

        Args:
            unset: the fields of pydantic models that the caller left at their defaults; see `unset_fields`.

        Raises:
            BadArguments: an argument is missing, unknown or invalid, or has an unknown field.
        """
        if self.form.drops_decorator:
            raise BadArguments(DROPPED_DECORATOR)
        for each in self.form.parameters:
            if each.required and each.name not in args:
                fix = f"; {describe_run_annotation(each.name)}" if each.was_run else ""
                raise BadArguments(f"missing argument `{each.name}`{fix}")
            if each.name in args and not each.is_settable:
                raise BadArguments(f"argument `{each.name}`: {UNSUPPORTED_TYPE}")
        if unknown := self._fit_fields(args, unset).unknown_paths:
            raise BadArguments(f"unknown field `{one_line(unknown[0][:_MAX_PATH_CHARS])}`")
        converted = {}
        unset = unset or {}
        defaulted = [name for name in self._defaults if name not in args]
        for name in (*args, *defaulted):
            if name not in self.decoders:
                raise BadArguments(f"unknown argument `{name}`")
            try:
                if name in args:
                    converted[name] = self._convert(name, args[name], unset.get(name))
                else:
                    converted[name] = self._defaults[name]()
            except BaseException as error:  # validators are user code, and may raise anything
                raise BadArguments(f"argument `{name}`: {describe_exception(error)}") from error
        return converted

    def _fit_fields(self, args: Mapping[str, object], unset: Tree | None = None) -> Fit:
        """Compare the arguments that can have fields with their types."""
        nested = {name: value for name, value in args.items() if isinstance(value, (dict, list))}
        return fit_arguments(nested, self._full_form, unset) if nested else EXACT

    def _convert(self, name: str, value: object, unset: object) -> object:
        decoder = self.decoders[name]
        value = with_all_fields(value, unset)
        if not (decoder.is_pydantic and isinstance(unset, Mapping)):
            return decoder.convert(value)
        parameter = next(each for each in self._full_form.parameters if each.name == name)
        return convert_with_unset(decoder.convert, value, unset, parameter)


class _InspectedParameter(NamedTuple):
    """One parameter's part of a `Signature`. `decoder` is None if JSON cannot supply its type."""

    form: Parameter
    decoder: Decoder | None = None
    default_factory: Callable[[], object] | None = None


def signatures(tasks: Mapping[str, Function]) -> Mapping[str, Signature]:
    """Return the signature of each task.

    Raises:
        Unfit: a task requires a parameter that a schedule cannot supply, or whose type cannot be imported.
    """
    by_name = {}
    bytes_left = MAX_NESTED_BYTES
    for name, function in sorted(tasks.items()):
        signature = _build_signature(name, function)
        nested_bytes = sum(len(msgspec.json.encode(each.types)) for each in signature.form.parameters if each.types)
        if nested_bytes <= bytes_left:
            bytes_left -= nested_bytes
        else:
            task_logger().warning(
                "task %s: its nested types are too large to advertise, so they do not affect routing", name
            )
            signature = replace(signature, form=_without_nested_types(signature.form))
        by_name[name] = signature
    return MappingProxyType(by_name)


def _without_nested_types(form: TaskForm) -> TaskForm:
    parameters = tuple(msgspec.structs.replace(each, types=()) for each in form.parameters)
    return msgspec.structs.replace(form, parameters=parameters)


@real_date_classes()
def _build_signature(name: str, function: Function) -> Signature:
    """Inspect a task's function; raise `Unfit` if it cannot be called with JSON arguments."""
    declared = behind_async_to_sync(function)
    undecorated = unwrap_function(declared)
    try:
        parameters = task_parameters(name, declared)
    except TypeError as error:
        raise Unfit(str(error)) from error
    namespace = function_namespace(declared)
    inspected = [
        _inspect_parameter(name, each, declared, namespace, was_run=each.name == parameters.former_run)
        for each in parameters.arguments
    ]
    described = tuple(each.form for each in inspected)
    form = _build_form(name, tuple(map(within_limits, described)))

    is_async = inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__)
    uses_async_to_sync = declared is not function
    # A synchronous decorator of an `async def` may return the coroutine, which must then be awaited.
    if not is_async and not uses_async_to_sync and inspect.iscoroutinefunction(undecorated):
        from fencepost.worker.engine.python_tasks.task_wrappers import adapt_wrapper  # noqa: PLC0415 - asyncio is slow to import

        function = adapt_wrapper(function)
        is_async = True
    return Signature(
        function=function,
        is_async=is_async,
        form=form,
        package=str(getattr(undecorated, "__module__", "")).partition(".")[0],
        decoders={each.form.name: each.decoder for each in inspected if each.decoder},
        _defaults={each.form.name: each.default_factory for each in inspected if each.default_factory},
        _full_form=msgspec.structs.replace(form, parameters=described),
        _takes_run=parameters.takes_run,
    )


def _inspect_parameter(
    task: str, parameter: inspect.Parameter, function: Function, namespace: Namespace, *, was_run: bool
) -> _InspectedParameter:
    """Describe a parameter and build its decoder; raise `Unfit` if it needs a value that JSON cannot supply."""
    annotation, default_factory = apply_default(_evaluate_annotation(task, parameter, namespace), parameter.default)
    required = is_required(parameter)
    reject_mixed_validators(task, parameter.name, annotation)
    try:
        decoder = build_decoder(annotation, function)
    except Exception as error:
        if was_run:  # its calls wait, and the other tasks can run
            return _InspectedParameter(Parameter(parameter.name, shapes=(), was_run=True))
        has_plain_default = not required and default_factory is None
        if has_plain_default:  # such as an injected session: the task can run, but no caller can set this parameter
            return _InspectedParameter(Parameter(parameter.name, shapes=(), required=False))
        raise Unfit(
            f"task {task}: parameter {parameter.name} has type {inspect.formatannotation(annotation)}, which cannot be"
            f" read from JSON ({describe_exception(error)}); change the type or give it a default"
        ) from error
    form = describe_parameter(parameter.name, decoder.schema, required=required, coerces=decoder.is_pydantic)
    if was_run:
        form = msgspec.structs.replace(form, required=True, was_run=True)
    return _InspectedParameter(form, decoder, default_factory)


def _build_form(task: str, parameters: tuple[Parameter, ...]) -> TaskForm:
    """Return a task's description for the owner; raise `Unfit` if the owner would reject it."""
    drops_decorator = dropped_decorator_error(task, resolve_celery=False) is not None
    policy, unset = policy_of(task), msgspec.UNSET
    form = TaskForm(task, parameters, policy.defaults or unset, drops_decorator or unset, policy.pool or unset)
    try:
        return msgspec.convert(msgspec.to_builtins(form), TaskForm)  # msgspec checks the limits only when it decodes
    except msgspec.ValidationError as error:
        raise Unfit(f"task {task}: too many parameters, or a name or choice is too long: {error}") from error


def _evaluate_annotation(task: str, parameter: inspect.Parameter, namespace: Namespace) -> object:
    """Evaluate one annotation; return Any if it is absent or, with a logged warning, only for type checkers."""
    if parameter.annotation is parameter.empty:
        return Any
    require_parameter_imports(task, parameter, namespace)
    try:
        return evaluate(parameter.annotation, namespace)
    except Exception as error:  # noqa: BLE001 - an annotation is an arbitrary expression
        task_logger().warning(
            "task %s: cannot evaluate the type of %s (%s); it is passed as plain JSON", task, parameter.name, error
        )
        return Any
