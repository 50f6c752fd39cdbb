"""Keeps each `id` of `once` with one schedule of its namespace. Two would take each other's periods."""

import sqlite3
from collections.abc import Sequence
from typing import Final

from fencepost.runner.checkpoint.apply.deployment.plan import Deployment, name_refusal
from fencepost.runner.checkpoint.apply.deployment.pruning import GoneNames
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables.once_ids import live_owner
from fencepost.runner.schedule_spec import ScheduleSpec

ONCE_ID_TAKEN: Final = "once_id_taken"


def refuse_shared_id(db: sqlite3.Connection, specs: Sequence[ScheduleSpec], plan: Deployment) -> OpResult | None:
    """Refuse an apply that would leave two schedules with one `id`, even if one is disabled or in shadow mode."""
    declaring = [(spec, spec.once.id) for spec in specs if spec.once]
    if not declaring:
        return None
    # A continued row gets the `id` of its new definition. A withdrawn one is not deleted, and so keeps its own.
    continued_ids, gone = plan.continued_ids, GoneNames(db, plan)
    first_names: dict[tuple[str, str], str] = {}
    for spec, once_id in declaring:
        first_name = first_names.setdefault((spec.namespace, once_id), spec.name)
        if first_name != spec.name:
            return name_refusal(spec, first_name, ONCE_ID_TAKEN, once_id=once_id)
        row = plan.live_row(spec)
        if row is not None and row.spec.once and row.spec.once.id == once_id:
            continue  # the usual case, which needs no query
        owner = live_owner(db, spec.namespace, once_id)
        if owner is not None and owner[0] not in continued_ids and (spec.namespace, owner[1]) not in gone:
            return name_refusal(spec, owner[1], ONCE_ID_TAKEN, once_id=once_id)
    return None
