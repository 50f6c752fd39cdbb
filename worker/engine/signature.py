"""Reads a task's parameters, describes them to the owner, and converts JSON arguments to their annotated types."""

import inspect
import logging
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from pathlib import PurePath
from types import MappingProxyType, SimpleNamespace, UnionType
from typing import Any, Final, Union, get_args, get_origin, get_type_hints

import msgspec

from fencepost.worker.engine.task_result import describe_exception
from fencepost.worker.errors import Unfit
from fencepost.worker.protocol.task_form import MAX_PARAMETERS, Parameter, Shape, TaskForm
from fencepost.worker.task import Function

_NAMED: Final = {inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY}
_FIRST: Final = {inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD}
_SHAPES: Final = frozenset(get_args(Shape))
_LAZY: Final[dict[str, Any]] = (
    {"annotation_format": import_module("annotationlib").Format.FORWARDREF} if sys.version_info >= (3, 14) else {}
)
"""From Python 3.14, reading a signature evaluates unquoted annotations, which may name typing-only imports."""

Converter = Callable[[object], object]

_log = logging.getLogger("fencepost.tasks")


class BadArguments(Exception):
    """The arguments do not match the function; the message names the first mismatch."""


@dataclass(frozen=True, slots=True)
class Signature:
    """A task and its parameters after the run.

    Attributes:
        is_async: the function is awaited on an event loop.
        form: the description sent to the owner.
        package: the top-level package that defines the function.
    """

    function: Function
    is_async: bool
    form: TaskForm
    package: str
    _converters: Mapping[str, Converter]

    def convert_arguments(self, args: Mapping[str, object]) -> dict[str, object]:
        """Convert JSON arguments to the annotated types.

        Raises:
            BadArguments: an argument is missing, unknown or invalid.
        """
        for each in self.form.parameters:
            if each.required and each.name not in args:
                raise BadArguments(f"missing argument `{each.name}`")
        converted = {}
        for name, value in args.items():
            if name not in self._converters:
                raise BadArguments(f"unknown argument `{name}`")
            try:
                converted[name] = self._converters[name](value)
            except BaseException as fault:  # validators are user code, and may raise anything
                raise BadArguments(f"argument `{name}`: {describe_exception(fault)}") from fault
        return converted


def signatures(tasks: Mapping[str, Function]) -> Mapping[str, Signature]:
    """Return the signature of each task.

    Raises:
        Unfit: a task requires a parameter that a schedule cannot supply.
    """
    return MappingProxyType({name: _build_signature(name, function) for name, function in sorted(tasks.items())})


def _build_signature(name: str, function: Function) -> Signature:
    """Build a task's parameter descriptions and converters; raise `Unfit` if JSON cannot supply a required one.

    Such a parameter is omitted if it has a default. A synchronous wrapper of an `async def` is made awaitable.
    """
    inner = _unwrap_function(function)
    described, converters = [], {}
    for each in _task_parameters(name, function):
        kind = _evaluate_annotation(name, each, getattr(inner, "__globals__", {}))
        try:
            converters[each.name], schema = (
                _pydantic_converter(kind) if _uses_pydantic(kind) else _msgspec_converter(kind)
            )
        except Exception as fault:
            if each.default is not each.empty:
                continue  # schedules cannot set it, and the default applies
            raise Unfit(
                f"task {name}: parameter {each.name} has type {inspect.formatannotation(kind)}, which cannot be read"
                f" from JSON ({describe_exception(fault)}); change the type or give it a default"
            ) from fault
        described.append(_describe_parameter(each, schema, schema.get("$defs", {})))
    try:
        form = msgspec.convert(msgspec.to_builtins(TaskForm(name, tuple(described))), TaskForm)  # as the owner will
    except msgspec.ValidationError as fault:
        raise Unfit(f"task {name}: too many parameters, or a name or choice is too long: {fault}") from fault
    is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
    if not is_async and inspect.iscoroutinefunction(inner):
        from fencepost.worker.engine.task_wrappers import adapt_wrapper  # noqa: PLC0415 - asyncio is slow to import

        function, is_async = adapt_wrapper(function), True
    package = str(getattr(inner, "__module__", "")).partition(".")[0]
    return Signature(function, is_async, form, package, converters)


def _unwrap_function(function: Function) -> Function:
    """Return the function behind decorators, partials and callable objects."""
    function = inspect.unwrap(function)
    if isinstance(function, partial):
        return _unwrap_function(function.func)
    if inspect.isroutine(function):
        return function
    return function.__init__ if isinstance(function, type) else type(function).__call__  # type: ignore[misc]


