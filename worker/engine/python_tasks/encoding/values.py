"""Encodes Python values as JSON that a task's parameter types read back, and compares them with stored JSON."""

import json
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, fields, is_dataclass, replace
from datetime import datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial
from pathlib import PurePath
from typing import Any, Final
from zoneinfo import ZoneInfo

import msgspec

from fencepost.worker.task_annotations import field_defaults
from fencepost.worker.unpatched_dates import DATE_CLASSES

_SPELLED_MANY_WAYS: Final[tuple[type[Any], ...]] = (Decimal, DATE_CLASSES["datetime"], time)
"""Equal values of these types can have different JSON, such as `10.5` and `10.50`. Each is sent as it is."""
_BASE_CLASSES: Final[tuple[tuple[type, Callable[[Any], object]], ...]] = (
    (str, str.__str__),
    (int, int.__int__),
    (float, float.__float__),
    (Decimal, Decimal),
    (DATE_CLASSES["datetime"], lambda each: DATE_CLASSES["datetime"].combine(each, each.timetz())),
    (DATE_CLASSES["date"], lambda each: DATE_CLASSES["date"].fromordinal(each.toordinal())),
    (time, lambda each: time(each.hour, each.minute, each.second, each.microsecond, each.tzinfo, fold=each.fold)),
    (timedelta, timedelta.__pos__),
)
"""Each with a function that copies an instance of a subclass."""


@dataclass(frozen=True, slots=True)
class Key:
    """A dictionary key, with the text that JSON has for it.

    Attributes:
        is_unset: it is a model's field that holds its constant default.
        is_computed: it is an unset field whose value a factory made. That value is stored and compared as if it were set.
        position: its place in the caller's dictionary. `flatten` sorts keys, and `in_given_order` undoes that.
    """

    text: str
    value: object
    is_unset: bool = False
    is_computed: bool = False
    position: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True, repr=False)
class Encoded:
    """A task's argument with the result of `flatten` that the task reads back.

    Attributes:
        assumes_base64: it has bytes as Base64, although it is not known how the task reads them.
        partial: what release 0.4 sent for it; None if it has no unset fields.
        has_same_defaults: the task, which this process has imported, reads `partial` and `flat` as equal values.
        is_misread_by_0_5: a worker of that release would pass its unset fields as set.
    """

    value: object
    flat: object
    assumes_base64: bool = False
    partial: object = None
    has_same_defaults: bool = False
    is_misread_by_0_5: bool = False


def to_json(value: object) -> str:
    """Return compact JSON that does not depend on the order of a set or, without `keeping_order`, of a dictionary.

    Raises:
        TypeError: a value has no JSON form.
        ValueError: a number is NaN or infinite, which msgspec would send as null.
    """
    try:
        return encode(flatten(value))
    except RecursionError:
        raise ValueError("a value contains itself or is nested too deeply") from None


def equals_json(value: object, stored: object) -> bool:
    """Return whether decoded JSON stands for a value equal to `value`. Strings must match exactly.

    An `Encoded` argument also equals the JSON that releases up to 0.3, and that release 0.4, sent for it.
    """

    def as_in_0_3(part: object) -> object:
        return flatten(part.value) if isinstance(part, Encoded) else NotImplemented

    def as_in_0_4(part: object) -> object:
        return part.partial if isinstance(part, Encoded) and part.partial is not None else NotImplemented

    if _equals(flatten(value), stored) or _equals(flatten(value, as_in_0_4), stored):
        return True
    with suppress(TypeError):
        return _equals(flatten(value, as_in_0_3), stored)
    return False


SCALARS: Final = frozenset({type(None), str, int, float, bool, *_SPELLED_MANY_WAYS})
"""Types that are flat already. Their subclasses are not."""
_json_encoder: Final = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":"))


def flatten(value: object, override: Callable[[object], object] = lambda _: NotImplemented) -> object:
    """Reduce a value to lists, dictionaries by `Key`, JSON scalars and `_SPELLED_MANY_WAYS`.

    Args:
        override: flattens any part of the value in another way, or returns NotImplemented.
    """
    if type(value) in SCALARS:
        return value
    if (flat := override(value)) is not NotImplemented:
        return flat
    if isinstance(value, Encoded) or is_model(value):
        return value.flat if isinstance(value, Encoded) else _flatten_model(value)
    return _flatten_container(value, partial(flatten, override=override))


def _flatten_container(value: object, inner: Callable[[object], object]) -> object:
    """Flatten a collection or dataclass, using `inner` for its members. msgspec flattens anything else."""
    if isinstance(value, Mapping):
        keyed = {_flatten_key(key, inner, n): inner(member) for n, (key, member) in enumerate(value.items())}
        if len({key.text for key in keyed}) < len(keyed):
            raise ValueError("two keys of a dictionary are the same in JSON, like 1 and '1'; use keys of one type")
        return dict(sorted(keyed.items(), key=lambda item: item[0].text))
    if isinstance(value, list | tuple | set | frozenset):
        return _flatten_set(value, inner) if isinstance(value, set | frozenset) else list(map(inner, value))
    if is_dataclass(value) and not isinstance(value, type):
        named = ((each.name, _field_value(value, each.name)) for each in fields(value))
        return {Key(name, name): inner(each) for name, each in named if each is not msgspec.UNSET}
    with suppress(TypeError):
        return _flatten_with_msgspec(value)
    return _flatten_with_msgspec(_omit_sentinels(value))


