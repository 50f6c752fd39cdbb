"""Which runs and schedules an address means, as the voters are asked for them. Pure, but for `meant`."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Final

from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.runner.calendar import BadExpression, parse_timestamp_ms
from fencepost.runner.ids import instant_text

CANCELLABLE: Final = ("Pending", "Active")
"""States of runs that a person may cancel."""
RERUNNABLE: Final = ("Failed", "Cancelled", "Quiesced")
"""States of runs that a person may have run or sent again."""
SINCE_H: Final = (1, 6, 24, 72)
"""From how many hours back on somebody may ask with one click."""
OFFERED: Final = "20"
"""So many schedules are named to who typed a part of their names."""


def run_filter(params: Mapping[str, str]) -> dict[str, str]:
    """Return the query for `/v1/runs`. A time without an offset is of the zone that the address names (`in`)."""
    query = {name: params[name].strip() for name in ("schedule", "worker", "state") if params.get(name, "").strip()}
    for name in ("since", "until"):
        if text := params.get(name, "").strip():
            query[name] = to_utc(text, params.get("in"))
    return query


def since_presets(now: datetime) -> dict[int, str]:
    """Return the instants that lie `SINCE_H` back, whole minutes, by their hours."""
    return {hours: f"{now - timedelta(hours=hours):%Y-%m-%dT%H:%M:00Z}" for hours in SINCE_H}


async def resolve_schedule(asked: PageContext) -> tuple[Mapping[str, str], Sequence[str] | None]:
    """Return what an address says, with the whole name of its schedule if it has a part of one, and what else that part may mean.

    The latter is None if nothing is left to choose: the name is whole, or there is none, or nobody could be asked.
    """
    params, text = asked.params, asked.params.get("schedule", "").strip()
    if not text or all(text.partition("/")):
        return params, None
    heard = await asked.read("/v1/schedules", {"match": text, "limit": OFFERED}, fresh_s=SLOW_REFRESH_S)
    names = [f"{row['namespace']}/{row['name']}" for row in heard.rows]
    if len(names) == 1:
        return {**params, "schedule": names[0]}, None
    return params, None if heard.content is None else names


def to_utc(text: str, zone: str | None) -> str:
    """Return an instant that somebody typed in a zone as the voters read it; as it is, if they have to say what is wrong."""
    with suppress(BadExpression):
        return instant_text(parse_timestamp_ms(text, zone or "UTC"))
    return text
