"""Encodes a value for the library that will decode it, and finds out whether it would arrive changed.

msgspec reads `bytes` as Base64 and fields by name. pydantic reads them as UTF-8 and by alias, and runs validators again.
Each encoding is therefore tried on the decoder itself.
"""

import sys
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from copy import deepcopy
from dataclasses import fields, is_dataclass, replace
from enum import Enum, auto
from functools import lru_cache, partial, reduce
from itertools import product
from typing import Any, Final, Literal, NamedTuple, get_args, get_origin

import msgspec

from fencepost.worker.engine.python_tasks.encoding.changes import (
    BYTES,
    Change,
    describe_change,
    first_change,
    is_plain_json,
)
from fencepost.worker.engine.python_tasks.encoding.values import (
    Encoded,
    comparable,
    encode,
    flatten,
    in_given_order,
    is_model,
    mark_computed,
    mark_unset,
    without_unset,
    would_change,
)
from fencepost.worker.task_annotations import require_imports
lazy from fencepost.worker.engine.python_tasks.decoders import Decoder, build_decoder

# ruff: noqa: ANN401 - pydantic is optional, so its types cannot be named
_EMPTY_FACTORIES: Final = (list, dict, set, frozenset, tuple)
_NOT_ENTERED_BY_0_5: Final = (set, frozenset, deque)

_Fields = Collection[tuple[type, str]]
"""Fields by model class and name."""
_NO_FIELDS: Final[_Fields] = ()
_Encoding = Callable[[_Fields], object]
"""Flattens one value, with these unset fields too."""


class _Defaults(Enum):
    """Which unset fields of a model the task needs to rebuild it."""

    NONE = auto()
    TAGS = auto()
    """Those with one possible value, by which a union may tell its members apart. They arrive set."""
    ALL = auto()


class NoJsonForm(NamedTuple):
    """Why a value cannot be written as JSON."""

    reason: str


def encode_as(value: object, decoder: Decoder, *, is_input: bool = False) -> Encoded | NoJsonForm | Change | Exception:
    """Return the first encoding that a decoder reads back, or else the problem of the most faithful one.

    An exception that is returned is the decoder's. For `is_input`, see `changes.first_change`.

    Raises:
        ValueError: the value has a number or text that JSON lacks.
        RecursionError: it contains itself.
    """
    problems: list[NoJsonForm | Change | Exception] = []
    for encoding in _encodings(value, decoder):
        try:
            flat = encoding(_NO_FIELDS)
        except TypeError as fault:
            problems.append(NoJsonForm(str(fault)))
            continue
        if (problem := _find_problem(value, flat, decoder, is_input=is_input)) is None:
            encoded = Encoded(value, flat)
            return encoded if is_plain_json(value) else _with_defaults(encoded, encoding, decoder, is_input=is_input)
        problems.append(problem)
    return problems[0]


def encode_by_class(value: object) -> Encoded:
    """Encode an argument whose annotation is not known."""
    has_bytes = any(isinstance(each, BYTES) and each for each in _parts(value, stop_at=_instance_decoder))
    by_class = partial(_flatten_by_class, value, _Defaults.TAGS, text_bytes=False)
    return _with_defaults(Encoded(value, by_class(_NO_FIELDS), assumes_base64=has_bytes), by_class, None, is_input=True)


def _with_defaults(encoded: Encoded, encoding: _Encoding, decoder: Decoder | None, *, is_input: bool) -> Encoded:
    """Add the unset fields of its models to an encoded argument.

    A default that would not survive validation, such as a `SecretStr` or None for an `int`, stays out.
    """

    def attempt(also: _Fields) -> object:
        with suppress(TypeError):
            flat = encoding(also)
            if decoder is None or _find_problem(encoded.value, flat, decoder, is_input=is_input) is None:
                return flat
        return None

    models = filter(is_model, _parts(encoded.value))
    unset = {(type(each), name): None for each in models for name in _unset_fields(each)}
    if not unset:
        return encoded
    if (flat := attempt(unset.keys())) is None:
        flat, included = encoded.flat, _NO_FIELDS
        for each in unset:
            if (larger := attempt({*included, each})) is not None:
                flat, included = larger, {*included, each}
    is_same = decoder is not None and _read_as_equal(flat, encoded.flat, decoder)
    # Release 0.5 finds the set fields only by converting an argument without the others.
    needs_unset_fields = without_unset(flat) != encoded.flat
    is_misread = needs_unset_fields or _has_models_in_set(encoded.value)
    return replace(encoded, flat=flat, partial=encoded.flat, has_same_defaults=is_same, is_misread_by_0_5=is_misread)


