"""Evaluates the conditions on the owner, from the same status that operators see, and submits their notifications."""

import asyncio
import sqlite3
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NoReturn, TypeVar

from msgspec.structs import replace

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.auth import Principal
from fencepost.conditions import find_conditions
from fencepost.runner.authorization import VIEWER
from fencepost.runner.checkpoint.ops.schedule_ops import AlertMember, Ending
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alert_endings import find_ending
from fencepost.runner.checkpoint.tables.alerts import open_alerts
from fencepost.runner.management.api.probes import status_query
from fencepost.runner.management.api.schedule_problems import find_suspects, paused_forms, troubled_forms
from fencepost.runner.management.api.service import Management
from fencepost.runner.owner.health_watch import HealthWatch

T = TypeVar("T")
R = TypeVar("R")
CHECK_EVERY_S: Final = 10.0
SLICE_ROWS: Final = 50
SLICE_REST_S: Final = 0.02
_READER: Final = Principal("conditions", VIEWER)
"""Sees every namespace, but no job output or operator's note, which must not reach a chat."""


async def monitor_conditions(management: Management) -> NoReturn:
    """Check every `CHECK_EVERY_S` while this voter is the owner. Cluster time may stand still, so checks are counted."""
    epoch, watch = None, HealthWatch()
    while True:
        await asyncio.sleep(CHECK_EVERY_S)
        if management.owner.epoch != epoch:
            epoch, watch = management.owner.epoch, HealthWatch(management.console_url)
        if epoch is not None:
            with suppress(NotApplied, OutcomeUnknown):  # the next check compares with what was recorded
                await _check(management, watch, epoch)


async def _check(management: Management, watch: HealthWatch, epoch: int) -> None:
    read = management.node.read
    now_ms = max(management.clock.wall_ms(), (await read(queries.head)).now_ms)
    suspects = await read(partial(find_suspects, namespaces=None, now_ms=now_ms))
    troubled = await _read_in_slices(management, partial(troubled_forms, now_ms=now_ms), suspects)
    if management.owner.epoch != epoch:
        return
    status = await read(status_query(management, _READER, sys.maxsize, lists_schedules=False))
    paused = await read(lambda db: list(paused_forms(db, None, now_ms, has_expect=True)))
    status = replace(status, troubled=troubled, paused=paused)
    undecided = {"stranded", "long_wait", "calendar_ending"} if status.survey is None else set()
    if not management.failures.is_complete:
        undecided.add("task_failing")
    if status.clock != "ok":  # a wrong clock would make these expire
        undecided |= {"task_failing", "jobs_interrupted", "pause_overdue"}
    conditions = find_conditions(status)
    await asyncio.sleep(0)
    watch.observe(status, conditions, CHECK_EVERY_S, undecided)
    recorded = await read(open_alerts)
    endings = await _read_in_slices(management, partial(_endings, now_ms=now_ms), watch.absent_members(recorded))
    for ops in watch.changes(status, recorded, dict(endings)):
        if ops and management.owner.epoch == epoch:
            await management.owner.submit_all(ops)
        await asyncio.sleep(0)


async def _read_in_slices(
    management: Management, query: Callable[[sqlite3.Connection, Sequence[T]], Iterable[R]], items: Sequence[T]
) -> list[R]:
    """Apply a query to every item, resting between slices so that a mass failure does not slow the owner."""
    found: list[R] = []
    for start in range(0, len(items), SLICE_ROWS):
        if start:
            await asyncio.sleep(SLICE_REST_S)
        await management.node.read(lambda db: found.extend(query(db, items[start : start + SLICE_ROWS])))  # noqa: B023 -- awaited at once
    return found


def _endings(db: sqlite3.Connection, members: Sequence[AlertMember], now_ms: int) -> list[tuple[AlertMember, Ending]]:
    return [(each, ending) for each in members if (ending := find_ending(db, each, now_ms)) is not None]
