"""Encodes a task's return value on its worker, and decodes it in a client, both by the return annotation.

Each member of a union has a decoder of its own, and the value is stored with that member's name. JSON alone could not
tell two dataclasses apart, or a date from text.
"""

import inspect
import re
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from types import NoneType
from typing import Annotated, Any, Final, Union, get_args, get_origin

import msgspec

from fencepost.worker.engine.python_tasks.encoding.annotated import NoJsonForm, encode_as
from fencepost.worker.engine.python_tasks.encoding.changes import BYTES, Change, fields_of
from fencepost.worker.engine.python_tasks.encoding.values import Encoded, encode, in_given_order
from fencepost.worker.protocol.call_limits import find_unstorable
from fencepost.worker.protocol.returned import MAX_RESULT_BYTES, MAX_TYPE_CHARS, TOO_LARGE, Returned
from fencepost.worker.run_parameter import declared_signature, function_namespace
from fencepost.worker.task import Function, behind_async_to_sync, registered
from fencepost.worker.task_annotations import evaluate, normalize, require_imports, union_members
lazy from fencepost.worker.engine.python_tasks.decoders import Decoder, build_decoder

_QUALIFIERS: Final = re.compile(r"[\w<>.]+\.")
# The commonest parts of a large value, which `fields_of` would be slow to rule out.
_NUMBERS: Final = frozenset({int, float, bool, NoneType})
_BUILT_IN: Final = frozenset({str, list, dict})


@dataclass(frozen=True)
class _Member:
    """One alternative of a return annotation."""

    annotation: object

    @cached_property
    def decoder(self) -> Decoder:
        return build_decoder(self.annotation)

    @cached_property
    def kind(self) -> object:
        """Its class, without type arguments or metadata."""
        (bare,) = union_members(self.annotation)
        return get_origin(bare) or bare

    @cached_property
    def names(self) -> tuple[str, ...]:
        """Its names, such as `list`, `list[Cart]` and `list[shop.Cart]`. A shorter one survives more changes of code."""
        (bare,) = union_members(self.annotation)
        full = "None" if bare is NoneType else inspect.formatannotation(bare)
        unqualified = _QUALIFIERS.sub("", full)
        return tuple(each[:MAX_TYPE_CHARS] for each in (unqualified.partition("[")[0], unqualified, full))


_UNDECLARED: Final = (_Member(Any),)
_cache: Final[dict[str, tuple[Function, tuple[_Member, ...]]]] = {}
"""By the task's name, because a callable may be unhashable."""


def encode_result(task: str, value: object) -> Returned:
    """Return a value as JSON from which `decode_result` gives an equal one, unless it is too large.

    Raises:
        TypeError: no member of the annotation restores it. Its validators and types may raise anything else.
        ValueError: it has a number or text that cannot be stored.
    """
    if _is_surely_too_large(value):
        return Returned(problem=TOO_LARGE)
    members, problems = _members_of(task), []
    for member in sorted(members, key=lambda each: each.kind is not type(value)):
        try:
            encoded = encode_as(value, member.decoder)
        except TypeError as fault:  # JSON cannot supply this member, but it may supply another
            encoded = NoJsonForm(str(fault))
        if isinstance(encoded, Encoded):
            return _stored_form(encoded, _name_among(member, members))
        problems.append(encoded)
    raise TypeError(_describe(problems[0], value, members))


def decode_result(task: str, value: object, type_name: str | None) -> object:
    """Convert stored JSON to the return type of a task. It stays plain JSON if this process has not imported the task.

    Raises:
        TypeError: the annotation lacks the stored member. Its decoder may raise anything else.
    """
    members = _members_of(task)
    if members is _UNDECLARED:
        return value
    named = [each for each in members if type_name is None or type_name in each.names]
    if len(named) != 1:
        raise TypeError(f"its return annotation does not identify the stored type, {type_name or 'plain JSON'}")
    return named[0].decoder.convert(value)


def _stored_form(encoded: Encoded, type_name: str | None) -> Returned:
    text = encode(in_given_order(encoded.flat))
    if len(text.encode()) > MAX_RESULT_BYTES:
        return Returned(problem=TOO_LARGE)
    if problem := find_unstorable(msgspec.json.decode(text), allow_null=True):
        raise ValueError(problem)
    return Returned(text, type_name)


def _is_surely_too_large(value: object) -> bool:
    """Count the characters and items of a value up to the limit. Encoding a huge one could exhaust the worker's memory."""
    left, pending = MAX_RESULT_BYTES, [value]
    while pending and left >= 0:
        part = pending.pop()
        if type(part) in _NUMBERS:
            continue
        if type(part) not in _BUILT_IN and (fields := fields_of(part)) is not None:
            part = list(fields.values())
        if isinstance(part, (str, *BYTES)):
            left -= len(part)
        elif isinstance(part, Mapping | list | tuple | set | frozenset | deque):
            left -= len(part)
            if left >= 0:
                pending += [*part, *part.values()] if isinstance(part, Mapping) else part
    return left < 0


def _name_among(member: _Member, members: tuple[_Member, ...]) -> str | None:
    """Return the shortest name of a member that no other has."""
    if members is _UNDECLARED:
        return None
    taken = {name for each in members if each is not member for name in each.names}
    return next((name for name in member.names if name not in taken), member.names[-1])


def _describe(problem: NoJsonForm | Change | Exception, value: object, members: tuple[_Member, ...]) -> str:
    match problem:
        case NoJsonForm(reason):
            return reason
        case Change(sent, received, field):
            part = f"its field {field}" if field else f"a value of type {type(sent).__name__}"
            return (
                f"{part} would arrive changed, as {type(received).__name__}; declare its type in the return annotation"
            )
        case _:
            returned = "None" if value is None else f"a value of type {type(value).__name__}"
            annotation = " | ".join(each.names[1] for each in members)
            return f"{returned} does not fit the return annotation {annotation}: {problem}"


def _members_of(task: str) -> tuple[_Member, ...]:
    if (function := registered().get(task)) is None:
        return _UNDECLARED
    if task not in _cache or _cache[task][0] is not function:
        _cache[task] = function, _read_members(task, behind_async_to_sync(function))
    return _cache[task][1]


def _read_members(task: str, function: Function) -> tuple[_Member, ...]:
    """Raises ImportError if the annotation needs a lazy import that fails."""
    written, namespace = declared_signature(task, function).return_annotation, function_namespace(function)
    require_imports(f"the result of task {task}", written, namespace)
    try:
        annotation = Any if written is inspect.Signature.empty else normalize(evaluate(written, namespace))
    except Exception:  # noqa: BLE001 - it is only for type checkers, so the value must be plain JSON
        return _UNDECLARED
    return _UNDECLARED if annotation in (Any, object) else tuple(map(_Member, _alternatives(annotation)))


def _alternatives(annotation: object) -> list[object]:
    """Like `union_members`, but a member keeps its metadata, which may hold validators."""
    if len(union_members(annotation)) == 1:
        return [annotation]
    inner = get_args(annotation)
    assert get_origin(annotation) in {Annotated, Union}, "nothing else has several members"
    return [
        member for each in (inner if get_origin(annotation) is Union else inner[:1]) for member in _alternatives(each)
    ]
