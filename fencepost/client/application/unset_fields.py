"""Writes a call's `unset` (`worker.protocol.unset_fields`) from its encoded arguments."""

import logging
from collections.abc import Mapping
from dataclasses import replace
from functools import cache
from typing import Any, Final

import msgspec

from fencepost.client.application.values import Encoded, encode, flatten, to_json
from fencepost.worker.protocol.unset_fields import OMIT, SEND, leaves, without_fields

MAX_CALL_BYTES: Final = 63 * 1024
"""The limit on a target, less room for the keys other than `args` and `unset`."""


def with_unset_fields(call: Mapping[str, Any], *, allow_null: bool) -> dict[str, object]:
    """Return a call with `unset`, given the result of `encode_arguments` as its `args`.

    Args:
        allow_null: false for a schedule, whose unset fields then move into `unset` if they contain null.
    """
    original: Mapping[str, object] = call["args"]
    args, unset = dict(original), {}
    for name, each in original.items():
        if isinstance(each, Encoded) and each.partial is not None:
            whole, partial = (msgspec.json.decode(encode(flat)) for flat in (each.flat, each.partial))
            tree = _mark(whole, partial, OMIT if each.has_same_defaults else SEND, allow_null=allow_null)
            if tree and without_fields(whole, tree, lambda *_: True) == partial:  # false if a set's order differs
                unset[name] = tree
                if any(leaf not in {OMIT, SEND} for _, leaf in leaves(tree)):
                    stored = without_fields(whole, tree, lambda _, leaf: leaf not in {OMIT, SEND})
                    args[name] = replace(each, flat=flatten(stored))
    if not unset:
        return dict(call)
    if len(to_json([args, unset]).encode()) <= MAX_CALL_BYTES:
        return {**call, "args": args, "unset": unset}
    _warn_too_large(str(call.get("task")))
    return {**call, "args": {name: _smallest_safe_form(each) for name, each in args.items()}}


def _mark(whole: object, partial: object, leaf: str, *, allow_null: bool) -> dict[str, object]:
    """Return the tree of the fields that only `whole` has."""
    if isinstance(whole, list) and isinstance(partial, list):
        whole, partial = ({str(n): item for n, item in enumerate(each)} for each in (whole, partial))
    if not (isinstance(whole, dict) and isinstance(partial, dict)):
        return {}
    tree: dict[str, object] = {}
    for key, each in whole.items():
        if key not in partial:
            tree[key] = leaf if allow_null or not _contains_null(each) else to_json(each)
        elif below := _mark(each, partial[key], leaf, allow_null=allow_null):
            tree[key] = below
    return tree


def _contains_null(value: object) -> bool:
    members = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return value is None or any(map(_contains_null, members))


def _smallest_safe_form(argument: object) -> object:
    """Return an argument as an older worker would get it."""
    if isinstance(argument, Encoded) and argument.has_same_defaults:
        return replace(argument, flat=argument.partial)
    return argument


@cache
def _warn_too_large(task: str) -> None:
    logging.getLogger("fencepost.client").warning(
        "a call of task %s is too large to store its models' unset fields as such; they get the worker's defaults if this"
        " process has imported the task, and otherwise arrive set. Pass smaller arguments",
        task,
    )