def _flatten_with_msgspec(value: object) -> object:
    dump = partial(msgspec.to_builtins, value, str_keys=True, builtin_types=_SPELLED_MANY_WAYS, enc_hook=_encode_other)
    return _with_keys(dump(order="deterministic"), dump())  # msgspec cannot sort sets without sorting dictionaries


def _field_value(record: object, name: str) -> object:
    """Return a field's value, or `UNSET` for a sentinel that the task restores as the field's default."""
    value = getattr(record, name, msgspec.UNSET)
    is_default_sentinel = isinstance(value, sentinel) and value is field_defaults(type(record)).get(name)
    return msgspec.UNSET if is_default_sentinel else value


def _omit_sentinels(value: Any) -> object:  # noqa: ANN401 - an argument can be anything
    """Apply `_field_value` to the records in a value that msgspec flattens. It omits the fields that are `UNSET`."""
    if isinstance(value, dict | frozendict):
        return {key: _omit_sentinels(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return list(map(_omit_sentinels, value))
    is_struct = isinstance(value, msgspec.Struct)
    names = value.__struct_fields__ if is_struct else field_defaults(type(value))
    if not names:
        return value
    # `copy` would call the class's own `__copy__`, which may return the caller's instance.
    copied = msgspec.Struct.__copy__(value) if is_struct else object.__new__(type(value))  # type: ignore[attr-defined]  # not in its stub
    for name in names:
        object.__setattr__(copied, name, _omit_sentinels(_field_value(value, name)))
    return copied


def _with_keys(plain: object, unsorted: object) -> object:
    """Flatten a sorted dump, with the positions of the unsorted one. The members of their sets do not correspond."""
    if isinstance(plain, dict):
        given = unsorted if isinstance(unsorted, dict) and unsorted.keys() == plain.keys() else plain
        positions = {key: n for n, key in enumerate(given)}
        return {
            Key(_key_text(key), _to_base_class(key), position=positions[key]): _with_keys(each, given[key])
            for key, each in plain.items()
        }
    if isinstance(plain, list | tuple):
        members = unsorted if isinstance(unsorted, list | tuple) and len(unsorted) == len(plain) else plain
        return list(map(_with_keys, plain, members, strict=True))
    return plain


def in_given_order(flat: object) -> object:
    """Return a result of `flatten` with each dictionary in the order that the caller gave it."""
    if isinstance(flat, dict):
        return {key: in_given_order(flat[key]) for key in sorted(flat, key=lambda key: key.position)}
    return list(map(in_given_order, flat)) if isinstance(flat, list) else flat


def keeping_order(argument: object) -> object:
    """Return a task's argument such that `to_json` keeps the order of its dictionaries."""
    if isinstance(argument, Encoded):
        return replace(argument, flat=in_given_order(argument.flat))
    try:
        return argument if type(argument) in SCALARS else Encoded(argument, in_given_order(flatten(argument)))
    except RecursionError:
        raise ValueError("a value contains itself or is nested too deeply") from None


def _flatten_set(members: Iterable[Any], inner: Callable[[object], object]) -> list[object]:
    """Return a set's members in their own order if they have one, and otherwise in that of their JSON."""
    flat = sorted(((each, inner(each)) for each in members), key=lambda pair: encode(pair[1]))
    with suppress(TypeError):
        flat = sorted(flat, key=lambda pair: pair[0])
    return [each for _, each in flat]


def mark_unset(whole: object, set_fields: object) -> object:
    """Return `whole` with the keys marked that `set_fields` lacks. Both are flattened dumps of one value."""
    if isinstance(whole, list) and isinstance(set_fields, list) and len(whole) == len(set_fields):
        return list(map(mark_unset, whole, set_fields, strict=False))
    if not (isinstance(whole, dict) and isinstance(set_fields, dict)):
        return whole
    return {
        replace(key, is_unset=key not in set_fields): mark_unset(each, set_fields.get(key))
        for key, each in whole.items()
    }


def mark_computed(whole: object, others: object) -> object:
    """Return a result of `mark_unset` with the further keys marked that the dump `others` lacks."""
    if isinstance(whole, list) and isinstance(others, list) and len(whole) == len(others):
        return list(map(mark_computed, whole, others, strict=False))
    if not (isinstance(whole, dict) and isinstance(others, dict)):
        return whole
    by_text = {key.text: each for key, each in others.items()}
    marked = {}
    for key, each in whole.items():
        if key.is_unset or key.text in by_text:
            marked[key] = mark_computed(each, by_text.get(key.text))
        else:
            marked[replace(key, is_computed=True)] = each
    return marked


def without_unset(flat: object) -> object:
    """Return a result of `flatten` without the fields that `mark_unset` marked."""
    if isinstance(flat, dict):
        return {key: without_unset(each) for key, each in flat.items() if not key.is_unset}
    return list(map(without_unset, flat)) if isinstance(flat, list) else flat


def is_model(value: object) -> bool:
    """Return whether a value is a pydantic model, without importing pydantic."""
    return isinstance(value, getattr(sys.modules.get("pydantic.main"), "BaseModel", ()))


def comparable(value: Any) -> object:  # noqa: ANN401 - pydantic is optional
    """Return a model's content without private attributes, and with times that compare equal across zones."""
    if is_model(value):
        return type(value), comparable(dict(value))
    if is_dataclass(value):
        return type(value), [comparable(getattr(value, each.name)) for each in fields(value)]
    if isinstance(value, dict | frozendict):
        return {key: comparable(each) for key, each in value.items()}
    if isinstance(value, list | tuple):
        return list(map(comparable, value))
    return value.isoformat() if isinstance(value, datetime) else value


def _flatten_model(model: Any) -> object:  # noqa: ANN401 - pydantic is optional
    """Return the first dump of a pydantic model from which its class rebuilds it; raise TypeError if there is none."""
    for by_alias in (True, False):
        for mode in ("python", "json"):  # the first keeps sets and decimals, which can then be sorted and compared
            with suppress(TypeError, ValueError):
                flat = flatten(model.model_dump(mode=mode, by_alias=by_alias, round_trip=True, warnings=False))
                if comparable(type(model).model_validate_json(encode(flat))) == comparable(model):
                    return flat
    raise would_change(type(model).__name__)


def would_change(what: str) -> TypeError:
    """Return the error for a value that its task would not receive equal."""
    return TypeError(f"{what} would not arrive unchanged: {describe_altered('a field')}")


def describe_altered(part: str) -> str:
    return (
        f"{part} is secret, private, excluded or changed by a validator; change its type, or submit JSON under `args`"
    )


def _to_base_class(value: object) -> object:
    """Return a string, number or time as an instance of the built-in class, and anything else as it is.

    Subclasses include Django's `SafeString` and freezegun's `FakeDatetime`.
    """
    if not isinstance(value, Enum | bool):
        for base, convert in _BASE_CLASSES:
            if issubclass(type(value), base):
                return convert(value)
    return value


def _encode_other(value: object) -> object:
    if type(plain := _to_base_class(value)) is not type(value):
        return plain
    if isinstance(value, PurePath):
        return str(value)
    if isinstance(value, ZoneInfo) and value.key is not None:
        return value.key
    if isinstance(value, sentinel):
        raise TypeError(f"the sentinel {value!r} cannot be sent; make it the default of its parameter or field")
    if type(value).__module__ in {"pydantic.networks", "pydantic_core._pydantic_core", "ipaddress"}:
        return str(value)
    raise TypeError(
        f"the type {type(value).__name__} is unsupported in JSON; convert it, for example to a string or a dataclass"
    )


def _flatten_key(key: object, inner: Callable[[object], object], position: int) -> Key:
    if type(key) is str:
        return Key(key, key, position=position)
    text = _key_text(inner(key) if isinstance(key, bytes) else key)
    return Key(text, _to_base_class(key), position=position)


def _key_text(key: object) -> str:
    if type(key := _to_base_class(key)) is str:
        return key
    (text,) = msgspec.to_builtins({key: None}, str_keys=True, enc_hook=_encode_other)
    return str(text)


def encode(flat: object) -> str:
    """Return the compact JSON of a result of `flatten`."""
    return _json_encoder.encode(_to_builtins(flat))


def _to_builtins(flat: object) -> object:
    if isinstance(flat, dict):
        return {key.text: _to_builtins(each) for key, each in flat.items()}
    if isinstance(flat, list):
        return list(map(_to_builtins, flat))
    return msgspec.to_builtins(flat) if isinstance(flat, _SPELLED_MANY_WAYS) else flat


def _equals(flat: object, stored: object) -> bool:
    if isinstance(flat, dict):
        return isinstance(stored, dict) and _equal_items(flat, stored)
    if isinstance(flat, list):
        return isinstance(stored, list) and len(flat) == len(stored) and all(map(_equals, flat, stored, strict=False))
    if isinstance(flat, _SPELLED_MANY_WAYS):
        with suppress(msgspec.ValidationError, ArithmeticError):
            # Python never finds a time that DST repeats equal to one in another zone, so both sides are decoded.
            sent, found = (msgspec.convert(each, type(flat)) for each in (_to_builtins(flat), stored))
            return _to_builtins(flat) == stored or sent == found
        return False
    return flat == stored and isinstance(flat, bool) == isinstance(stored, bool)


def _equal_items(flat: dict[Key, object], stored: dict[str, object]) -> bool:
    unmatched = dict(stored)
    for key, each in flat.items():
        text: str | None = key.text
        if text not in unmatched and isinstance(key.value, _SPELLED_MANY_WAYS):
            text = next((other for other in unmatched if _equals(key.value, other)), None)
        if text is None or text not in unmatched or not _equals(each, unmatched.pop(text)):
            return False
    return not unmatched