def _has_models_in_set(value: object) -> bool:
    sets = (each for each in _parts(value) if isinstance(each, _NOT_ENTERED_BY_0_5))
    return any(is_model(part) for each in sets for part in _parts(each))


def _read_as_equal(one: object, other: object, decoder: Decoder) -> bool:
    with suppress(Exception):  # validators are user code
        first, second = (comparable(decoder.convert(msgspec.json.decode(encode(each)))) for each in (one, other))
        return first == second
    return False


def _encodings(value: object, decoder: Decoder) -> Iterator[_Encoding]:
    """Yield the ways to encode a value, the most faithful first."""
    if not decoder.is_pydantic:
        yield lambda _: flatten(value)
        return
    for defaults, text_bytes in product(_Defaults, (True, False)):
        yield partial(_flatten_by_class, value, defaults, text_bytes=text_bytes)
    # For serializers in the annotation.
    yield partial(_flatten_marked, value, partial(_flatten_dump, decoder, mode="json", by_alias=True), _Defaults.NONE)


def _flatten_by_class(value: object, defaults: _Defaults, also: _Fields, *, text_bytes: bool) -> object:
    """Flatten a value, using pydantic for instances of classes that need it. Other bytes are UTF-8 or Base64."""

    def override(part: object) -> object:
        if text_bytes and isinstance(part, BYTES):
            try:
                return str(part, "utf-8")
            except UnicodeDecodeError:
                raise TypeError(
                    "pydantic reads bytes as UTF-8, which these are not; annotate them as plain bytes in a parameter"
                    " without pydantic types, or send Base64 in a str"
                ) from None
        decoder = _instance_decoder(part)
        return NotImplemented if decoder is None else _flatten_instance(part, decoder, defaults, also)

    return flatten(value, override)


def _flatten_instance(value: object, decoder: Decoder, defaults: _Defaults, also: _Fields) -> object:
    """Return the first dump from which pydantic rebuilds an instance; raise TypeError if there is none."""
    levels = [each for each in _Defaults if each.value >= defaults.value]
    change = None
    # Python mode keeps sets and decimals, which can then be sorted and compared.
    for level, by_alias, mode in product(levels, (True, False), ("python", "json")):
        with suppress(TypeError, ValueError):
            flat = _flatten_marked(value, partial(_flatten_dump, decoder, mode=mode, by_alias=by_alias), level, also)
            forms = [flat, without_unset(flat)] if also and level is not _Defaults.ALL else [flat]
            problems = [problem for each in forms if (problem := _find_problem(value, each, decoder)) is not None]
            if not problems:
                return flat
            change = change or next((each for each in problems if isinstance(each, Change) and each.field), None)
    if change is not None:
        raise TypeError(f"{type(value).__name__} would not arrive unchanged: {describe_change('', value, change)}")
    raise would_change(type(value).__name__)


def _flatten_dump(decoder: Decoder, value: Any, mode: str, *, by_alias: bool) -> object:
    """Flatten pydantic's dump of a value, without unset fields. Its errors are replaced, since they quote the value."""
    dump = value.model_dump if is_model(value) else partial(decoder.adapter.dump_python, value)
    with suppress(ValueError, AttributeError):  # the latter for an instance of another class than the annotation's
        return flatten(dump(mode=mode, by_alias=by_alias, exclude_unset=True, round_trip=True, warnings=False))
    raise would_change(type(value).__name__)


