"""Reads the parts of the status that concern leftover work, resolutions, quotas and the owner's survey."""

import sqlite3
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.models.status.conditions import (
    CalendarEndForm,
    ContradictedForm,
    ForgottenIdsForm,
    LeftoverWorkForm,
    QuotaForm,
    SurveyForm,
    TaskHelpersForm,
)
from fencepost.runner.checkpoint.limits import MAX_DEFINITION_BYTES, MAX_DEFINITIONS
from fencepost.runner.checkpoint.ops.job_ops import JobQuota
from fencepost.runner.checkpoint.records import Attempt, Run, SkipRange
from fencepost.runner.checkpoint.states.evidence import reports_of
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import job_rows, used_ids
from fencepost.runner.checkpoint.tables.outstanding import resolved
from fencepost.runner.checkpoint.tables.runs.open_attempts import AttemptsByWorker, all_attempts
from fencepost.runner.checkpoint.tables.schema import LEFT_HELPERS
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.access.permissions import may_access, may_read_output
from fencepost.runner.management.forms.leftover_work import describe_leftovers
from fencepost.runner.management.forms.resolutions import resolution_form
from fencepost.runner.owner.stranded import Survey
from fencepost.worker.protocol.leftover_work import HELPERS

_HELPERS_WINDOW_MS: Final = 86_400_000
_LATEST_WITH_HELPERS: Final = f"""
    SELECT namespace, needs, run_id, MAX(latest.at_ms) FROM (
        SELECT run_id, ended_ms AS at_ms FROM attempts INDEXED BY attempts_with_helpers
        WHERE {LEFT_HELPERS} AND ended_ms > ? ORDER BY ended_ms DESC LIMIT 1000
    ) AS latest CROSS JOIN runs USING (run_id) WHERE needs IS NOT NULL GROUP BY namespace, needs"""  # noqa: S608 - only constants


def leftover_work_forms(
    db: sqlite3.Connection, open_attempts: AttemptsByWorker, principal: Principal
) -> Iterator[LeftoverWorkForm]:
    groups: dict[tuple[str, str], list[tuple[Run, Attempt]]] = {}
    for attempt in all_attempts(open_attempts):
        is_waiting = attempt.evidence and describe_leftovers(attempt, with_evidence=False)
        if is_waiting and may_access(principal, attempt.namespace) and (run := queries.run(db, attempt.run_id)):
            groups.setdefault((run.namespace, run.needs or ""), []).append((run, attempt))
    for (namespace, task), members in sorted(groups.items()):
        run, attempt = min(members, key=lambda each: (each[1].claimed_ms, each[1].run_id))
        says = describe_leftovers(attempt, with_evidence=may_read_output(principal, run))
        yield LeftoverWorkForm(namespace, task, len(members), run.run_id, says)


def task_helper_forms(db: sqlite3.Connection, principal: Principal, now_ms: int) -> Iterator[TaskHelpersForm]:
    for namespace, task, run_id, _ in db.execute(_LATEST_WITH_HELPERS, (now_ms - _HELPERS_WINDOW_MS,)).fetchall():
        if may_access(principal, namespace):
            messages = (each.message or "" for attempt in queries.attempts(db, run_id) for each in reports_of(attempt))
            names = "; ".join(messages).rpartition(HELPERS)[2].partition(";")[0]
            may_read = may_read_output(principal, queries.run(db, run_id))
            # Clients display text in backticks as a command.
            yield TaskHelpersForm(namespace, task, run_id, names.replace("`", "'") if may_read else None)


def contradicted_forms(db: sqlite3.Connection, principal: Principal, limit: int) -> Iterator[ContradictedForm]:
    for record in resolved.contradicted(db, principal.namespaces, limit):
        resolution = resolution_form(record)
        assert resolution, "only finished runs are listed"
        form = partial(ContradictedForm, namespace=record.namespace, resolution=resolution)
        if isinstance(record, SkipRange):
            first, last = format_timestamp(record.first_ms), format_timestamp(record.last_ms)
            yield form(schedule=record.schedule, first=first, last=last)
        elif record.is_job:
            task = f"endpoint:{record.endpoint}" if record.is_delivery else record.needs
            yield form(schedule=None, task=task, run_id=record.run_id)
        else:
            yield form(schedule=record.schedule, run_id=record.run_id)


def quota_forms(db: sqlite3.Connection, limited: Mapping[str, JobQuota], principal: Principal) -> Iterator[QuotaForm]:
    """Yield the quotas of the `limited` namespaces that are at least half used."""
    for namespace in sorted(name for name in limited if may_access(principal, name)):
        usage = (*job_rows.usage(db, namespace), *queries.quota_usage(db, namespace))
        limits = {
            "jobs": limited[namespace].jobs,
            "job_bytes": limited[namespace].size,
            "definitions": MAX_DEFINITIONS,
            "definition_bytes": MAX_DEFINITION_BYTES,
        }
        for used, (unit, limit) in zip(usage, limits.items(), strict=True):
            if 2 * used >= limit > 0:
                yield QuotaForm(namespace, unit, used, limit)


def forgotten_id_forms(db: sqlite3.Connection, principal: Principal, now_ms: int) -> Iterator[ForgottenIdsForm]:
    for namespace, removed_ms in used_ids.forgotten_early(db, now_ms):
        if may_access(principal, namespace):
            yield ForgottenIdsForm(namespace, format_timestamp(removed_ms), used_ids.MAX_PER_NAMESPACE)


def survey_form(survey: Survey, principal: Principal) -> SurveyForm:
    """Describe the owner's last complete survey, with the calendars in order of their last date."""
    ready_ms: dict[str, int] = {}
    for (namespace, pool), since_ms in survey.ready_since_ms.items():
        if may_access(principal, namespace):
            ready_ms[pool] = min(since_ms, ready_ms.get(pool, since_ms))
    calendars = [
        CalendarEndForm(*key, count) for key, count in sorted(survey.calendars.items()) if may_access(principal, key[1])
    ]
    return SurveyForm({pool: format_timestamp(at_ms) for pool, at_ms in sorted(ready_ms.items())}, calendars)