def _task_parameters(name: str, function: Function) -> list[inspect.Parameter]:
    """Return the parameters after the run. A wrapper that names all its parameters overrides the function it wraps.

    Raises Unfit if the run parameter is missing or another parameter cannot be passed by name.
    """
    code = getattr(function, "__code__", None)
    forwards = code is None or bool(code.co_flags & (inspect.CO_VARARGS | inspect.CO_VARKEYWORDS))
    try:
        parameters = list(inspect.signature(function, follow_wrapped=forwards, **_LAZY).parameters.values())
    except (ValueError, TypeError) as fault:
        raise Unfit(f"task {name}: cannot read its signature: {fault}") from fault
    if not parameters or parameters[0].kind not in _FIRST:
        raise Unfit(
            f"task {name}: the first parameter is the run, which is passed without a name; declare it, and use"
            " functools.wraps in decorators"
        )
    for each in parameters[1:]:
        if each.kind not in _NAMED:
            raise Unfit(f"task {name}: parameter {each.name} is {each.kind.description}; use named parameters")
    return parameters[1:]


def _evaluate_annotation(task: str, parameter: inspect.Parameter, namespace: dict[str, Any]) -> object:
    """Evaluate one annotation; return Any if it is absent or, with a logged warning, cannot be evaluated."""
    if parameter.annotation is parameter.empty:
        return Any
    holder = SimpleNamespace(__annotations__={"value": parameter.annotation})
    try:
        return get_type_hints(holder, namespace, include_extras=True)["value"]
    except Exception as fault:  # noqa: BLE001 - an annotation is an arbitrary expression
        _log.warning(
            "task %s: cannot evaluate the type of %s (%s); it is passed as plain JSON", task, parameter.name, fault
        )
        return Any


def _uses_pydantic(kind: object) -> bool:
    """Return whether the type, or any nested type argument, defines a Pydantic schema."""
    return hasattr(kind, "__get_pydantic_core_schema__") or any(map(_uses_pydantic, get_args(kind)))


def _pydantic_converter(kind: object) -> tuple[Converter, dict[str, Any]]:
    """Return a converter and a schema. It validates in JSON mode, where strict models accept dates as strings.

    The schema is left empty: pydantic coerces values, so the owner would reject arguments that the model accepts.
    """
    adapter = import_module("pydantic").TypeAdapter(kind)
    return lambda value: adapter.validate_json(msgspec.json.encode(value)), {}


def _msgspec_converter(kind: object) -> tuple[Converter, dict[str, Any]]:
    """Return the msgspec converter and JSON schema for a type that does not use pydantic."""
    if get_origin(kind) in {Union, UnionType} and str in get_args(kind):  # msgspec rejects `str | Path`
        kind = Union[tuple(each for each in get_args(kind) if not _is_path(each))]  # noqa: UP007 - built at run time
    schema = msgspec.json.schema(kind, schema_hook=_path_schema)
    return partial(msgspec.convert, type=kind, dec_hook=lambda path_type, value: path_type(value)), schema


def _is_path(kind: object) -> bool:
    """Return whether `kind` is a `pathlib` class."""
    return isinstance(kind, type) and issubclass(kind, PurePath)


def _path_schema(kind: type) -> dict[str, Any]:
    """Return the JSON Schema of a path type; raise TypeError for any other type."""
    if not _is_path(kind):
        raise TypeError(f"{inspect.formatannotation(kind)} is not supported")
    return {"type": "string"}


def _describe_parameter(
    parameter: inspect.Parameter, schema: Mapping[str, Any], definitions: Mapping[str, Any]
) -> Parameter:
    """Return a parameter's name, JSON types, choices and whether it is required, for the owner to check arguments."""
    parts = list(_schema_alternatives(schema, definitions))
    shapes = {each for part in parts for each in _json_types(part)}
    choices = [each for part in parts for each in part.get("enum", ())]
    is_enum = all("enum" in part for part in parts) and len(choices) <= MAX_PARAMETERS
    return Parameter(
        parameter.name,
        shapes=tuple(sorted(shapes)) if shapes <= _SHAPES else None,
        choices=tuple(choices) if is_enum and all(isinstance(each, str | int) for each in choices) else None,
        required=parameter.default is inspect.Parameter.empty,
    )


def _schema_alternatives(schema: Mapping[str, Any], definitions: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    """Yield the alternatives of a JSON Schema, flattening `anyOf` and resolving `$ref` in `definitions`."""
    if "$ref" in schema:
        yield from _schema_alternatives(definitions[schema["$ref"].rpartition("/")[2]], definitions)
    elif "anyOf" in schema:
        for each in schema["anyOf"]:
            yield from _schema_alternatives(each, definitions)
    else:
        yield schema


def _json_types(schema: Mapping[str, Any]) -> set[Any]:
    """Return the JSON types of a schema; the set contains None if they are unknown."""
    if "enum" in schema:
        return {
            "string" if isinstance(each, str) else "integer" if isinstance(each, int) else None
            for each in schema["enum"]
        }
    kind = schema.get("type")
    return {"integer", "number"} if kind == "number" else {kind if isinstance(kind, str) else None}
