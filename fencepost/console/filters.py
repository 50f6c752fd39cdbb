"""Converts the filters in a page's URL to API queries."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final

from fencepost.client import api
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.runner.calendar import BadExpression, parse_timestamp_ms
from fencepost.runner.ids import format_timestamp

CANCELLABLE: Final = ("Pending", "Active")
RERUNNABLE: Final = ("Failed", "Cancelled", "Quiesced")
TEXT_FILTERS: Final = (
    "schedule",
    "namespace",
    "task",
    "prefix",
    "host",
    "worker",
    "state",
    "outstanding",
    "by_failure",
)
TIME_FILTERS: Final = ("since", "until", "ended_since")
SINCE_H: Final = (1, 6, 24, 72)
MAX_CANDIDATES: Final = 20


def selection_filter(params: Mapping[str, str]) -> dict[str, str]:
    """Return query parameters for a list or a bulk action. A time without an offset is in the zone that `in` names."""
    query = {name: params[name].strip() for name in TEXT_FILTERS if params.get(name, "").strip()}
    for name in TIME_FILTERS:
        if text := params.get(name, "").strip():
            query[name] = to_utc(text, params.get("in"))
    return query


def join_range_times(params: dict[str, str]) -> dict[str, str]:
    """Append the optional time of day of each end of `range_fields.html` to its date."""
    for name in ("from", "to"):
        if time := params.pop(f"{name}_time", ""):
            params[name] = f"{params.get(name, '')}T{time}"
    return params


def since_presets(now: datetime) -> dict[int, str]:
    """Return the timestamps for the "last N hours" links, by hours, rounded down to the minute."""
    return {hours: f"{now - timedelta(hours=hours):%Y-%m-%dT%H:%M:00Z}" for hours in SINCE_H}


async def resolve_schedule(ctx: PageContext) -> tuple[Mapping[str, str], Sequence[str] | None]:
    """Complete a partial `schedule` URL parameter to NAMESPACE/NAME by searching the cluster's schedules.

    Returns the parameters and, if the name matches no schedule or several, the candidates; otherwise None.
    """
    params, text = ctx.params, ctx.params.get("schedule", "").strip()
    if not text or all(text.partition("/")):
        return params, None
    fetched = await ctx.search(api.schedules(match=text, limit=MAX_CANDIDATES), "after", fresh_s=SLOW_REFRESH_S)
    names = [f"{row.namespace}/{row.name}" for row in fetched.rows]
    if len(names) == 1:
        return {**params, "schedule": names[0]}, None
    return params, None if fetched.value is None else names


def to_utc(text: str, zone: str | None) -> str:
    """Convert a local time to an API timestamp. Invalid input is returned unchanged, for the server to reject."""
    with suppress(BadExpression):
        return format_timestamp(parse_timestamp_ms(text, zone or "UTC"))
    return text
