"""Reads `TaskTarget.unset`, which marks the fields of pydantic models that held their default when a call was made.

It is a tree with the keys of `args`, and list indexes as text. A leaf says what a release up to 0.4 gets, which cannot
mark a field as unset. The state machine calls these functions, so their results must never change.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.worker.protocol.frozen_target import target_digest
from fencepost.worker.protocol.targets import Target, TaskTarget

OMIT: Final = "omit"
"""The submitter had imported the task, whose own default was this value."""
SEND: Final = "send"
"""The task's default may differ. Any other leaf is the field's value as JSON: a schedule's `args` cannot hold null."""

Tree = Mapping[str, Any]
Path = tuple[str, ...]


def leaves(unset: Tree, prefix: Path = ()) -> Iterator[tuple[Path, object]]:
    """Yield the path and leaf of each unset field."""
    for key, each in unset.items():
        yield from leaves(each, (*prefix, key)) if isinstance(each, Mapping) else [((*prefix, key), each)]


def is_valid_leaf(leaf: object) -> bool:
    """Return whether a leaf is `OMIT`, `SEND` or JSON text."""
    if not isinstance(leaf, str):
        return False
    try:
        msgspec.json.decode("null" if leaf in {OMIT, SEND} else leaf)
    except (msgspec.DecodeError, RecursionError):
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


def arguments_for_older_release(args: Mapping[str, Any], unset: Tree) -> dict[str, Any]:
    """Return the arguments for a voter or worker that does not know `unset`."""
    remaining: dict[str, Any] = without_fields(args, unset, lambda _, leaf: leaf == OMIT)
    return remaining


def for_older_release(call: TaskTarget) -> TaskTarget:
    """Return a call that a worker without this extension can run."""
    if call.unset is UNSET:
        return call
    return replace(call, args=arguments_for_older_release(call.args, call.unset), unset=UNSET)


def equivalent_digests(target: Target) -> list[str]:
    """Return a target's digest, and those under which releases 0.3 and 0.4 stored the same call."""
    if not isinstance(target, TaskTarget) or target.unset is UNSET:
        return [target_digest(target)]
    earlier = (target.args, without_fields(target.args, target.unset, lambda *_: True))
    forms = (target, *(replace(target, args=args, unset=UNSET) for args in earlier))
    return list(dict.fromkeys(map(target_digest, forms)))
