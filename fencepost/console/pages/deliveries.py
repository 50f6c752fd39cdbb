"""The deliveries page: endpoint health and undelivered webhooks."""

import asyncio
from collections.abc import Mapping
from datetime import datetime
from typing import Final
from urllib.parse import urlencode

from fencepost.client import api
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.panels.endpoint_rows import REDELIVERABLE, UNUSED, endpoint_rows, future_retry, last_response
from fencepost.runner.management.definitions.job import NO_DEADLINE_S

ROWS: Final = 100
FRESH_S: Final = 2.0
MAX_ENDPOINTS: Final = 50
FILTERS: Final = ("endpoint", "state")
STATES: Final = ("", "Pending", "Failed", "Skipped", "Succeeded")
"""The filter's choices; "" selects all undelivered webhooks."""


async def deliveries(ctx: PageContext) -> Mapping[str, object]:
    """Load the deliveries page's data: up to `MAX_ENDPOINTS` endpoints, totals and a page of filtered deliveries."""
    params = ctx.params
    filters = {name: params[name].strip() for name in FILTERS if params.get(name, "").strip()}
    unsuccessful = [api.deliveries(state=each, limit=ROWS) for each in REDELIVERABLE]
    endpoints, fetched, ended = await asyncio.gather(
        ctx.read(api.endpoints(), fresh_s=SLOW_REFRESH_S),
        ctx.search(api.deliveries(before=ctx.param("before"), limit=ROWS).with_query(**filters), fresh_s=FRESH_S),
        asyncio.gather(*(ctx.search(call, fresh_s=SLOW_REFRESH_S) for call in unsuccessful)),
    )
    lines = endpoint_rows(endpoints.rows, ctx.now)
    return {
        "endpoints": endpoints,
        "lines": lines[:MAX_ENDPOINTS],
        "more": len(lines) - MAX_ENDPOINTS,
        "unhealthy": sum(not each.is_accepting for each in lines),
        "unsteady": sum(each.mark == "unknown" for each in lines),
        "untried": all(each.detail == UNUSED for each in lines if each.name == filters.get("endpoint", each.name)),
        "waiting": sum(each.waiting for each in lines),
        "undelivered": sum(row.count for each in ended for row in each.rows if not row.resolution),
        "may_be_more": any(each.next_page for each in ended),
        "fetched": fetched,
        "states": STATES,
        "chosen": filters,
        "address": lambda **more: urlencode({name: value for name, value in (filters | more).items() if value}),
        "last_response": last_response,
        "waits": future_retry,
        "expires": lambda row: (datetime.fromisoformat(row.deadline) - ctx.now).total_seconds() < NO_DEADLINE_S / 2,
        "again": REDELIVERABLE,
    }
