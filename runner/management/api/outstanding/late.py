"""Builds two fields of the status: `late` and `unpaged_namespaces`.

Required work is late if it is unfinished after its `required_within`. `late_search.py` finds that work, this module says
what each group of it waits for, and `fencepost/conditions/late.py` words the alert. A namespace is unpaged if it has
required work, and no notification rule would report it.
"""

import sqlite3
from collections.abc import Collection
from itertools import islice
from typing import Final

from msgspec.structs import replace

from fencepost.models.common import MAX_LISTED
from fencepost.models.outstanding.late import LateGroupForm
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.checkpoint.apply.recovery.freeze import current_freeze
from fencepost.runner.checkpoint.records import Run, RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts import open_alerts
from fencepost.runner.checkpoint.tables.dependants import required_chains
from fencepost.runner.checkpoint.tables.outstanding.outstanding_rows import TASK_PREFIX
from fencepost.runner.ids import format_timestamp, job_id
from fencepost.runner.management.advice.ports import DiagnoseTarget
from fencepost.runner.management.api.outstanding.late_search import LateWork, PossiblyLateWork
from fencepost.runner.management.api.runs.run_routes import read_waiting_reason
from fencepost.runner.management.forms.explain import frozen_waiting_reason, waiting_text

_WAITS_FOR: Final = {
    RunState.ACTIVE: "its attempt, which is still running",
    RunState.CANCELLING: "the confirmation that its work has stopped",
    RunState.UNKNOWN: "a report or an attestation",
}


def late_form(
    db: sqlite3.Connection, work: PossiblyLateWork, found: LateWork, diagnose: DiagnoseTarget
) -> LateGroupForm:
    """Describe the late occurrences of a schedule or task."""
    schedule = None if work.work.startswith(TASK_PREFIX) else queries.schedule(db, work.work)
    form = LateGroupForm(
        namespace=work.namespace,
        name=work.work.removeprefix(TASK_PREFIX) if schedule is None else schedule.spec.name,
        schedule_id=None if schedule is None else schedule.schedule_id,
        count=found.number,
        has_more=found.has_more,
        since=format_timestamp(found.first[0].late_ms),
        latest=format_timestamp(found.latest_ms),
        waits_for=_describe_wait(db, found.first[0].run, diagnose),
        is_by_default=found.is_by_default,
        has_reminders=not found.is_by_default if schedule is None else schedule.spec.has_reminders,
    )
    return _with_run(db, form, [each.run for each in found.first])


def _with_run(db: sqlite3.Connection, form: LateGroupForm, runs: list[Run | None]) -> LateGroupForm:
    if (run := runs[0]) is None:
        return form
    if form.schedule_id not in {None, run.schedule_id}:
        upstream = f"run {run.run_id} of {run.namespace}/{run.schedule}, which waits for {form.waits_for}"
        form = replace(form, upstream=run.schedule, waits_for=upstream)
    is_uniform = all(
        each and each.state is run.state and (run.is_job or each.schedule == run.schedule) for each in runs
    )
    attempts = queries.attempts(db, run.run_id)
    return replace(
        form,
        run_id=run.run_id,
        task=run.needs if run.kind == "task" else None,
        job_id=job_id(run.schedule) if run.is_job else None,
        pool=run.pool,
        state=run.state.value if is_uniform else None,
        worker=attempts[-1].worker if attempts else None,
    )


def _describe_wait(db: sqlite3.Connection, run: Run | None, diagnose: DiagnoseTarget) -> str:
    if run is None:
        freeze = current_freeze(db)
        return "the owner to create its run" if freeze is None else waiting_text(frozen_waiting_reason(freeze))
    waiting = read_waiting_reason(db, run, diagnose)
    return _WAITS_FOR[run.state] if waiting is None else waiting_text(waiting)


def with_required_work(db: sqlite3.Connection, form: StatusForm, namespaces: Collection[str] | None) -> StatusForm:
    """Add the namespaces for whose required work no rule would page."""
    watched = open_alerts.watched_namespaces(db)
    required = [] if None in watched else required_chains.namespaces(db, namespaces)
    unpaged = (each for each in required if each not in watched)
    return replace(form, unpaged_namespaces=list(islice(unpaged, MAX_LISTED)))
