"""A schedule's past pauses, and what they missed."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.client import api
from fencepost.console.account import fetch_to_limit
from fencepost.console.chains import Fetch
from fencepost.console.dialogs import backfilling
from fencepost.console.panels.run_rows import RunRow
from fencepost.console.times import parse_time
from fencepost.models.runs import EventForm

MAX_EVENTS: Final = 20


@dataclass(frozen=True, slots=True)
class Pause:
    """A pause that has ended without a catch-up."""

    first: str
    last: str
    by: str

    def backfill_fields(self, schedule: str) -> dict[str, str]:
        """Return the fields of the backfill dialog, as if a person had typed these times."""
        return {"schedule": schedule, "from": self.first, "to": self.last, "in": "UTC", "include_skipped": "true"}


@dataclass(frozen=True, slots=True)
class Missed:
    """The scheduled times that a backfill of a pause would run; `times` is None if its preview failed."""

    pause: Pause
    times: list[str] | None


def find_pauses(events: Sequence[EventForm]) -> list[Pause]:
    """Return the pauses in a schedule's audit events. Both are newest first."""
    pauses: list[Pause] = []
    start: EventForm | None = None
    for event in reversed(events):
        if event.op == "disable":
            start = start or event  # a later one only changes the end, or adds a hold
        elif event.op == "enable" and start is not None:
            if not (event.fact and event.fact.reason == "catch_up"):
                pauses.append(Pause(start.at, event.at, start.actor))
            start = None
    return pauses[::-1]


def with_pauses(
    rows: Sequence[RunRow], pauses: Sequence[Pause], *, is_first: bool, is_last: bool
) -> list[RunRow | Pause]:
    """Insert the pauses that belong on a page of a schedule's history, which is newest first."""
    merged: list[RunRow | Pause] = []
    waiting = list(pauses)
    for row in rows:
        later = [each for each in waiting if parse_time(each.first) >= parse_time(row.at)]
        waiting = waiting[len(later) :]
        # Of the pauses above a later page's first row, the earlier pages have all but the nearest.
        merged += [*(later if merged or is_first else later[-1:]), row]
    return [*merged, *waiting] if is_last else merged


async def fetch_missed(schedule: str, fetch: Fetch) -> Missed | None:
    """Fetch what the schedule's latest pause has missed; None if the audit log does not show that pause."""
    events = (await fetch_to_limit(fetch, api.events(schedule=schedule, limit=MAX_EVENTS))).rows
    pause = next(iter(find_pauses(events)), None)
    if pause is None or pause.last != events[0].at:
        return None
    fields = await backfilling.with_scheduled_range(pause.backfill_fields(schedule), fetch)
    preview = (await fetch(api.preview_backfill(backfilling.request_body(fields)))).value
    return Missed(pause, preview.creates if preview else None)
