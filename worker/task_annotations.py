"""Evaluates, searches and normalizes the annotations of a task, for the client and the worker alike.

An annotation that cannot be evaluated has one of two causes. It may need something that exists only for type checkers,
which is allowed. Or it may need a lazy import that fails, which is as fatal as the failure of an eager one.
"""

import ast
import sys
from annotationlib import Format, ForwardRef, call_evaluate_function, get_annotations
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import fields, is_dataclass
from types import LazyImportType, ModuleType, SimpleNamespace
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    NewType,
    NoExtraItems,
    ReadOnly,
    TypeAliasType,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

from fencepost.worker.errors import AnnotationImportError
from fencepost.worker.unpatched_dates import DATE_CLASSES, unpatched

# ruff: noqa: ANN401 - an annotation can be anything
_RECORD_MARKERS: Final = (
    "__dataclass_fields__",
    "__required_keys__",
    "_fields",
    "__struct_fields__",
    "__attrs_attrs__",
)

Namespace = dict[str, Any]
"""The globals of the module in which an annotation was written."""


def evaluate(annotation: object, namespace: Namespace) -> Any:
    """Return an annotation with its forward references evaluated. It is an expression, so it may raise anything."""
    holder = SimpleNamespace(__annotations__={"value": annotation})
    # In an application's tests, freezegun may have replaced the module's date classes.
    dates = {name: unpatched(namespace[name]) for name in DATE_CLASSES if name in namespace}
    return unpatched(get_type_hints(holder, namespace, dates, include_extras=True)["value"])


def normalize(annotation: Any, _expanding: frozenset[TypeAliasType] = frozenset()) -> Any:
    """Return the type of the JSON values that an evaluated annotation admits.

    `type` aliases are expanded, except where one refers to itself. `ReadOnly` and the sentinels of unions are dropped.
    The fields of classes are not entered.
    """
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Literal:
        return annotation
    if origin is Annotated:
        return Annotated[normalize(arguments[0], _expanding), *arguments[1:]]
    members = tuple(normalize(each, _expanding) for each in arguments)
    if isinstance(alias := origin or annotation, TypeAliasType) and alias not in _expanding:
        value = evaluate(alias.__value__, namespace_of(alias))
        return normalize(substitute(value, alias, members), _expanding | {alias})
    if origin is ReadOnly:
        return members[0]
    if origin is Union:
        members = tuple(each for each in members if not isinstance(each, sentinel)) or members
    return annotation if members == arguments else origin[members[0] if len(members) == 1 else members]


def substitute(annotation: object, generic: Any, arguments: tuple[object, ...]) -> Any:
    """Replace the type parameters of a generic class or alias, in an annotation that is part of it."""
    if not arguments:
        return annotation
    carrier: Any = tuple  # subscription binds parameters in the order of their first appearance
    return get_args(carrier[*generic.__parameters__, annotation][arguments])[-1]


def union_members(annotation: object) -> list[Any]:
    """Return the members of a union, or the annotation itself, without the metadata of `Annotated`."""
    if get_origin(annotation) is Annotated:
        return union_members(get_args(annotation)[0])
    if get_origin(annotation) is Union:
        return [member for each in get_args(annotation) for member in union_members(each)]
    return [annotation]


def extra_items(record: Any) -> Any:
    """Return the type of the undeclared keys of a `TypedDict`, which may inherit it; `NoExtraItems` if it has none."""
    kind = get_origin(record) or record
    if not hasattr(kind, "__extra_items__") or kind.__closed__:
        return NoExtraItems
    found = [kind.__extra_items__, *map(extra_items, kind.__orig_bases__)]
    declared = next((each for each in found if each is not NoExtraItems), NoExtraItems)
    if declared is NoExtraItems:
        return declared
    return substitute(evaluate(declared, namespace_of(kind)), kind, get_args(record))


def is_record(kind: object) -> bool:
    """Return whether msgspec reads the fields of a class. Other classes, such as an injected session, are opaque."""
    return isinstance(kind, type) and any(hasattr(kind, each) for each in _RECORD_MARKERS)


def field_defaults(record: Any) -> dict[str, object]:
    """Return what each field of a record class declares as its default, which may be a library's marker for none."""
    if hasattr(record, "__struct_fields__"):
        return dict(zip(reversed(record.__struct_fields__), reversed(record.__struct_defaults__), strict=False))
    if hasattr(record, "_field_defaults"):
        return dict(record._field_defaults)
    declared = fields(record) if is_dataclass(record) else getattr(record, "__attrs_attrs__", ())
    return {each.name: each.default for each in declared}


