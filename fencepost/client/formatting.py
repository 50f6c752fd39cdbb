"""Text fragments that the CLI, console and MCP server share."""

import re
from collections.abc import Sequence
from typing import Final

from fencepost.models.status.cluster import PlacesForm
from fencepost.models.wording import format_duration, plural

__all__ = ["cell", "format_duration", "format_slots", "format_worker_scope", "plural", "printable"]

_UNSAFE: Final = re.compile("[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Controls, line separators, overrides of the text's direction, and surrogates. `isprintable` would also reject the
spaces and joiners of ordinary Japanese, Persian, Hindi and French."""


def printable(text: str) -> str:
    """Replace line breaks and control characters, so that untrusted text cannot forge lines or control a terminal."""
    return str(_UNSAFE.sub("\N{REPLACEMENT CHARACTER}", text))  # drops a subclass


def format_slots(groups: Sequence[PlacesForm], *, hide_unused: bool = False) -> str:
    """Format a worker's used and total slots: `3 of 8`, or `command 8 of 8, other 1 of 20`."""
    if len(groups) == 1 and groups[0].kind is None and groups[0].pool is None:
        return f"{groups[0].taken} of {groups[0].most}"
    return ", ".join(
        f"{f'pool {group.pool}' if group.pool else group.kind or 'other'} {group.taken} of {group.most}"
        for group in groups
        if group.taken or not hide_unused
    )


def cell(value: object) -> str:
    """Format a value as one printable line: `-` for None or "", and `yes` or `no` for a boolean."""
    match value:
        case None | "":
            return "-"
        case True | False:
            return "yes" if value else "no"
        case _:
            return printable(str(value))


def format_worker_scope(namespaces: Sequence[str] | None, pools: Sequence[str] | None) -> str:
    """Format the work that a worker may receive, where None means all: `namespace shop in all pools`."""
    return f"{_format_names('namespace', namespaces)} in {_format_names('pool', pools)}"


def _format_names(noun: str, names: Sequence[str] | None) -> str:
    if names is None:
        return f"all {noun}s"
    return f"{noun}{'s' if len(names) > 1 else ''} {', '.join(names)}" if names else f"no {noun}"
