"""Reads a task's parameters, describes them to the owner, and converts JSON arguments to their annotated types."""

import inspect
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, fields, is_dataclass, replace
from functools import partial
from importlib import import_module
from pathlib import PurePath
from types import MappingProxyType, SimpleNamespace, UnionType
from typing import Any, Final, Union, get_args, get_origin, get_type_hints

import msgspec

from fencepost.worker.engine.parameter_form import describe_parameter
from fencepost.worker.engine.task_result import describe_exception
from fencepost.worker.engine.unset_models import convert_with_unset
from fencepost.worker.errors import Unfit
from fencepost.worker.protocol.argument_fit import fit_arguments
from fencepost.worker.protocol.task_form import UNSUPPORTED_TYPE, Parameter, TaskForm
from fencepost.worker.protocol.unset_fields import Tree, with_all_fields
from fencepost.worker.run_parameter import task_parameters, unwrap_function
from fencepost.worker.task import Function, Run, behind_async_to_sync
from fencepost.worker.task_logger import task_logger
from fencepost.worker.task_policy import policy_of
from fencepost.worker.unpatched_dates import DATE_CLASSES, real_date_classes, unpatched

_PYDANTIC_PACKAGES: Final = frozenset({"pydantic", "pydantic_core", "annotated_types"})
_RECORD_MARKERS: Final = (
    "__dataclass_fields__",
    "__required_keys__",
    "_fields",
    "__struct_fields__",
    "__attrs_attrs__",
)
"""Attributes of the classes whose fields are read from JSON. Other classes, such as an injected session, are opaque."""
_META_CONSTRAINTS: Final = ("gt", "ge", "lt", "le", "multiple_of", "pattern", "min_length", "max_length", "tz")
MAX_NESTED_BYTES: Final = 128 * 1024
"""The limit on the descriptions of all tasks with nested types, which every poll carries."""

Converter = Callable[[object], object]


class BadArguments(Exception):
    """The arguments do not match the function; the message names the first mismatch."""


@dataclass(frozen=True, slots=True)
class Decoder:
    """Converts JSON to one type.

    Attributes:
        schema: the type's JSON Schema.
        adapter: the `pydantic.TypeAdapter` behind `convert`, or None if msgspec converts.
        classes: the classes that the type names, outside pydantic models.
    """

    convert: Converter
    schema: dict[str, Any]
    adapter: Any
    classes: frozenset[type]

    @property
    def is_pydantic(self) -> bool:
        """Whether pydantic converts, which also coerces other JSON types than the schema's."""
        return self.adapter is not None


