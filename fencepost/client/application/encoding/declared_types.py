"""Reads a task's annotations without running the application's code.

`typing.get_type_hints` would evaluate expressions, and building a converter would call schema hooks. Here, an annotation
in a string is parsed and its names are looked up. Whatever that cannot explain is `UNKNOWN`. Only `type` aliases are
evaluated, as an assignment would be at import.
"""

import ast
import builtins
import dis
import sys
from annotationlib import Format, get_annotations
from collections.abc import Mapping, Sequence
from dataclasses import fields
from functools import lru_cache
from inspect import getattr_static
from types import FunctionType, MethodType, NoneType
from typing import (
    Annotated,
    Any,
    Final,
    ForwardRef,
    Literal,
    NamedTuple,
    NoExtraItems,
    NotRequired,
    Optional,
    ReadOnly,
    Required,
    TypeAliasType,
    Union,
    get_args,
    get_origin,
)

import msgspec

from fencepost.worker.task_annotations import namespace_of, normalize

# ruff: noqa: ANN401 - an annotation can be anything
_UNIONS: Final = (Union, Optional)
_NEVER_TEXT: Final = (None, NoneType, bool, int, float)
"""Members of a union that cannot take a string, array or object from another member."""
_MODEL_HOOKS: Final = (
    "validators",
    "field_validators",
    "root_validators",
    "model_validators",
    "field_serializers",
    "model_serializers",
)


class DeclaredType(NamedTuple):
    """A type such as `dict[str, Any]`, without the wrappers that do not affect conversion."""

    origin: Any
    arguments: tuple[DeclaredType, ...] = ()


ANY: Final = DeclaredType(Any)
UNKNOWN: Final = DeclaredType(NotImplemented)


class RecordField(NamedTuple):
    """A field of a record, with its `key` in JSON."""

    name: str
    key: str
    declared: DeclaredType


def parameter_type(function: Any, name: str) -> DeclaredType:
    """Return the type of a parameter of a function or method, behind its decorators."""
    if type(function) is MethodType:
        return parameter_type(function.__func__, name)
    if (wrapped := getattr_static(function, "__wrapped__", None)) is not None:
        return parameter_type(wrapped, name)
    return _parameter_types(function).get(name, UNKNOWN) if type(function) is FunctionType else UNKNOWN


@lru_cache(maxsize=1_024)
def _parameter_types(function: FunctionType) -> dict[str, DeclaredType]:
    deferred = function.__annotate__  # reading the annotations runs this
    if deferred is not None and any(each.opname.startswith("CALL") for each in dis.get_instructions(deferred)):
        return {}
    annotations = get_annotations(function, format=Format.FORWARDREF)
    code = function.__code__
    names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    return {name: _read(annotations.get(name, Any), function.__globals__) for name in names}


def expand_alias(declared: DeclaredType) -> DeclaredType:
    """Return the value of a `type` alias, and any other type as it is. It is read on demand, since it may be recursive."""
    if not _is_alias(declared.origin):
        return declared
    return UNKNOWN if declared.arguments else _alias_value(declared.origin)


@lru_cache(maxsize=1_024)
def _alias_value(alias: object) -> DeclaredType:
    return _read(normalize(alias), {})


def _is_alias(annotation: object) -> bool:
    return type(get_origin(annotation) or annotation) is TypeAliasType


@lru_cache(maxsize=1_024)
def record_fields(kind: Any) -> Sequence[RecordField]:
    """Return the fields of a model, Struct, dataclass, attrs class, NamedTuple or TypedDict; none for other classes."""
    if issubclass(kind, getattr(sys.modules.get("pydantic.main"), "BaseModel", ())):
        return _model_fields(kind)
    if issubclass(kind, msgspec.Struct):
        keys = dict(zip(kind.__struct_fields__, kind.__struct_encode_fields__, strict=True))
    else:
        keys = {name: name for name in _field_names(kind)}
    types = _field_types(kind) if keys and not _may_convert_fields(kind) else {}
    return [RecordField(name, key, types.get(name, UNKNOWN)) for name, key in keys.items()]


def extra_type(kind: type) -> DeclaredType:
    """Return the type that a `TypedDict` declares for its other keys."""
    extra = vars(kind).get("__extra_items__", NoExtraItems)
    return UNKNOWN if extra is NoExtraItems else _read(extra, namespace_of(kind))


