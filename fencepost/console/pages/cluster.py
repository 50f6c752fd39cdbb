"""The cluster page: quorum, voters, workers and the freeze switch."""

import asyncio
from collections.abc import Mapping
from datetime import timedelta
from typing import Final

from fencepost.client import api, health
from fencepost.client.problems import cluster_problems, describe_tolerance
from fencepost.console.context import PageContext
from fencepost.console.members import voter_rows, worker_rows
from fencepost.console.times import parse_time

ROWS: Final = 100
"""Workers listed unless the user asks for all."""
BACKUP_OLD: Final = timedelta(days=2)
"""The threshold of the alert in docs/how-to/monitoring.md."""
FRESH_S: Final = 2.0


async def cluster(ctx: PageContext) -> Mapping[str, object]:
    """Load the cluster page's data: voters, quorum, workers, health problems, backup age and certificate expiry."""
    status, workers = await asyncio.gather(ctx.read(api.status()), ctx.read(api.workers(), fresh_s=FRESH_S))
    if status.value is None:
        return {"status": status, "view": None}
    view = health.with_workers(status.value, workers.value)
    rows, quorum = worker_rows(view), health.quorum(view)
    shown = rows if "all" in ctx.params else rows[:ROWS]
    return {
        "status": status,
        "view": view,
        "quorum": quorum,
        "tolerance": describe_tolerance(quorum),
        "voters": voter_rows(view),
        "workers": workers,
        "lines": shown,
        "more": len(rows) - len(shown),
        "ready": sum(row.ready for row in rows),
        "problems": [problem.message for problem in cluster_problems(view) if problem.code != "frozen"],
        "clock": view.clock,
        "backup_old": view.backup is None or ctx.now - parse_time(view.backup) > BACKUP_OLD,
        "certificate_days": min(view.certificates.values(), default=None),
    }
