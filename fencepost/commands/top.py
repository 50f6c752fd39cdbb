"""`fencepost top`: a live view of problems and of running, upcoming and finished jobs."""

from argparse import Namespace
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final

from fencepost.cli.output import Bad, Page, Part, RelativeTime, Table, parse_time
from fencepost.cli.parser import Commands
from fencepost.cli.shell import Shell, add_api_command
from fencepost.cli.text.run_text import RUN_HEADINGS, run_row
from fencepost.cli.text.status_text import headline
from fencepost.client import api
from fencepost.client.formatting import format_duration
from fencepost.client.records import AnyRun, last_attempt, last_due, printed_name
from fencepost.client.results import Result
from fencepost.client.sync import Client
from fencepost.errors import Exit, Failure, InputError
from fencepost.models.schedules import UpcomingForm
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.ids import format_timestamp
lazy from fencepost.cli.live import watch

_ROWS: Final = 100
_FINISHED: Final = ("Succeeded", "Failed", "Cancelled", "Quiesced", "Skipped")
_TABLES: Final = 3
_OTHER_LINES: Final = 12  # typical number of lines that are not table rows


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The data for one screen, fetched at `at_ms`. `upcoming` is None if no owner provided it.

    `is_stale` means that some of it is a voter's local state.
    """

    at_ms: int
    status: StatusForm
    active: Sequence[AnyRun]
    finished: Sequence[AnyRun]
    upcoming: Sequence[UpcomingForm] | None
    is_stale: bool = False


def register(commands: Commands) -> None:
    top = add_api_command(commands, "top", "Watch problems and running, upcoming and finished jobs.", _top)
    top.add_argument("--local", action="store_true", help="show times in the local time zone instead of UTC")


def _top(arguments: Namespace, shell: Shell) -> Exit:
    """Show the live dashboard until the user quits; raise `InputError` without a terminal."""
    if shell.confirm is None:
        raise InputError("`fencepost top` needs a terminal; use `fencepost status` in scripts")

    def layout(snapshot: Snapshot | None, error: str | None, height: int) -> Page:
        """Render the screen, sharing the terminal's `height` equally among its tables."""
        return screen(snapshot, error, shell.now_ms(), max(1, (height - _OTHER_LINES) // _TABLES))

    client = shell.client
    watch(lambda: fetch_snapshot(client, shell.now_ms()), layout, shell.now_ms, local=arguments.local)
    return Exit.DONE


def fetch_snapshot(client: Client, now_ms: int) -> Snapshot:
    """Fetch the status, the latest active and finished runs, and the soonest occurrences; raises Failure."""
    results: list[Result[object]] = []
    client = replace(client, allow_stale=True, on_result=results.append)
    status = client.full_status().value
    active = client.read_to_limit(api.runs(state="Active", limit=_ROWS), "before").value
    try:
        upcoming = client.read(api.upcoming(limit=_ROWS)).value if status.owner is not None else None
    except Failure:  # only the owner answers this, and the rest is still worth showing
        upcoming = None
    finished = _fetch_finished(client)
    return Snapshot(now_ms, status, active, finished, upcoming, any(each.stale_index is not None for each in results))


def _fetch_finished(client: Client) -> list[AnyRun]:
    """Fetch the latest finished runs. If a backlog fills most of the first page, ask for each final state instead."""
    page = client.read(api.runs(limit=_ROWS))
    finished: list[AnyRun] = [run for run in page.value if run.state in _FINISHED]
    if page.next_page is None or len(finished) >= _ROWS // 2:
        return finished
    calls = (api.runs(state=state, limit=_ROWS // 2) for state in _FINISHED)
    return [run for call in calls for run in client.read_to_limit(call, "before").value]


def screen(snapshot: Snapshot | None, error: str | None, now_ms: int, rows: int) -> Page:
    """Lay out the latest snapshot with up to `rows` rows per table. `error` is why the last refresh failed."""
    if snapshot is None:
        return [Bad(error) if error else "Loading …", "", "Press q to quit."]
    age = format_duration((now_ms - snapshot.at_ms) / 1_000)
    page: list[Part] = [Bad(f"Last updated {age} ago: {error}")] if error else []
    page += [f"{format_timestamp(now_ms // 1_000 * 1_000)}. Press q to quit.", *headline(snapshot.status)]
    if snapshot.is_stale:
        page.append(Bad("Stale: no owner is reachable, so the runs below may be out of date."))
    for table in _tables(snapshot, now_ms if error else snapshot.at_ms):
        page += ["", replace(table, rows=table.rows[:rows])]
    return page


def _tables(snapshot: Snapshot, from_ms: int) -> Iterator[Table]:
    """Yield the tables of active runs, occurrences from `from_ms` on, and finished runs."""
    yield Table(("RUNNING", "SINCE", "WORKER", "RUN"), list(map(_active_row, snapshot.active)), empty="No active runs.")
    due = sorted((row.due_at, f"{row.namespace}/{row.name}") for row in snapshot.upcoming or () if not row.skipped)
    upcoming = [(name, RelativeTime(at), at) for at, name in due if parse_time(at).timestamp() * 1_000 >= from_ms]
    empty = "Upcoming occurrences are unavailable." if snapshot.upcoming is None else "No upcoming occurrences."
    yield Table(("NEXT", "IN", "AT"), upcoming, empty=empty)
    finished = sorted(snapshot.finished, key=_finished_at, reverse=True)
    yield Table(("FINISHED", *RUN_HEADINGS[1:]), list(map(run_row, finished)), empty="No finished runs.")


def _active_row(run: AnyRun) -> tuple[object, ...]:
    attempt = last_attempt(run)
    since = attempt and attempt.started_at and RelativeTime(attempt.started_at)
    return printed_name(run), since, attempt and attempt.worker, run.run_id


def _finished_at(run: AnyRun) -> datetime:
    """Return when the last attempt finished or, failing that, the run's scheduled time."""
    attempt = last_attempt(run)
    return parse_time((attempt and attempt.ended_at) or last_due(run))
