"""Deliveries: which endpoints take what is sent to them, and what has not arrived."""

import asyncio
from collections.abc import Mapping
from typing import Final
from urllib.parse import urlencode

from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.endpoint_rows import REDELIVERABLE, UNUSED, endpoint_rows, future_retry, last_response

ROWS: Final = "100"
FRESH_S: Final = 2.0
MOST_ENDPOINTS: Final = 50
"""More are found by their name in the address."""
KEPT: Final = ("endpoint", "state")
STATES: Final = ("", "Pending", "Failed", "Skipped", "Succeeded")
"""Those that one may choose; without one, all that have not arrived."""


async def deliveries(asked: PageContext) -> Mapping[str, object]:
    """Ask for the endpoints, and for one page of what was sent, or should have been."""
    params = asked.params
    chosen = {name: params[name].strip() for name in KEPT if params.get(name, "").strip()}
    before = {"before": params["before"]} if params.get("before") else {}
    endpoints, heard = await asyncio.gather(
        asked.read("/v1/endpoints", fresh_s=SLOW_REFRESH_S),
        asked.read("/v1/deliveries", {**chosen, **before, "limit": ROWS}, fresh_s=FRESH_S),
    )
    lines = endpoint_rows(endpoints.rows, asked.now)
    return {
        "endpoints": endpoints,
        "lines": lines[:MOST_ENDPOINTS],
        "more": len(lines) - MOST_ENDPOINTS,
        "unwell": sum(not each.takes for each in lines),
        "untried": all(each.says == UNUSED for each in lines if each.name == chosen.get("endpoint", each.name)),
        "waiting": sum(each.waiting for each in lines),
        "heard": heard,
        "states": STATES,
        "chosen": chosen,
        "address": lambda **more: urlencode({name: value for name, value in (chosen | more).items() if value}),
        "answered": last_response,
        "waits": future_retry,
        "again": REDELIVERABLE,
    }