def is_root_model(kind: type) -> bool:
    """Return whether a class is a pydantic model whose JSON is that of its only field."""
    return getattr_static(kind, "__pydantic_root_model__", None) is True


def _field_names(kind: Any) -> Sequence[str]:
    if _defines(kind, "__dataclass_fields__"):
        return [each.name for each in fields(kind)]
    if _defines(kind, "__required_keys__"):
        return list(get_annotations(kind, format=Format.FORWARDREF))
    if issubclass(kind, tuple):
        return tuple(getattr_static(kind, "_fields", ()))
    return [each.name for each in getattr_static(kind, "__attrs_attrs__", ())]


def _field_types(kind: type) -> dict[str, DeclaredType]:
    types: dict[str, DeclaredType] = {}
    for base in reversed(kind.__mro__):
        annotations = get_annotations(base, format=Format.FORWARDREF)
        types |= {name: _read(each, namespace_of(base)) for name, each in annotations.items()}
    return types


def _may_convert_fields(kind: type) -> bool:
    hooks = ("__post_init__", "__attrs_post_init__", "__pydantic_validator__", "__get_pydantic_core_schema__")
    has_converter = any(each.converter is not None for each in getattr_static(kind, "__attrs_attrs__", ()))
    return has_converter or any(_defines(kind, each) for each in hooks)


def _defines(kind: type, name: str) -> bool:
    return any(name in vars(base) for base in kind.__mro__)


def _model_fields(model: Any) -> Sequence[RecordField]:
    """Return no fields if a hook may change what the model reads or writes."""
    has_decorators = any(getattr(model.__pydantic_decorators__, each) for each in _MODEL_HOOKS)
    if has_decorators or model.__pydantic_post_init__ or model.__pydantic_custom_init__:
        return ()
    return [
        RecordField(name, field.alias or name, _read(field.annotation, {}))
        for name, field in model.model_fields.items()
        if all(map(_is_constraint, field.metadata))
    ]


def _is_constraint(metadata: object) -> bool:
    """Return whether a member of `Annotated` is known to leave a value as it is."""
    return type(metadata) in {str, msgspec.Meta} or type(metadata).__module__ == "annotated_types"


def _read(annotation: Any, namespace: Mapping[str, object]) -> DeclaredType:
    if type(annotation) is ForwardRef:
        annotation = annotation.__forward_arg__
    if type(annotation) is str:
        return _read_syntax(ast.parse(annotation, mode="eval").body, namespace)
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Annotated:
        return _read(arguments[0], namespace) if all(map(_is_constraint, arguments[1:])) else UNKNOWN
    if origin is None or _is_alias(annotation):
        return ANY if annotation is object else DeclaredType(annotation)
    if origin is Literal:  # its strings are not annotations
        return UNKNOWN
    return _subscript(origin, [_read(each, namespace) for each in arguments])


def _read_syntax(node: ast.expr, namespace: Mapping[str, object]) -> DeclaredType:
    match node:
        case ast.Constant(value):
            return _read(value, namespace)
        case ast.BinOp(left, ast.BitOr(), right):
            return _subscript(Union, [_read_syntax(left, namespace), _read_syntax(right, namespace)])
        case ast.Subscript(name, index):
            generic = _read_syntax(name, namespace)
            if generic.arguments or generic.origin in {Annotated, Literal}:
                return UNKNOWN
            members = index.elts if isinstance(index, ast.Tuple) else [index]
            return _subscript(generic.origin, [_read_syntax(each, namespace) for each in members])
        case _:
            return _read(_look_up(node, namespace), {})  # without the namespace, an alias cannot lead to itself


def _look_up(node: ast.expr, namespace: Mapping[str, object]) -> object:
    match node:
        case ast.Name(name):
            return namespace.get(name, getattr(builtins, name, UNKNOWN.origin))
        case ast.Attribute(owner, name):
            return getattr_static(_look_up(owner, namespace), name, UNKNOWN.origin)
        case _:
            return UNKNOWN.origin


def _subscript(origin: object, arguments: Sequence[DeclaredType]) -> DeclaredType:
    if origin is Required or origin is NotRequired or origin is ReadOnly:
        return arguments[0]
    if origin not in _UNIONS:
        return DeclaredType(origin, tuple(arguments))
    members = [
        each for each in arguments if each.origin not in _NEVER_TEXT and type(each.origin) is not sentinel
    ] or arguments[:1]
    return members[0] if len(members) == 1 else UNKNOWN
