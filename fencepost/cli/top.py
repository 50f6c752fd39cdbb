"""`fencepost top`: can the cluster decide, what needs a human, what runs, what comes next, what has ended; always fresh."""

from argparse import Namespace
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final

from fencepost.cli.output import Bad, Page, Part, RelativeTime, Table, format_duration, parse_time
from fencepost.cli.parser import Commands
from fencepost.cli.reads import whole_status
from fencepost.cli.run_text import run_row
from fencepost.cli.shell import Shell, add_client, told
from fencepost.cli.status_text import headline
from fencepost.client.sync import Client
from fencepost.errors import Exit, Failure, Mistake
from fencepost.runner.ids import instant_text

SCHEDULES_MS: Final = 30_000
"""What is planned next is worked out for each schedule, so it is asked for less often than the rest."""
_NEWEST: Final = "100"
_OPEN: Final = frozenset({"Pending", "Active", "Cancelling", "Unknown"})

Row = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Snapshot:
    """What a voter said at one moment.

    Attributes:
        at_ms: when it was asked, milliseconds since the epoch.
        active: runs under way.
        newest: the latest runs, whatever became of them.
        planned: schedules, as of `planned_ms`.
    """

    at_ms: int
    status: Row
    active: list[Row]
    newest: list[Row]
    planned: list[Row]
    planned_ms: int


def add_top(commands: Commands) -> None:
    """Add the command."""
    what = "Watch problems and running, upcoming and finished jobs."
    top = add_client(commands, "top", what, _top)
    top.add_argument("--local", action="store_true", help="show times in the local time zone instead of UTC")


def _top(arguments: Namespace, shell: Shell) -> Exit:
    if shell.confirm is None:
        raise Mistake("`fencepost top` is for a person at a terminal; `fencepost status` tells a program")
    from fencepost.cli.live import watch  # noqa: PLC0415 - only a terminal needs what it loads

    client, before = shell.client, list[Snapshot]()

    def look() -> Snapshot:
        before[:] = [fetch_snapshot(client, shell.now_ms(), before[0] if before else None)]
        return before[0]

    watch(look, shell.now_ms, local=arguments.local)
    return Exit.DONE


def fetch_snapshot(client: Client, now_ms: int, before: Snapshot | None) -> Snapshot:
    """Ask for everything that has changed since the picture before.

    Raises:
        Failure: no voter answered.
    """
    status = whole_status(client).content
    active = client.read("/v1/runs", {"state": "Active", "limit": _NEWEST}).content
    newest = client.read("/v1/runs", {"limit": _NEWEST}).content
    if before is not None and now_ms - before.planned_ms < SCHEDULES_MS:
        return Snapshot(now_ms, status, active, newest, before.planned, before.planned_ms)
    return Snapshot(now_ms, status, active, newest, client.read("/v1/schedules").content, now_ms)


def screen(picture: Snapshot | None, trouble: str | None, now_ms: int, rows: int) -> Page:
    """Return the whole screen.

    Args:
        picture: the newest one; None before the first.
        trouble: why there is no newer one, if there should be.
        now_ms: for ages, milliseconds since the epoch.
        rows: how many each list may have.
    """
    if picture is None:
        return [Bad(trouble) if trouble else "Asking …", "", "q ends this."]
    age = format_duration((now_ms - picture.at_ms) / 1_000)
    old: list[Part] = [Bad(f"This is how it was {age} ago: {trouble}")] if trouble else []
    try:
        return [*old, *told(picture, lambda _: list(_lists(picture, now_ms, rows)))]
    except Failure as fault:
        return [Bad(str(fault))]


def _lists(picture: Snapshot, now_ms: int, rows: int) -> Iterator[Part]:
    yield f"{instant_text(now_ms // 1_000 * 1_000)}; q ends this."
    yield from headline(picture.status)
    yield ""
    active = [(_name(row), *_since(row), row["run_id"]) for row in picture.active]
    yield _first(Table(("RUNNING", "SINCE", "WORKER", "RUN"), active, empty="Nothing runs."), rows)
    yield ""
    due = sorted((row["next"]["at"], f"{row['namespace']}/{row['name']}") for row in picture.planned if row["next"])
    coming = [(name, RelativeTime(at), at) for at, name in due if parse_time(at).timestamp() * 1_000 >= now_ms]
    yield _first(Table(("NEXT", "IN", "AT"), coming, empty="Nothing is planned."), rows)
    yield ""
    ended = sorted((row for row in picture.newest if row["state"] not in _OPEN), key=_ended_at, reverse=True)
    headings = ("ENDED", "PLANNED FOR", "STATE", "TOOK", "RUN", "WHY")
    yield _first(Table(headings, list(map(run_row, ended)), empty="Nothing has ended yet."), rows)


def _first(table: Table, rows: int) -> Table:
    return Table(table.headings, table.rows[:rows], empty=table.empty)


def _name(row: Row) -> str:
    return f"{row['namespace']}/{row['schedule']}"


def _since(row: Row) -> tuple[RelativeTime | None, str | None]:
    """Return since when the last attempt of a run goes on, and on which worker."""
    last = row["attempts"][-1] if row["attempts"] else {}
    started = last.get("started_at")
    return (RelativeTime(started) if started else None), last.get("worker")


def _ended_at(row: Row) -> datetime:
    last = row["attempts"][-1] if row["attempts"] else {}
    return parse_time(last.get("ended_at") or row.get("scheduled_until") or row["scheduled_for"] or row["triggered_at"])
