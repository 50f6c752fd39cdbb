"""Evaluates the conditions on the owner, from the same status that operators see, and submits their notifications."""

import asyncio
import sqlite3
from typing import Final, NoReturn

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.auth import Principal
from fencepost.conditions import find_conditions
from fencepost.runner.authorization import VIEWER
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.tables.alerts import open_alerts
from fencepost.runner.management.api.probes import status_query
from fencepost.runner.management.api.service import Management
from fencepost.runner.owner.health_watch import HealthOp, HealthWatch

CHECK_EVERY_S: Final = 10.0
MAX_LISTED: Final = 1_000
_READER: Final = Principal("conditions", VIEWER)
"""Sees every namespace, but no job output or operator's note, which must not reach a chat."""


async def monitor_conditions(management: Management) -> NoReturn:
    """Check every `CHECK_EVERY_S` while this voter is the owner. Cluster time may stand still, so checks are counted."""
    epoch, watch = None, HealthWatch()
    while True:
        await asyncio.sleep(CHECK_EVERY_S)
        if management.owner.epoch != epoch:
            epoch, watch = management.owner.epoch, HealthWatch()
        if epoch is None:
            continue
        try:
            if ops := await _check(management, watch, epoch):
                await management.owner.submit_all(ops)
        except (NotApplied, OutcomeUnknown):
            continue  # the next check compares with what was recorded


async def _check(management: Management, watch: HealthWatch, epoch: int) -> list[HealthOp]:
    def read(db: sqlite3.Connection) -> list[HealthOp]:
        if management.owner.epoch != epoch:
            return []
        status = status_query(management, _READER, MAX_LISTED)(db)
        recorded = open_alerts(db, is_supported=Feature.CONDITIONS.is_in(status.cluster_version))
        lists = {"stranded": status.stranded, "unhealthy_schedules": status.troubled, "endpoint": status.held_up}
        undecided = {name for name, found in lists.items() if len(found or ()) >= MAX_LISTED}
        if status.survey is None:
            undecided |= {"stranded", "long_wait", "calendar_ending"}
        if not management.failures.is_complete:
            undecided.add("task_failing")
        return watch.update(status, find_conditions(status), recorded, CHECK_EVERY_S, undecided)

    return await management.node.read(read)