@dataclass(frozen=True, slots=True)
class Signature:
    """A task and its parameters other than the run.

    Attributes:
        is_async: the function is awaited on an event loop.
        form: the description sent to the owner.
        package: the top-level package that defines the function.
        decoders: by parameter name.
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
        fit = fit_arguments(args, self._full_form)
        more = fit.dropped - len(fit.dropped_paths)
        paths = ", ".join(each[:100] for each in fit.dropped_paths) + (f" and {more} more" if more else "")
        return f"dropped undeclared fields: {paths}" if fit.dropped else ""

    def convert_arguments(self, args: Mapping[str, object], unset: Tree | None = None) -> dict[str, object]:
        """Convert JSON arguments to the annotated types. `unset` is the call's `unset_tree`.

        Raises:
            BadArguments: an argument is missing, unknown or invalid.
        """
        for each in self.form.parameters:
            if each.required and each.name not in args:
                raise BadArguments(f"missing argument `{each.name}`")
            if each.name in args and not each.is_settable:
                raise BadArguments(f"argument `{each.name}`: {UNSUPPORTED_TYPE}")
        converted = {}
        for name in dict.fromkeys([*args, *self._defaults]):
            if name not in self.decoders:
                raise BadArguments(f"unknown argument `{name}`")
            try:
                marks = (unset or {}).get(name)
                converted[name] = self._convert(name, args[name], marks) if name in args else self._defaults[name]()
            except BaseException as fault:  # validators are user code, and may raise anything
                raise BadArguments(f"argument `{name}`: {describe_exception(fault)}") from fault
        return converted

    def _convert(self, name: str, value: object, unset: object) -> object:
        decoder, value = self.decoders[name], with_all_fields(value, unset)
        if not (decoder.is_pydantic and isinstance(unset, Mapping)):
            return decoder.convert(value)
        parameter = next(each for each in self._full_form.parameters if each.name == name)
        return convert_with_unset(decoder.convert, value, unset, parameter)


def signatures(tasks: Mapping[str, Function]) -> Mapping[str, Signature]:
    """Return the signature of each task.

    Raises:
        Unfit: a task requires a parameter that a schedule cannot supply.
    """
    built, bytes_left = {}, MAX_NESTED_BYTES
    for name, function in sorted(tasks.items()):
        built[name] = task = _build_signature(name, function)
        size = sum(len(msgspec.json.encode(each.types)) for each in task.form.parameters if each.types)
        if size <= bytes_left:
            bytes_left -= size
            continue
        task_logger().warning(
            "task %s: its nested types are too large to advertise, so they do not affect routing", name
        )
        plain = tuple(msgspec.structs.replace(each, types=()) for each in task.form.parameters)
        built[name] = replace(task, form=msgspec.structs.replace(task.form, parameters=plain))
    return MappingProxyType(built)


@real_date_classes()
def _build_signature(name: str, function: Function) -> Signature:
    """Build a task's parameter descriptions and converters; raise `Unfit` if JSON cannot supply a required one.

    With a default, such a parameter accepts no value. A synchronous wrapper of an `async def` is made awaitable.
    """
    declared = behind_async_to_sync(function)
    inner = unwrap_function(declared)
    described, decoders, defaults = [], {}, {}
    try:
        parameters = task_parameters(name, declared)
    except TypeError as fault:
        raise Unfit(str(fault)) from fault
    for each in parameters.arguments:
        kind = _evaluate_annotation(name, each, getattr(inner, "__globals__", {}))
        required, default = each.default is each.empty, None
        if _is_field(each.default):
            kind, default = import_module("fencepost.worker.engine.pydantic_types").apply_field(kind, each.default)
            required = default is None
        _require_one_validator(name, each.name, kind)
        try:
            decoders[each.name] = decoder = build_decoder(kind, declared)
        except Exception as fault:
            if not required and default is None:
                described.append(Parameter(each.name, shapes=(), required=False))
                continue
            raise Unfit(
                f"task {name}: parameter {each.name} has type {inspect.formatannotation(kind)}, which cannot be read"
                f" from JSON ({describe_exception(fault)}); change the type or give it a default"
            ) from fault
        if default is not None:
            defaults[each.name] = default
        described.append(describe_parameter(each.name, decoder.schema, required=required, coerces=decoder.is_pydantic))
    form = TaskForm(name, tuple(described), policy_of(name).defaults or msgspec.UNSET)
    try:
        form = msgspec.convert(msgspec.to_builtins(form), TaskForm)  # apply the owner's validation
    except msgspec.ValidationError as fault:
        raise Unfit(f"task {name}: too many parameters, or a name or choice is too long: {fault}") from fault
    is_async = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
    if not is_async and declared is function and inspect.iscoroutinefunction(inner):
        from fencepost.worker.engine.task_wrappers import adapt_wrapper  # noqa: PLC0415 - asyncio is slow to import

        function, is_async = adapt_wrapper(function), True
    package = str(getattr(inner, "__module__", "")).partition(".")[0]
    return Signature(function, is_async, form, package, decoders, defaults, form, parameters.takes_run)


def _evaluate_annotation(task: str, parameter: inspect.Parameter, namespace: dict[str, Any]) -> object:
    """Evaluate one annotation; return Any if it is absent or, with a logged warning, cannot be evaluated."""
    if parameter.annotation is parameter.empty:
        return Any
    holder = SimpleNamespace(__annotations__={"value": parameter.annotation})
    dates = {name: unpatched(namespace[name]) for name in DATE_CLASSES if name in namespace}
    try:
        return unpatched(get_type_hints(holder, namespace, dates, include_extras=True)["value"])
    except Exception as fault:  # noqa: BLE001 - an annotation is an arbitrary expression
        task_logger().warning(
            "task %s: cannot evaluate the type of %s (%s); it is passed as plain JSON", task, parameter.name, fault
        )
        return Any


def _nested_annotations(kind: object, seen: dict[int, object]) -> Iterator[object]:
    """Yield a type and everything in it: arguments, metadata, fields and their defaults. Models are not entered."""
    if id(kind) in seen:
        return
    seen[id(kind)] = kind  # the reference prevents reuse of its `id`
    yield kind
    inner = [*get_args(kind), get_origin(kind)]
    with suppress(Exception):  # the converter reports an annotation that cannot be evaluated
        inner += [getattr(kind, "__value__", None), getattr(kind, "__supertype__", None)]  # aliases and `NewType`
        if isinstance(kind, type) and any(hasattr(kind, each) for each in _RECORD_MARKERS):
            inner += [each.default for each in fields(kind) if _is_field(each.default)] if is_dataclass(kind) else []
            inner += get_type_hints(kind, include_extras=True).values()
    for each in inner:
        yield from _nested_annotations(each, seen)


def _is_field(value: object) -> bool:
    """Return whether a value is a `pydantic.Field(...)`, without importing pydantic."""
    return isinstance(value, getattr(sys.modules.get("pydantic.fields"), "FieldInfo", ()))


def _uses_pydantic(kind: object) -> bool:
    """Return whether a type contains a pydantic type, constraint or validator, which msgspec would ignore."""
    return any(
        hasattr(each, "__get_pydantic_core_schema__")
        or hasattr(each, "__pydantic_validator__")
        or any(base.__module__.partition(".")[0] in _PYDANTIC_PACKAGES for base in type(each).__mro__)
        for each in _nested_annotations(kind, {})
    )


def _require_one_validator(task: str, parameter: str, kind: object) -> None:
    """Raise Unfit if a type needs pydantic but has msgspec constraints, which pydantic would ignore."""
    metas = (each for each in _nested_annotations(kind, {}) if isinstance(each, msgspec.Meta))
    if any(getattr(each, name) is not None for each in metas for name in _META_CONSTRAINTS) and _uses_pydantic(kind):
        raise Unfit(
            f"task {task}: parameter {parameter} is validated by pydantic, which ignores its msgspec.Meta constraints;"
            " write them with pydantic.Field"
        )


@real_date_classes()
def build_decoder(kind: object, function: Function | None = None) -> Decoder:
    """Return the decoder for a type, or for that of a function's parameter. Raises if JSON cannot supply the type."""
    classes = frozenset(each for each in _nested_annotations(kind, {}) if isinstance(each, type))
    if not _uses_pydantic(kind):
        return Decoder(*_msgspec_converter(kind), None, classes)
    if hasattr(function, "raw_function"):  # `pydantic.validate_call`, whose validators must not run twice
        with suppress(TypeError):
            return Decoder(*_msgspec_converter(kind), None, classes)
    convert, schema, adapter = import_module("fencepost.worker.engine.pydantic_types").pydantic_converter(kind)
    return Decoder(convert, schema, adapter, classes)


def _msgspec_converter(kind: object) -> tuple[Converter, dict[str, Any]]:
    """Return the msgspec converter and JSON schema for a type that does not use pydantic."""
    if get_origin(kind) in {Union, UnionType} and str in get_args(kind):  # msgspec rejects `str | Path`
        kind = Union[tuple(each for each in get_args(kind) if not _is_path(each))]  # noqa: UP007 - built at run time
    schema = msgspec.json.schema(kind, schema_hook=_custom_schema)
    return partial(msgspec.convert, type=kind, str_keys=True, dec_hook=_convert_custom), schema


def _is_path(kind: object) -> bool:
    """Return whether `kind` is a `pathlib` class."""
    return isinstance(kind, type) and issubclass(kind, PurePath)


def _convert_custom(kind: type, value: object) -> object:
    return kind(value) if _is_path(kind) else msgspec.convert(value, unpatched(kind))


def _custom_schema(kind: type) -> dict[str, Any]:
    """Return the JSON Schema of a path type or of freezegun's dates; raise TypeError for any other type."""
    if unpatched(kind) is not kind:
        return msgspec.json.schema(unpatched(kind))
    if not _is_path(kind):
        raise TypeError(f"{inspect.formatannotation(kind)} is not supported")
    return {"type": "string"}
