"""Reads `TaskTarget.unset`, which marks the fields of pydantic models that held their default when a call was made.

It is a tree with the keys of `args`, and list indexes as text. A leaf is `OMIT` or `SEND` if `args` has the field's
value, and otherwise that value as JSON. The state machine calls these functions, so their results must never change.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.worker.protocol.frozen_target import target_digest
from fencepost.worker.protocol.shared_defaults import COMPUTED, expanded_bytes, unset_tree, without_defaults
from fencepost.worker.protocol.targets import CommandTarget, Target, TaskTarget

OMIT: Final = "omit"
SEND: Final = "send"
"""Only an owner of release 0.5 tells the two apart (`for_older_release`)."""
_MAX_COMPARED_BYTES: Final = 1 << 20
"""Far more than an earlier release could store, and little enough to expand while a command is applied."""

Tree = Mapping[str, Any]
Path = tuple[str, ...]


def leaves(unset: Tree, prefix: Path = ()) -> Iterator[tuple[Path, object]]:
    """Yield the path and leaf of each unset field."""
    for key, each in unset.items():
        yield from leaves(each, (*prefix, key)) if isinstance(each, Mapping) else [((*prefix, key), each)]


def is_unset(mark: object) -> bool:
    """Return whether a field's entry in a tree marks the field itself, and not only fields inside it."""
    return isinstance(mark, str) or (isinstance(mark, Mapping) and COMPUTED in mark)


def is_valid_leaf(leaf: object) -> bool:
    """Return whether a leaf is `OMIT`, `SEND` or JSON text."""
    if not isinstance(leaf, str):
        return False
    try:
        msgspec.json.decode("null" if leaf in {OMIT, SEND} else leaf)
    except msgspec.DecodeError, RecursionError:
        return False
    return True


def without_fields(value: Any, unset: Tree, removes: Callable[[Path, object], bool], prefix: Path = ()) -> Any:  # noqa: ANN401 - JSON
    """Return JSON without the unset fields for whose path and leaf `removes` is true."""

    def inner(key: str, member: object) -> object:
        below = unset.get(key)
        return without_fields(member, below, removes, (*prefix, key)) if isinstance(below, Mapping) else member

    if isinstance(value, list):
        return [inner(str(n), each) for n, each in enumerate(value)]
    if not isinstance(value, Mapping):
        return value
    removed = {key for key, leaf in unset.items() if isinstance(leaf, str) and removes((*prefix, key), leaf)}
    return {key: inner(key, each) for key, each in value.items() if key not in removed}


def with_all_fields(value: Any, unset: object) -> Any:  # noqa: ANN401 - JSON
    """Return JSON with the fields whose values are in the tree. Raises ValueError if such a leaf is not JSON."""
    if not isinstance(unset, Mapping):
        return value
    if isinstance(value, list):
        return [with_all_fields(each, unset.get(str(n))) for n, each in enumerate(value)]
    if not isinstance(value, Mapping):
        return value
    moved = {key: leaf for key, leaf in unset.items() if isinstance(leaf, str) and leaf not in {OMIT, SEND}}
    present = {key: with_all_fields(each, unset.get(key)) for key, each in value.items()}
    return {key: msgspec.json.decode(leaf) for key, leaf in moved.items()} | present


def contains_null(value: object) -> bool:
    """Return whether JSON has a null at any depth. A schedule's `args` omit an unset field that has one."""
    if isinstance(value, dict):
        value = [*value.values()]
    return any(map(contains_null, value)) if isinstance(value, list) else value is None


def for_older_release(call: TaskTarget) -> TaskTarget:
    """Return the call that a 0.5 owner gave to an older worker. It loses meaning, and serves only that owner's claims."""
    if call.unset is UNSET:
        return call
    return replace(call, args=without_fields(call.args, call.unset, lambda _, leaf: leaf == OMIT), unset=UNSET)


def equivalent_digests(target: Target) -> list[str]:
    """Return a target's digest, and those under which earlier releases stored the same schedule's target."""
    forms: list[Target] = [target, *_earlier_forms(target)] if isinstance(target, TaskTarget) else [target]
    if isinstance(target, CommandTarget) and target.pipefail:
        forms.append(replace(target, pipefail=UNSET))
    return list(dict.fromkeys(map(target_digest, forms)))


def _earlier_forms(call: TaskTarget) -> Iterator[TaskTarget]:
    if call.base64_args is not UNSET:
        call = replace(call, base64_args=UNSET)
        yield call
    if call.unset is not UNSET:
        yield replace(call, unset=UNSET)
        yield replace(call, args=without_fields(call.args, call.unset, lambda *_: True), unset=UNSET)
    elif call.defaults is not UNSET:
        yield without_defaults(call)
        if expanded_bytes(call) <= _MAX_COMPARED_BYTES:
            yield from _forms_with_defaults_in_args(call)


def _forms_with_defaults_in_args(call: TaskTarget) -> Iterator[TaskTarget]:
    tree = unset_tree(call, with_computed=False)
    tree = {name: marks for name, marks in tree.items() if marks}
    whole = with_all_fields(call.args, tree)
    args = without_fields(whole, _with_leaf(tree, OMIT), lambda _, leaf: leaf != OMIT)
    for unset in (UNSET, _with_leaf(tree, OMIT), _with_leaf(tree, SEND)):
        yield replace(call, args=args, unset=unset, defaults=UNSET)


def _with_leaf(unset: Tree, leaf: str) -> dict[str, Any]:
    """Return a tree of JSON leaves with `leaf` in place of each value that a schedule's `args` can hold."""
    replaced: dict[str, Any] = {}
    for key, each in unset.items():
        if isinstance(each, Mapping):
            replaced[key] = _with_leaf(each, leaf)
        else:
            replaced[key] = each if contains_null(msgspec.json.decode(each)) else leaf
    return replaced
