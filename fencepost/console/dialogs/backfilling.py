"""The request of the backfill dialog, and the scheduled times that a typed range stands for."""

import asyncio
from collections.abc import Mapping
from typing import Final

from fencepost.client import api
from fencepost.console.chains import Fetch
from fencepost.console.filters import to_utc
from fencepost.models.schedules import BackfillBody
from fencepost.runner.calendar.timestamps import parse_date, parse_utc_ms
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import MAX_MOVE_MS

MAX_EXAMINED: Final = 100
"""How many occurrences near each end of a range are examined for a shift."""


def request_body(form: Mapping[str, str]) -> BackfillBody:
    """Build a backfill request from the form, converting its range from the zone `in` to UTC."""
    namespace, _, name = form["schedule"].partition("/")
    return BackfillBody(
        namespace,
        name,
        first=to_utc(form["from"], form.get("in")),
        last=to_utc(form["to"], form.get("in")),
        include_skipped=form.get("include_skipped") == "true",
        force=form.get("force") == "true",
        mark=form.get("mark"),
    )


async def with_scheduled_range(form: Mapping[str, str], fetch: Fetch) -> Mapping[str, str]:
    """Convert a typed range, which has the field `in`, to the scheduled times of what fell due in it.

    That adds the occurrences that `shift` moved into it, and drops an end that is still to be planned. A forced range
    stays as it was typed, because each further occurrence could repeat work.
    """
    body = request_body(form)
    first_ms, last_ms = parse_utc_ms(body.first), parse_utc_ms(body.last)
    if "in" not in form or body.force or first_ms is None or last_ms is None or last_ms < first_ms:
        return form
    if parse_date(body.first) or parse_date(body.last):
        return form  # a date selects by the scheduled date
    found = await fetch(api.schedules(schedule=form["schedule"]))
    row = next(iter(found.rows), None)
    if row is None or not row.enabled:
        return form
    planned_ms = found.at_ms if row.after else parse_utc_ms(row.planned_until)
    times_ms = [first_ms, min(last_ms, planned_ms) if planned_ms and planned_ms >= first_ms else last_ms]
    if row.shift or row.after:
        times_ms += await _shifted_into(body, first_ms, min(last_ms, found.at_ms or last_ms), fetch)
    return {**form, "from": format_timestamp(min(times_ms)), "to": format_timestamp(max(times_ms))}


async def _shifted_into(body: BackfillBody, first_ms: int, last_ms: int, fetch: Fetch) -> list[int]:
    """Fetch the scheduled times of the occurrences that `shift` made due in a span."""
    calls = (
        api.next_occurrences(
            namespace=body.namespace, name=body.name, count=MAX_EXAMINED, after=format_timestamp(after_ms)
        )
        for after_ms in (max(0, first_ms - MAX_MOVE_MS), last_ms)
    )
    pages = await asyncio.gather(*map(fetch, calls))
    moves = [
        (parse_utc_ms(each.at), parse_utc_ms(each.shifted_to))
        for page in pages
        for each in page.rows
        if each.shifted_to
    ]
    return [at_ms for at_ms, due_ms in moves if at_ms and due_ms and first_ms <= due_ms <= last_ms]