def _flatten_marked(value: object, dump: Callable[[object], object], defaults: _Defaults, also: _Fields) -> object:
    """Dump a value with the unset fields that `defaults` or `also` selects, and mark those that the task gets as unset."""
    models = filter(is_model, _parts(value))
    if not also and defaults is not _Defaults.ALL and not any(_fields_always_sent(each, defaults) for each in models):
        return dump(value)
    # All dumps are of one copy, so its sets have the same order in each.
    copied = _copy_models(value)
    copies = [each for each in _parts(copied) if is_model(each)]
    computed = _computed_fields(copies)
    for model in copies:
        model.model_fields_set.update(_fields_always_sent(model, defaults))
    set_fields = dump(copied)
    # One dump for each, since a computed value may hold a model with another.
    without_computed = []
    for (_, name), holders in computed.items():
        for model in holders:
            model.model_fields_set.discard(name)
        without_computed.append(dump(copied))
        for model in holders:
            model.model_fields_set.add(name)
    for model in copies:
        selected = [name for name in _unset_fields(model) if defaults is _Defaults.ALL or (type(model), name) in also]
        model.model_fields_set.update(selected)
    return reduce(mark_computed, without_computed, mark_unset(dump(copied), set_fields))


def _computed_fields(models: Collection[Any]) -> dict[tuple[type, str], list[Any]]:
    """Return, by class and field, the models in which that field is unset and holds the result of its factory."""
    holders: dict[tuple[type, str], list[Any]] = {}
    for model in models:
        for name, field in _unset_fields(model).items():
            if field.default_factory is None or field.default_factory in _EMPTY_FACTORIES:
                continue
            value: Any = getattr(model, name, None)
            is_changed_in_place = type(value) is field.default_factory and is_model(value) and value.model_fields_set
            if not is_changed_in_place:
                holders.setdefault((type(model), name), []).append(model)
    return holders


def _copy_models(value: object) -> object:
    # Private attributes are not sent, and may hold what cannot be copied, such as a lock.
    private = (
        each for model in filter(is_model, _parts(value)) for each in (model.__pydantic_private__ or {}).values()
    )
    return deepcopy(value, {id(each): each for each in private if not any(map(is_model, _parts(each)))})


def _unset_fields(model: Any) -> dict[str, Any]:
    set_fields = model.model_fields_set
    return {name: field for name, field in type(model).model_fields.items() if name not in set_fields}


def _fields_always_sent(model: Any, defaults: _Defaults) -> list[str]:
    """Return the unset fields that are computed or were changed in place, and the tags if `defaults` has them."""

    def is_sent(name: str, field: Any) -> bool:
        is_tag = get_origin(field.annotation) is Literal and len(get_args(field.annotation)) == 1
        if is_tag and defaults is not _Defaults.NONE:
            return True
        if field.default_factory is None:
            return bool(getattr(model, name, field.default) != field.default)
        return field.default_factory not in _EMPTY_FACTORIES or bool(getattr(model, name, None))

    return [name for name, field in _unset_fields(model).items() if is_sent(name, field)]


def _find_problem(
    value: object, flat: object, decoder: Decoder, *, is_input: bool = False
) -> Change | Exception | None:
    """Decode an encoding as a worker will; return the decoder's error or the first change, or None if it is faithful."""
    stored = msgspec.json.decode(encode(in_given_order(flat)))
    try:
        received = decoder.convert(stored)
    except Exception as error:  # noqa: BLE001 - validators are user code
        return error
    return first_change(value, received, is_input=is_input)


def _is_record(value: object) -> bool:
    return is_model(value) or (is_dataclass(value) and not isinstance(value, type))


def _parts(value: Any, stop_at: Callable[[object], object] = lambda _: False) -> Iterator[Any]:
    """Yield a value and everything in it, without entering the parts for which `stop_at` is true."""
    yield value
    if stop_at(value):
        return
    if is_model(value):
        inner = [each for _, each in value]
    elif _is_record(value):
        inner = [getattr(value, each.name, None) for each in fields(value)]
    elif isinstance(value, Mapping):
        inner = [*value, *value.values()]
    else:
        inner = [*value] if isinstance(value, list | tuple | set | frozenset | deque) else []
    for each in inner:
        yield from _parts(each, stop_at)


def _instance_decoder(value: object) -> Decoder | None:
    kind: type = type(value)
    return _class_decoder(kind) if _is_record(value) and "pydantic" in sys.modules else None


@lru_cache(maxsize=1_024)
def _class_decoder(kind: type) -> Decoder | None:
    """Return the decoder of a class that only pydantic can read; None for any other."""
    require_imports(f"a field of {kind.__name__}", kind, {})
    with suppress(Exception):  # no parameter can have this type, so a task reads the value as plain JSON
        decoder = build_decoder(kind)
        return decoder if decoder.is_pydantic else None
    return None