def namespace_of(definition: object) -> Namespace:
    return getattr(sys.modules.get(definition.__module__), "__dict__", {})


def require_imports(subject: str, annotation: object, namespace: Namespace) -> None:
    """Raise AnnotationImportError if any part of an annotation needs an import that fails."""
    try:
        list(walk(annotation, namespace))
    except Exception as error:
        cause = f"{type(error).__name__}: {str(error).partition('\n')[0]}"
        raise AnnotationImportError(f"the type of {subject} cannot be imported: {cause}") from error


def walk(annotation: object, namespace: Namespace) -> Iterator[object]:
    """Yield a type and its arguments, metadata and fields, recursively; stop at complete pydantic models.

    Skips what exists only for type checkers, and raises the exception of an import that fails.
    """
    pending = [(annotation, namespace)]
    seen: dict[tuple[object, int], object] = {}
    while pending:
        part, scope = pending.pop()
        if isinstance(part, str):
            part = ForwardRef(part)
        key = (part.__forward_arg__ if isinstance(part, ForwardRef) else id(part), id(scope))
        if key in seen:
            continue
        seen[key] = part, scope  # the references prevent reuse of each `id`
        if isinstance(part, ForwardRef):
            pending += [(each, scope) for each in _referenced(part, scope)]
            continue
        yield part
        pending += [(each, scope) for each in _arguments(part)]
        pending += _definition(part)


def _arguments(annotation: object) -> list[object]:
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is None:
        return []
    has_plain_strings = origin is Literal or origin is Annotated
    return [origin, *(each for each in arguments if not (has_plain_strings and isinstance(each, str)))]


def _definition(part: Any) -> list[tuple[object, Namespace]]:
    """Return the annotations that define a named type, each with the namespace in which it was written."""
    if isinstance(part, NewType):
        return [(part.__supertype__, namespace_of(part))]
    if isinstance(part, TypeAliasType | TypeVar):
        deferred = part.evaluate_value if isinstance(part, TypeAliasType) else part.evaluate_bound
        namespace = getattr(deferred, "__globals__", namespace_of(part))
        return [(call_evaluate_function(deferred, Format.FORWARDREF, owner=part), namespace)] if deferred else []
    is_incomplete_model = isinstance(part, type) and vars(part).get("__pydantic_complete__") is False
    return list(_field_annotations(part)) if is_record(part) or is_incomplete_model else []


def _field_annotations(record: Any) -> Iterator[tuple[object, Namespace]]:
    if hasattr(record, "__extra_items__"):  # the bases of a `TypedDict` are not in its MRO
        yield from ((each, namespace_of(record)) for each in (record.__extra_items__, *record.__orig_bases__))
    try:
        by_class = {record: get_type_hints(record, include_extras=True)}
    except Exception:  # noqa: BLE001 - `walk` finds the cause in the unevaluated annotations
        bases = (each for each in record.__mro__ if each.__module__ != "pydantic.main")
        by_class = {each: get_annotations(each, format=Format.FORWARDREF) for each in bases}
    for kind, annotations in by_class.items():
        yield from ((each, namespace_of(kind)) for each in annotations.values())


def _referenced(reference: ForwardRef, namespace: Namespace) -> list[object]:
    """Return the value of a forward reference, or else that of each of its names that exists at run time.

    The error of its evaluation does not tell the cause. An import can raise NameError, and the first name that is
    missing hides all later ones.
    """
    try:
        return [reference.evaluate(globals=namespace)]
    except ImportError:
        raise
    except Exception:  # noqa: BLE001 - see above
        nodes = _syntax_nodes(reference.__forward_arg__)
    return [_import_name(each, namespace) for each in nodes]


def _syntax_nodes(text: str) -> list[ast.AST]:
    with suppress(SyntaxError):  # prose, which names no type
        return list(ast.walk(ast.parse(text, mode="eval")))
    return []


def _import_name(node: ast.AST, namespace: Namespace) -> object:
    """Return the value of a dotted name, after any import that it needs; None if the node is no existing name."""
    if isinstance(node, ast.Name):
        value = namespace.get(node.id)
        return value.resolve() if isinstance(value, LazyImportType) else value
    if not isinstance(node, ast.Attribute):
        return None
    owner = _import_name(node.value, namespace)
    try:
        return getattr(owner, node.attr)
    except AttributeError as error:
        if isinstance(owner, ModuleType) and error.obj is not owner:  # raised by the code that it imports
            raise
        return None
