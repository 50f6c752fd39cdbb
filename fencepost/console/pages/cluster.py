"""The cluster page: quorum, voters, workers and the freeze switch."""

import asyncio
from collections.abc import Mapping
from typing import Final

from fencepost.client import api
from fencepost.conditions import find_conditions, health, summarize
from fencepost.console.context import PageContext
from fencepost.console.panels.members import voter_rows, worker_rows

ROWS: Final = 100
"""Workers listed unless the user asks for all."""
_SHOWN_ELSEWHERE: Final = frozenset(
    {"no_owner", "frozen", "backup_old", "unresolved", "outstanding", "failing", "endpoint", "notification"}
)
FRESH_S: Final = 2.0


async def cluster(ctx: PageContext) -> Mapping[str, object]:
    """Load the cluster page's data: voters, quorum, workers, health problems, backup age and certificate expiry."""
    status, workers = await asyncio.gather(ctx.read(api.status()), ctx.read(api.workers(), fresh_s=FRESH_S))
    if status.value is None:
        return {"status": status, "view": None}
    view = health.with_workers(status.value, workers.value)
    rows, quorum = worker_rows(view), health.quorum(view)
    found = find_conditions(view)
    shown = rows if "all" in ctx.params else rows[:ROWS]
    return {
        "status": status,
        "view": view,
        "quorum": quorum,
        "tolerance": health.describe_tolerance(quorum),
        "voters": voter_rows(view),
        "workers": workers,
        "lines": shown,
        "more": len(rows) - len(shown),
        "ready": sum(row.ready for row in rows),
        "problems": [each.message for each in summarize(found) if each.name not in _SHOWN_ELSEWHERE],
        "clock": view.clock,
        "backup_old": view.backup is None or any(each.name == "backup_old" for each in found),
        "certificate_days": min(view.certificates.values(), default=None),
    }
