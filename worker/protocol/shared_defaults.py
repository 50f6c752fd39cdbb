"""Reads `TaskTarget.defaults`, which stores the values of unset fields once per class instead of once per model.

The state machine calls these functions, so their results must never change.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.worker.protocol.targets import SharedDefaults, Target, TaskTarget

MAX_EXPANDED_BYTES: Final = 32 << 20
"""Bounds a worker's memory: a long default in thousands of models is small only while it is shared."""
MAX_DEFAULT_DEPTH: Final = 32
"""Keeps the state machine far from the recursion limit, which each voter would reach at another depth."""
COMPUTED: Final = "\0computed"
"""In a result of `unset_tree`, a key below an unset field whose value is in `args`, and may have unset fields itself."""


def defaults_bytes(target: Target) -> int:
    """Return the bytes that `defaults` adds to a target's JSON. They do not count toward the limit on a target."""
    if not isinstance(target, TaskTarget) or target.defaults is UNSET:
        return 0
    return len(',"defaults":') + len(msgspec.json.encode(target.defaults))


def expanded_bytes(call: TaskTarget) -> int:
    """Return about how many bytes the defaults take once every model has its own. Raises ValueError if they are invalid."""
    total = 0
    for name, defaults in (call.defaults or {}).items():
        sizes = [_class_bytes(each) for each in defaults.classes]
        if name not in call.args or len(defaults.objects) != _count_objects(call.args[name]):
            raise ValueError("they do not match the objects in `args`")
        if max(defaults.objects, default=0) >= len(sizes) or len(defaults.computed) not in {0, len(sizes)}:
            raise ValueError("a class is missing")
        total += sum(sizes[index] for index in defaults.objects)
    return total


def _class_bytes(fields: Mapping[str, str]) -> int:
    for text in fields.values():
        try:
            value = msgspec.json.decode(text)
        except msgspec.DecodeError, RecursionError:
            raise ValueError("a default is not JSON") from None
        if _is_deeper(value, MAX_DEFAULT_DEPTH):
            raise ValueError(f"a default is nested deeper than {MAX_DEFAULT_DEPTH} levels")
    return len(msgspec.json.encode(fields))


def _is_deeper(value: object, levels: int) -> bool:
    if not isinstance(value, dict | list):
        return False
    members = value.values() if isinstance(value, dict) else value
    return levels == 0 or any(_is_deeper(each, levels - 1) for each in members)


def _count_objects(value: object) -> int:
    if isinstance(value, dict):
        return 1 + sum(map(_count_objects, value.values()))
    return sum(map(_count_objects, value)) if isinstance(value, list) else 0


def unset_tree(call: TaskTarget, *, with_computed: bool = True) -> dict[str, Any]:
    """Return a call's unset fields in the form of `TaskTarget.unset`, whichever way it stores them."""
    if call.defaults is UNSET:
        return call.unset or {}
    return {
        name: _argument_tree(call.args[name], each if with_computed else replace(each, computed=[]))
        for name, each in call.defaults.items()
    }


def _argument_tree(value: object, defaults: SharedDefaults) -> dict[str, Any]:
    computed = [set(each) for each in defaults.computed or [[]] * len(defaults.classes)]
    return _unset_fields(value, ((defaults.classes[index], computed[index]) for index in defaults.objects))


def _unset_fields(value: object, classes: Iterator[tuple[Mapping[str, str], set[str]]]) -> dict[str, Any]:
    """Return the tree of a value's unset fields. Each object in it takes the next defaults and computed fields."""
    tree: dict[str, Any] = {}
    if isinstance(value, dict):
        defaults, computed = next(classes)
        tree.update((key, text) for key, text in defaults.items() if key not in value)
        tree.update((key, {COMPUTED: {}}) for key in value if key in computed)
        members = [(key, value[key]) for key in sorted(value)]
    elif isinstance(value, list):
        members = [(str(index), each) for index, each in enumerate(value)]
    else:
        return tree
    for key, member in members:
        if below := _unset_fields(member, classes):
            tree[key] = tree.get(key, {}) | below
    return tree


def without_defaults(call: TaskTarget) -> TaskTarget:
    """Return a call for comparing or measuring, never for running: it lacks the submitter's defaults."""
    return call if call.defaults is UNSET else replace(call, defaults=UNSET)
