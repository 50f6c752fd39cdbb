"""Stores the unset fields of a call's models, so that the task gets their values and still sees them as unset.

`TaskTarget.unset` marks each field, and release 0.5 can run it. `TaskTarget.defaults` says the same once per class, and
is used where the marks would not fit or 0.5 would misread them.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

import msgspec

from fencepost.worker.engine.python_tasks.encoding.values import (
    Encoded,
    Key,
    encode,
    flatten,
    in_given_order,
    to_json,
    without_unset,
)
from fencepost.worker.protocol.unset_fields import OMIT, SEND, contains_null, without_fields

MAX_MARKED_BYTES: Final = 63 * 1024
"""The limit on a target, less room for the keys that a voter adds."""


def with_unset_fields(call: Mapping[str, Any], *, allow_null: bool) -> dict[str, Any]:
    """Return a call with `unset` or `defaults`, given the result of `encode_arguments` as its `args`.

    Args:
        allow_null: false for a schedule, which keeps unset nulls out of `args` so that its digest stays the same.
    """
    partly_set = {name: each for name, each in call["args"].items() if _has_unset_fields(each)}
    if not partly_set:
        return dict(call)
    has_computed = any(key.is_computed for each in partly_set.values() for key in _keys(each))
    if not has_computed and not any(each.is_misread_by_0_5 for each in partly_set.values()):
        marked = _with_marks(call, partly_set, allow_null=allow_null)
        if _fits(marked):
            return marked
    args = {name: replace(each, flat=without_unset(each.flat)) for name, each in partly_set.items()}
    defaults = {name: _share_defaults(each.flat) for name, each in partly_set.items()}
    return {**call, "args": {**call["args"], **args}, "defaults": defaults}


def _has_unset_fields(argument: object) -> bool:
    return isinstance(argument, Encoded) and any(key.is_unset or key.is_computed for key in _keys(argument))


def _keys(argument: Encoded) -> Iterator[Key]:
    return (key for each in _objects(argument.flat) for key in each)


def _fits(call: Mapping[str, object]) -> bool:
    """Return whether a call is small enough in both encodings that voters measure. A float is longer in MessagePack."""
    as_json = to_json([call["args"], call["unset"], call.get("retry_on")]).encode()
    if len(as_json) > MAX_MARKED_BYTES:
        return False
    try:
        return len(msgspec.msgpack.encode(msgspec.json.decode(as_json))) <= MAX_MARKED_BYTES
    except OverflowError:  # an integer beyond 64 bits, which only `defaults` can hold
        return False


def _with_marks(call: Mapping[str, Any], partly_set: Mapping[str, Encoded], *, allow_null: bool) -> dict[str, object]:
    args = dict(call["args"])
    unset = {}
    for name, argument in partly_set.items():
        if allow_null:
            unset[name] = _mark(argument.flat, OMIT, allow_null=True)
            continue
        # A schedule keeps the leaf that 0.5 wrote: the record of a one-shot that ran names its call by digest.
        leaf = OMIT if argument.has_same_defaults else SEND
        unset[name] = _mark(argument.flat, leaf, allow_null=False)
        whole = msgspec.json.decode(encode(in_given_order(argument.flat)))
        stored = without_fields(whole, unset[name], lambda _, each: each not in {OMIT, SEND})
        args[name] = replace(argument, flat=flatten(stored))
    return {**call, "args": args, "unset": unset}


def _mark(flat: object, leaf: str, *, allow_null: bool) -> dict[str, object]:
    """Return the tree of a value's unset fields. One that `args` cannot hold has its JSON as its leaf."""
    if isinstance(flat, list):
        flat = {Key(str(index), index): each for index, each in enumerate(flat)}
    if not isinstance(flat, dict):
        return {}
    tree: dict[str, object] = {}
    for key, each in flat.items():
        if key.is_unset:
            tree[key.text] = leaf if allow_null or not contains_null(each) else encode(each)
        elif below := _mark(each, leaf, allow_null=allow_null):
            tree[key.text] = below
    return tree


@dataclass(slots=True)
class _Class:
    """Objects with the same keys and no conflicting defaults. Whatever key one of them lacks is thus an unset field."""

    keys: set[str]
    computed: list[str]
    defaults: dict[str, str] = field(default_factory=dict)

    def accepts(self, keys: set[str], computed: list[str], defaults: Mapping[str, str]) -> bool:
        if keys != self.keys or computed != self.computed:
            return False
        return all(self.defaults.get(key, text) == text for key, text in defaults.items())


def _share_defaults(flat: object) -> dict[str, object]:
    """Return an argument's `SharedDefaults`."""
    classes: list[_Class] = []
    indexes = []
    for fields in _objects(flat):
        defaults = {key.text: encode(each) for key, each in fields.items() if key.is_unset}
        keys = {key.text for key in fields} if defaults else set()  # all complete objects share one empty class
        computed = sorted(key.text for key in fields if key.is_computed)
        index = next((n for n, each in enumerate(classes) if each.accepts(keys, computed, defaults)), len(classes))
        if index == len(classes):
            classes.append(_Class(keys, computed))
        classes[index].defaults.update(defaults)
        indexes.append(index)
    return {
        "classes": [each.defaults for each in classes],
        "objects": indexes,
        "computed": [each.computed for each in classes],
    }


def _objects(flat: object) -> Iterator[dict[Key, object]]:
    """Yield the objects of a value in the order of `SharedDefaults.objects`. Unset fields are not entered."""
    if isinstance(flat, list):
        for each in flat:
            yield from _objects(each)
    elif isinstance(flat, dict):
        yield flat
        for key in sorted(flat, key=lambda key: key.text):
            if not key.is_unset:
                yield from _objects(flat[key])
