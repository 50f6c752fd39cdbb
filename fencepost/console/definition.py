"""A schedule's definition and its changes as pairs and sentences. Pure."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, Final

from fencepost.console.causes import run_time
from fencepost.console.changes import changes
from fencepost.console.times import duration

Row = Mapping[str, Any]

_OVERLAP: Final = MappingProxyType(
    {
        "skip": "the later one is skipped",
        "queue_one": "the newest one waits",
        "queue_all": "all wait in line",
        "cancel_previous": "the earlier one is cancelled",
        "allow": "both run",
    }
)
_LATE: Final = MappingProxyType({"latest": "the latest runs", "all": "all run", "none": "none runs"})
_EDITS: Final = MappingProxyType(
    {
        "created": "created it",
        "revived": "brought it back",
        "deleted": "deleted it",
        "enabled": "enabled it",
        "disabled": "disabled it",
    }
)


@dataclass(frozen=True, slots=True)
class Edit:
    """One change of a definition, or of what became of its runs; `because` in the words of who asked for it."""

    at: str
    who: str
    what: str
    because: str | None


def edits(events: Sequence[Row], of_runs: Sequence[Row] = ()) -> list[Edit]:
    """Return who changed what, newest first: the definition, and by `of_runs` what became of its runs."""
    found = [Edit(each["at"], each["actor"], _edit(each), each["evidence"]) for each in events]
    for each in changes(of_runs):
        what = f"its run of {run_time(each.run_id)}" if each.run_id else each.what
        found.append(Edit(each.at, each.who, f"{each.verb} {what}", each.because))
    return sorted(found, key=lambda edit: edit.at, reverse=True)


def settings(row: Row, work: Row | None) -> Iterator[tuple[str, str, bool]]:
    """Yield names and values of a definition, and whether a value is something that one could type.

    Args:
        row: as `/v1/schedules` lists it.
        work: its own body, with what it launches; None for who may not read that.
    """
    command = (work or {}).get("command")
    if command:
        yield "Runs", shlex.join(command["argv"]), True
    if row.get("endpoint"):
        yield "Goes to", f"{row['namespace']}/{row['endpoint']}", False
    if row.get("task"):
        yield "Calls", row["task"], True
    if command and command.get("timeout_ms"):
        yield "Timeout", duration(command["timeout_ms"] / 1_000), False
    if row.get("overlap"):
        yield "If one is still open", _OVERLAP.get(row["overlap"], row["overlap"]), False
    if late := row.get("catch_up"):
        yield (
            "If late",
            _LATE[late["policy"]] + (f", up to {duration(late['window_s'])}" if late["policy"] != "none" else ""),
            False,
        )
    yield "Attempts", str(row["attempts"] or "until its deadline"), False
    if row.get("exclude"):
        yield "Left out", ", ".join(row["exclude"]), False
    yield "Pool", row["pool"], False
    yield "Kept for", duration(row["retention_s"]), False


def timeout_s(work: Row | None) -> float | None:
    """Return after how long a command is ended; None if it is not, or that is not known."""
    timeout_ms = ((work or {}).get("command") or {}).get("timeout_ms")
    return timeout_ms / 1_000 if timeout_ms else None


def _edit(event: Row) -> str:
    keys = (event["why"] or "").partition(": ")[2]
    return f"changed {keys}" if keys else _EDITS.get(event["to"], f"{event['to']} it")
