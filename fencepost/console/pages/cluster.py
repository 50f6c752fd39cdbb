"""The cluster: whether it can decide, what it can still lose, who takes work, and the switch that stops everything."""

import asyncio
from collections.abc import Mapping
from datetime import timedelta
from typing import Final

from fencepost.client.decoding import decode
from fencepost.client.problems import cluster_problems
from fencepost.console.context import PageContext
from fencepost.console.members import bears, voter_rows, worker_rows
from fencepost.console.times import parse_time
from fencepost.models.cluster import StatusForm

ROWS: Final = 100
"""More workers are shown to who asks for them."""
BACKUP_OLD: Final = timedelta(days=2)
"""As the alert of docs/how-to/monitoring.md has it."""
FRESH_S: Final = 2.0


async def cluster(asked: PageContext) -> Mapping[str, object]:
    """Ask a voter for its view, and the owner for its workers."""
    status, workers = await asyncio.gather(asked.read("/v1/status"), asked.read("/v1/workers", fresh_s=FRESH_S))
    told = status.content
    if told is None:
        return {"status": status, "told": None}
    lines = [] if workers.content is None else worker_rows(workers.content, told["timing"].get("poll_s", 5.0))
    shown = lines if "all" in asked.params else lines[:ROWS]
    clock = None if workers.content is None else workers.content["clock"]
    return {
        "status": status,
        "told": told,
        "bears": bears(told),
        "voters": voter_rows(told),
        "workers": workers,
        "lines": shown,
        "more": len(lines) - len(shown),
        "well": sum(each.well for each in lines),
        "troubles": [
            each.message
            for each in cluster_problems(decode({**told, **(workers.content or {}), "frozen": None}, StatusForm))
        ],
        "clock": clock,
        "backup_old": told["backup"] is None or asked.now - parse_time(told["backup"]) > BACKUP_OLD,
        "certificate_days": min(told["certificates"].values(), default=None),
    }
