"""The checkpoint's indexes, and the SQL predicates that queries share with them. `schema_tables.py` has the tables."""

from enum import IntEnum
from typing import Final

from fencepost.runner.checkpoint.states.attempt_numbers import PER_GENERATION
from fencepost.runner.checkpoint.tables import change_events
from fencepost.runner.checkpoint.tables.schema_groups import GROUP_STATEMENTS, NO_GROUP
from fencepost.runner.checkpoint.tables.schema_tables import TABLE_STATEMENTS
from fencepost.runner.checkpoint.tables.schema_triggers import TRIGGERS
from fencepost.runner.ids import JOB_PREFIX, NOTIFICATION_PREFIX
from fencepost.runner.schedule_spec import OnEvents, ScheduleSpec
from fencepost.runner.target_fields import CONTAINER_LISTS, FIELD_ROLES, POD_SPEC_LIMITS, Role
from fencepost.worker.protocol.leftover_work import HELPERS

# SQL: the kind of a row of `schedules`, and of `runs`. SQLite uses a partial index only if a query repeats its text.
IS_SCHEDULE: Final = "listens = 0"
IS_JOB: Final = "listens < 0"
NOT_JOB: Final = "listens >= 0"
IS_RULE: Final = "listens > 0"
NOT_RULE: Final = "listens IN (0, -1)"  # a list, so that an index's later columns stay usable
IS_NAMESPACE_RULE: Final = "listens = 1"
IS_GLOBAL_RULE: Final = "listens = 3"
WATCHES_CLUSTER: Final = "listens >= 2"
IS_REQUIRED: Final = "json_extract(spec, '$.required') IS 1"
"""SQL: the schedule or job declares `required = true`."""
IS_REQUIRED_OR_DEFAULT: Final = (
    "IFNULL(json_extract(spec, '$.required'), json_extract(spec, '$.required_by_default')) IS 1"
)
"""SQL: `ScheduleSpec.is_required`. It has no index, which every one-off job would have to update."""
ONCE_ID: Final = "json_extract(spec, '$.once.id')"
HAS_ONCE: Final = f"{IS_SCHEDULE} AND {ONCE_ID} IS NOT NULL"
REVOCABLE: Final = "role != 'launched'"
"""SQL: the period record can still be replaced or removed."""
AWAITS_SKIP: Final = "check_ms IS NOT NULL AND (result = 'succeeded' OR result = 'resolved_done')"
"""SQL: the period record's manual run has done the work of an occurrence that may have no skip yet."""

IS_DELIVERY: Final = "endpoint IS NOT NULL"
NOT_DELIVERY: Final = "endpoint IS NULL"

HOLDING: Final = "ended_ms IS NULL AND released = 0"
"""SQL: the attempt holds capacity of its pool, unless it is `exempt` (`checkpoint.states.attempt.holds_capacity` says the same; a test compares them)."""
OPEN: Final = "ended_ms IS NULL AND state != 'Unknown'"
"""SQL: the attempt has a deadline that the owner watches."""
IN_SLOT_QUEUE: Final = "ended_ms IS NULL AND beside = 0 AND apart = 0"
"""SQL: the run has its schedule's slot or waits for it, or a restore left it uncertain without."""
CONCURRENT: Final = "ended_ms IS NULL AND beside = 1 AND apart = 0"
"""SQL: the run is unfinished, runs concurrently without the slot, and counts toward overlap limits."""
ATTESTABLE: Final = "(state = 'Unknown' OR (state = 'Cancelling' AND unresolved = 1))"
"""SQL: the attempt can be attested (`checkpoint.states.attempt.MOVES` and its guards say the same; a test compares them)."""

NEXT_ATTEMPT: Final = (
    "(SELECT MAX(1 + IFNULL((SELECT MAX(n) FROM attempts WHERE attempts.run_id = runs.run_id), 0),"  # noqa: S608 -- constants alone
    " runs.reopened_after + 1, IIF(head.restored_ms IS NOT NULL"
    " AND (runs.scheduled_for_ms <= head.restored_ms OR runs.triggered_ms <= head.restored_ms),"
    f" (head.generation - 1) * {PER_GENERATION} + 1, 1)) FROM head WHERE id = 1)"
)
"""SQL: the number that the next attempt of a run gets (`checkpoint.states.attempt_numbers` says the same; a test compares them)."""

SENDING: Final = f"{IS_DELIVERY} AND state IN ('Active', 'Cancelling')"
"""SQL: a delivery attempt is in flight and holds one of its endpoint's slots."""
TO_SEND: Final = f"{IS_DELIVERY} AND state = 'Pending' AND {NO_GROUP}"
"""SQL: the run is a delivery without a group that waits for its next attempt."""


class Lane(IntEnum):
    """The source of a run. Each lane is scanned separately, so that a backlog in one cannot hide the others."""

    SCHEDULE = 0
    JOB = 1
    NOTIFICATION = 2


LANE: Final = f"IIF(occurrence GLOB '{NOTIFICATION_PREFIX}*', 2, schedule GLOB '{JOB_PREFIX}*')"
"""SQL: the run's `Lane`."""
IN_LANE: Final = "state = 'Pending' AND beside = 1"
"""SQL: the run waits, and needs no overlap slot."""
IN_TASK_QUEUE: Final = f"{IN_LANE} AND {NOT_DELIVERY} AND {NO_GROUP}"
TASK_QUEUE: Final = f"(pool || char(10) || IFNULL(needs, '') || char(10) || namespace || char(10) || {LANE})"
"""SQL: the run's pool, `needs`, namespace and lane as one string."""
NEXT_IN_LINE: Final = (
    "COALESCE(schedules.slot_run_id, (SELECT line.run_id FROM runs AS line"  # noqa: S608 -- constants alone
    f" WHERE line.schedule_id = schedules.schedule_id AND {IN_SLOT_QUEUE} AND line.state = 'Pending'"
    " ORDER BY line.run_id LIMIT 1))"
)
"""SQL: the ID of the run that has a schedule's overlap slot, or gets it next."""

FAILED_JOB: Final = f"state = 'Failed' AND schedule GLOB '{JOB_PREFIX}*' AND resolution IS NULL"
_NO_RESULT: Final = "ended_ms IS NOT NULL AND (state = 'Quiesced' OR state = 'Skipped' OR state = 'Unknown')"
ABANDONED_JOB: Final = f"{_NO_RESULT} AND cancelled = 0 AND schedule GLOB '{JOB_PREFIX}*' AND resolution IS NULL"
HAS_EXPIRED: Final = f"(reason IS 'missed_window' OR {IS_DELIVERY})"
JOB_TASK: Final = "(namespace || '/' || IFNULL('endpoint:' || endpoint, needs))"
"""SQL: NAMESPACE/TASK of a one-off job's run, or NAMESPACE/endpoint:NAME."""
JOB_RUN: Final = f"schedule GLOB '{JOB_PREFIX}*'"
KEEPS_SCHEDULE_BUSY: Final = f"ended_ms IS NULL AND NOT {JOB_RUN}"
"""SQL: the run is unfinished, and belongs to a schedule or a notification rule."""
_SCHEDULE_NAME: Final = "(SELECT name FROM schedules WHERE schedule_id = runs.schedule_id)"
RUN_SCHEDULE: Final = f"IIF({JOB_RUN}, schedule, IFNULL({_SCHEDULE_NAME}, schedule))"
"""SQL: the current name of a run's schedule. A rename does not change the column `schedule`, and no job is renamed."""
RUN_TASK: Final = "IFNULL('endpoint:' || endpoint, needs)"
SPEC_TASK: Final = "IFNULL('endpoint:' || json_extract(spec, '$.target.endpoint'), json_extract(spec, '$.target.task'))"
RESCHEDULED: Final = "triggered_ms != scheduled_for_ms"
"""SQL: the run is a one-off job that was due at `triggered_ms`, and not at the time in its ID."""
FAILED_ATTEMPT: Final = "state = 'Failed'"
LOST_ATTEMPT: Final = "(state = 'Quiesced' OR state = 'Unknown')"
LEFT_HELPERS: Final = f"attempts.state = 'Succeeded' AND instr(evidence, '{HELPERS}')"
UNSUCCESSFUL: Final = "ended_ms IS NOT NULL AND state != 'Succeeded'"
RETRYING: Final = "last_error_ms IS NOT NULL AND (state = 'Pending' OR state = 'Active')"
"""SQL: the run awaits or makes a retry after an error."""
RETRY_GROUP: Final = (
    f"IIF({JOB_RUN}, 'task/' || namespace || '/' || needs, 'schedule/' || namespace || '/' || schedule_id)"
)
"""SQL: the runs that `status` reports together: a task's one-off jobs, or a schedule's runs."""

RESOLVED: Final = "resolution IS NOT NULL"
"""SQL: a person has resolved the skip range, or the run if it has an `ended_ms`."""
CONTRADICTED: Final = f"{RESOLVED} AND json_extract(resolution, '$.contradiction') IS NOT NULL"
RUN_CHANGED: Final = "MAX(revision, IFNULL(resolved_revision, 0))"
"""SQL: the revision that last changed the run or its resolution."""

SPEC_NOT_IDEMPOTENT: Final = "json_extract(spec, '$.idempotent') IS 0"

NOT_HELD: Final = "runs.schedule_id NOT IN (SELECT schedule_id FROM schedules WHERE held_ms IS NOT NULL)"
"""SQL: no `disable --hold` keeps the run from starting."""

TARGET_ENDPOINT: Final = "json_extract(spec, '$.target.endpoint')"
"""SQL: the endpoint of a schedule of webhooks; NULL for one of commands."""
WILL_SEND: Final = f"({NOT_JOB} OR job_due_ms IS NOT NULL) AND {TARGET_ENDPOINT} IS NOT NULL"
"""SQL: the row is a schedule or a rule of webhooks, or a webhook job that has no run yet."""


FACT_NAME: Final = "(json_extract(fact, '$.namespace') || '/' || json_extract(fact, '$.name'))"
RESTORES: Final = "op = 'restore' AND run_id IS NULL"
"""SQL: the event records a restore from backup."""

EXPIRING: Final = (
    "run_id IS NULL AND to_state IS NOT 'Skipped' AND to_state IS NOT 'revoked'"
    " AND op NOT IN ('delete', 'freeze', 'unfreeze', 'restore', 'replace_voter')"
)
"""SQL: the event is pruned by its age. The others go with their run or skip range, or later decisions read them."""

LAST_DIGEST: Final = "IFNULL(deleted_digest, digest)"
"""SQL: the digest of a schedule's target, also after it was deleted."""
SHARES_PAYLOAD: Final = "has_own_payload IS NULL"
"""SQL: the target of the schedule or job is in `payloads`."""
PLANNED: Final = f"enabled = 1 AND {IS_SCHEDULE}"
"""SQL: the schedule plans work."""
# These three are spelled unusually, so that their indexes cannot change the plan, and so the order, of another query.
DISABLED: Final = f"enabled < 1 AND {IS_SCHEDULE} AND deleted_ms IS NULL"
"""SQL: the schedule is paused, with or without an end."""
IS_DEFINED_SCHEDULE: Final = f"{IS_SCHEDULE} AND definition_revision + 1 > 0"
"""SQL: the same as `IS_SCHEDULE`."""
HAS_SEVERAL_FORMER_NAMES: Final = "instr(former_names, ' ') > 0"
"""SQL: `former_names` has more than one entry."""
DISPLACES: Final = f"{IS_SCHEDULE} AND json_extract(spec, '$.overlap') = 'cancel_previous'"
HAS_PRUNED_HISTORY: Final = "pruned_before_ms + 1 > 0"
REQUIRED_WITHIN_S: Final = "json_extract(spec, '$.required_within_s')"
WORK_SCOPE: Final = "(json_extract(spec, '$.pool') || '/' || json_extract(spec, '$.target.kind') || '/' || namespace)"
"""SQL: POOL/KIND/NAMESPACE as one string, because SQLite seeks on only one expression."""
JOB_NEED: Final = (
    "(namespace || ' ' || json_extract(spec, '$.pool') || ' ' || IFNULL(json_extract(spec, '$.target.task'), ''))"
)
"""SQL: a job's namespace, pool and task, which is empty for a webhook."""
RUNS_AFTER: Final = "json_extract(spec, '$.trigger.schedule')"
"""SQL: the name of the schedule that this one runs after; NULL for any other trigger."""
PLACEMENT: Final = (
    "(json_extract(spec, '$.pool') || ' ' || json_extract(spec, '$.timezone') || ' '"
    f" || IIF({RUNS_AFTER} IS NULL, json_extract(spec, '$.trigger'), 'after'))"
)
"""SQL: where and when a schedule runs, as its pool, time zone and trigger. An upstream's name is left out."""
_LIMIT_PATHS: Final = (
    *sorted({name for roles in FIELD_ROLES.values() for name, role in roles.items() if role is Role.LIMIT}),
    *(f"spec.{name}" for name in POD_SPEC_LIMITS),
    # A path has no wildcard, so the resources of any further containers count as work here.
    *(f"spec.{name}[{index}].resources" for name in CONTAINER_LISTS for index in range(8)),
)
"""A new limit changes the indexes on `WORK_KEY`, which then need new names."""


def work_key(spec: str) -> str:
    """Return the SQL for the target and parameters of an encoded definition, without the target's limits."""
    paths = ", ".join(f"'$.{path}'" for path in _LIMIT_PATHS)
    return f"(json_remove(json_extract({spec}, '$.target'), {paths}) || IFNULL(json_extract({spec}, '$.params'), ''))"


WORK_KEY: Final = work_key("spec")
_NOT_DELETED: Final = "IFNULL(deleted_ms, -1) < 0"
"""SQL: `deleted_ms IS NULL`, spelled such that its indexes cannot change the plan, and so the order, of another query."""
LIVE_SCHEDULE: Final = f"{IS_SCHEDULE} AND {_NOT_DELETED}"
LIVE_DEFINITION: Final = f"{NOT_JOB} AND {_NOT_DELETED}"
HAS_OWNER: Final = f"{LIVE_SCHEDULE} AND applied_with IS NOT NULL"
PAYMENT_OF_SET: Final = f"{LIVE_SCHEDULE} AND set_name IS NOT NULL AND json_extract(spec, '$.idempotent') IS NOT 1"
"""SQL: the schedule belongs to a set, and is not declared idempotent."""

_INDEXES: Final = (
    "CREATE UNIQUE INDEX runs_triggered ON runs (schedule_id, trigger_id) WHERE trigger_id IS NOT NULL",
    f"CREATE INDEX runs_manual_by_change ON runs (schedule_id, bulk_key, {RUN_CHANGED}) WHERE trigger_id IS NOT NULL",
    "CREATE INDEX runs_of_schedule ON runs (schedule_id, state, run_id)",
    "CREATE INDEX runs_of_namespace ON runs (namespace, state, run_id)",
    "CREATE INDEX runs_by_state ON runs (state, run_id)",
    f"CREATE INDEX runs_unsuccessful ON runs (namespace, state, ended_ms) WHERE {UNSUCCESSFUL}",
    "CREATE INDEX runs_open ON runs (schedule_id, beside, apart, run_id) WHERE ended_ms IS NULL",
    # The last two columns make it a covering index.
    (
        "CREATE INDEX open_runs_of_schedules ON runs (schedule_id, run_id, triggered_ms, created_ms, ended_ms, schedule)"
        f" WHERE {KEEPS_SCHEDULE_BUSY}"
    ),
    f"CREATE INDEX runs_of_endpoint ON runs (namespace, endpoint, state, run_id) WHERE {IS_DELIVERY}",
    f"CREATE INDEX runs_by_lane ON runs ({LANE}, pool, namespace, endpoint, not_before_ms, run_id) WHERE {IN_LANE}",
    f"CREATE INDEX runs_by_task_queue ON runs ({TASK_QUEUE}, not_before_ms, run_id) WHERE {IN_TASK_QUEUE}",
    "CREATE INDEX runs_in_line ON runs (pool, namespace, schedule_id) WHERE state = 'Pending' AND beside = 0",
    f"CREATE INDEX deliveries_by_due_time ON runs (pool, namespace, endpoint, not_before_ms) WHERE {TO_SEND}",
    f"CREATE INDEX deliveries_by_revision ON runs (pool, namespace, endpoint, revision) WHERE {TO_SEND}",
    "CREATE INDEX runs_closing ON runs (closing_ms) WHERE state = 'Pending' AND closing_ms IS NOT NULL",
    # The last six columns make it a covering index, which counts twenty times faster.
    f"CREATE INDEX runs_failed_jobs ON runs ({JOB_TASK}, ended_ms, namespace, endpoint, needs, state, schedule, resolution) WHERE {FAILED_JOB}",
    f"CREATE INDEX runs_of_task ON runs (namespace, {RUN_TASK}, run_id) WHERE {RUN_TASK} IS NOT NULL",
    f"CREATE INDEX runs_rescheduled ON runs (namespace, triggered_ms) WHERE {RESCHEDULED}",
    # Unfinished runs are in order of time. The last four columns make it a covering index.
    f"CREATE INDEX job_runs_by_task ON runs ({JOB_TASK}, state, ended_ms, run_id, namespace, endpoint, needs, schedule) WHERE {JOB_RUN}",
    f"CREATE INDEX runs_resolved_jobs ON runs ({JOB_TASK}, state, ended_ms) WHERE {RESOLVED} AND {JOB_RUN}",
    f"CREATE INDEX runs_abandoned_jobs ON runs ({HAS_EXPIRED}, {JOB_TASK}, ended_ms) WHERE {ABANDONED_JOB}",
    f"CREATE INDEX runs_by_first_error ON runs ({RETRY_GROUP}, first_error_ms) WHERE {RETRYING}",
    f"CREATE INDEX runs_by_last_error ON runs ({RETRY_GROUP}, last_error_ms) WHERE {RETRYING}",
    f"CREATE INDEX runs_contradicted ON runs (run_id) WHERE {CONTRADICTED}",
    # No index that starts with a digest may hold new jobs, because each would change another page.
    f"CREATE INDEX runs_by_target ON runs (digest) WHERE NOT {JOB_RUN}",
    f"CREATE INDEX runs_of_job_target ON runs (scheduled_for_ms, digest) WHERE {JOB_RUN}",
    f"CREATE INDEX schedules_by_payload ON schedules (digest) WHERE {SHARES_PAYLOAD}",
    (
        f"CREATE INDEX schedules_by_work ON schedules ({LAST_DIGEST}, namespace, ({SPEC_NOT_IDEMPOTENT}), {PLACEMENT})"
        f" WHERE {IS_SCHEDULE}"
    ),
    (
        f"CREATE INDEX schedules_doing_work ON schedules (namespace, {WORK_KEY}, ({SPEC_NOT_IDEMPOTENT}), {PLACEMENT})"
        f" WHERE {LIVE_SCHEDULE}"
    ),
    f"CREATE INDEX set_doing_work ON schedules (set_name, {WORK_KEY}, namespace) WHERE {PAYMENT_OF_SET}",
    f"CREATE INDEX schedules_by_bare_name ON schedules (name, set_name, namespace) WHERE {LIVE_SCHEDULE}",
    # Its last column makes it a covering index.
    (
        "CREATE INDEX schedules_by_source ON schedules (namespace, set_name, source, listens, name, deleted_ms)"
        f" WHERE {LIVE_SCHEDULE}"
    ),
    f"CREATE INDEX schedules_by_apply ON schedules (applied_with, namespace, name) WHERE {HAS_OWNER}",
    "CREATE INDEX schedules_overdue ON schedules (overdue_ms) WHERE overdue_ms IS NOT NULL",
    "CREATE INDEX schedules_resuming ON schedules (resume_ms) WHERE resume_ms IS NOT NULL",
    "CREATE INDEX schedules_renamed ON schedules (namespace, former_names) WHERE former_names IS NOT NULL",
    f"CREATE INDEX schedules_renamed_again ON schedules (namespace, former_names) WHERE {HAS_SEVERAL_FORMER_NAMES}",
    f"CREATE INDEX schedules_disabled ON schedules (namespace, name) WHERE {DISABLED}",
    f"CREATE INDEX schedules_by_definition ON schedules (definition_revision) WHERE {IS_DEFINED_SCHEDULE}",
    f"CREATE INDEX schedules_by_limit ON schedules ({REQUIRED_WITHIN_S}) WHERE {IS_SCHEDULE} AND {REQUIRED_WITHIN_S} > 0",
    f"CREATE INDEX schedules_displacing ON schedules (schedule_id) WHERE {DISPLACES}",
    "CREATE INDEX schedules_held ON schedules (held_ms) WHERE held_ms IS NOT NULL",
    f"CREATE INDEX schedules_pruned ON schedules ({LAST_DIGEST}, pruned_before_ms) WHERE pruned_before_ms IS NOT NULL",
    f"CREATE INDEX schedules_pruned_by_time ON schedules (namespace, pruned_before_ms) WHERE {HAS_PRUNED_HISTORY}",
    f"CREATE INDEX schedules_listening ON schedules (namespace, name) WHERE {IS_RULE}",
    "CREATE INDEX schedules_troubled ON schedules (namespace, name) WHERE troubled_by IS NOT NULL",
    # It omits jobs. A query needs to repeat only one of the alternatives.
    (
        "CREATE INDEX schedules_by_name ON schedules (listens, deleted_ms, namespace, name, enabled, troubled_by)"
        f" WHERE {IS_SCHEDULE} OR {IS_NAMESPACE_RULE} OR {IS_GLOBAL_RULE}"
    ),
    f"CREATE INDEX schedules_planned ON schedules ({WORK_SCOPE}) WHERE {PLANNED}",
    f"CREATE INDEX schedules_by_endpoint ON schedules (namespace, {TARGET_ENDPOINT}, listens) WHERE {WILL_SEND}",
    f"CREATE INDEX schedules_after ON schedules (namespace, {RUNS_AFTER}) WHERE {RUNS_AFTER} IS NOT NULL",
    f"CREATE INDEX schedules_defined ON schedules (schedule_id, enabled) WHERE {NOT_JOB}",
    f"CREATE INDEX schedules_required ON schedules (listens, namespace, name) WHERE {IS_REQUIRED}",
    f"CREATE INDEX schedules_by_once ON schedules (namespace, {ONCE_ID}, deleted_ms) WHERE {HAS_ONCE}",
    "CREATE INDEX jobs_due ON schedules (job_due_ms) WHERE job_due_ms IS NOT NULL",
    "CREATE INDEX jobs_due_in_namespace ON schedules (namespace, job_due_ms) WHERE job_due_ms IS NOT NULL",
    f"CREATE INDEX jobs_due_by_need ON schedules ({JOB_NEED}, job_due_ms) WHERE job_due_ms IS NOT NULL",
    f"CREATE INDEX jobs_planned ON schedules ({WORK_SCOPE}) WHERE {IS_JOB}",
    f"CREATE INDEX jobs_by_time ON schedules (namespace, watermark_ms, schedule_id) WHERE {IS_JOB}",
    f"CREATE INDEX jobs_of_task ON schedules (namespace, {SPEC_TASK}, watermark_ms, schedule_id) WHERE {IS_JOB}",
    "CREATE INDEX jobs_cancelled ON schedules (namespace) WHERE job_cancelled_ms IS NOT NULL",
    "CREATE INDEX jobs_expiring ON schedules (job_check_ms) WHERE job_check_ms IS NOT NULL",
    "CREATE INDEX skips_by_time ON skips (last_ms, schedule_id)",
    "CREATE INDEX skips_of_schedule ON skips (schedule_id, last_ms)",
    "CREATE INDEX skips_of_namespace ON skips (namespace, last_ms, schedule_id)",
    f"CREATE INDEX skips_resolved ON skips (last_ms) WHERE {RESOLVED}",
    f"CREATE INDEX skips_contradicted ON skips (first_ms) WHERE {CONTRADICTED}",
    "CREATE INDEX skips_once_resolved ON skips (schedule_id, last_ms) WHERE resolved_revision IS NOT NULL",
    "CREATE INDEX skips_by_retention ON skips (schedule_id, retained_from_ms) WHERE retained_from_ms IS NOT NULL",
    (
        "CREATE INDEX runs_by_retention ON runs (schedule_id, trigger_id IS NOT NULL, retained_from_ms)"
        " WHERE retained_from_ms IS NOT NULL"
    ),
    "CREATE INDEX outstanding_by_time ON outstanding (namespace, at_ms, is_run, id)",
    "CREATE INDEX outstanding_of_work ON outstanding (namespace, work, at_ms, is_run, id)",
    "CREATE INDEX outstanding_by_revision ON outstanding (namespace, work, stage, revision)",
    "CREATE INDEX outstanding_declared ON outstanding (namespace, work, stage, revision) WHERE is_by_default IS NULL",
    f"CREATE INDEX period_records_of_schedule ON period_records (schedule_id, until_ms) WHERE {REVOCABLE}",
    f"CREATE INDEX period_records_to_check ON period_records (check_ms) WHERE {AWAITS_SKIP}",
    "CREATE INDEX removed_jobs_by_time ON removed_jobs (keys_before_ms)",
    "CREATE INDEX used_ids_by_age ON used_ids (namespace, removed_ms)",
    "CREATE INDEX job_deadlines_of_task ON job_deadlines (namespace, task, is_repeat, late_ms)",
    # The last two columns make it a covering index.
    f"CREATE INDEX attempts_in_pool ON attempts (authority, exempt, ended_ms, released) WHERE {HOLDING}",
    "CREATE INDEX attempts_claimed ON attempts (authority) WHERE state = 'Claimed'",
    f"CREATE INDEX attempts_failed ON attempts (ended_ms) WHERE {FAILED_ATTEMPT}",
    f"CREATE INDEX attempts_lost ON attempts (IFNULL(ended_ms, claimed_ms)) WHERE {LOST_ATTEMPT}",
    f"CREATE INDEX attempts_with_helpers ON attempts (ended_ms) WHERE {LEFT_HELPERS}",
    "CREATE INDEX attempts_open ON attempts (worker, incarnation) WHERE ended_ms IS NULL",
    f"CREATE INDEX attempts_attestable ON attempts (worker, incarnation, run_id, n) WHERE {ATTESTABLE}",
    "CREATE INDEX queued_events_in_order ON queued_events (schedule_id, priority, turn, count)",
    "CREATE INDEX queued_events_by_turn ON queued_events (schedule_id, turn)",
    "CREATE INDEX operations_by_age ON operations (kept_from_ms)",
    "CREATE INDEX events_of_backups ON events (revision, ordinal) WHERE op = 'backup'",
    "CREATE INDEX events_of_deletions ON events (why, at_ms) WHERE op = 'delete'",
    f"CREATE INDEX events_of_pauses ON events ({FACT_NAME}, revision) WHERE op = 'disable'",
    f"CREATE INDEX events_of_applies ON events ({FACT_NAME}, at_ms) WHERE op = 'apply'",
    "CREATE INDEX events_of_freezes ON events (revision, ordinal) WHERE op = 'freeze'",
    "CREATE INDEX events_of_undrains ON events (at_ms) WHERE op = 'undrain'",
    *change_events.INDEXES,
    f"CREATE INDEX events_of_restores ON events (at_ms) WHERE {RESTORES}",
    f"CREATE INDEX events_expiring ON events (at_ms) WHERE {EXPIRING}",
    "CREATE INDEX events_of_refusals ON events (revision, ordinal) WHERE op = 'refused'",
    "CREATE INDEX events_of_run ON events (run_id, revision, ordinal) WHERE run_id IS NOT NULL",
    # Half of the run ID is selective enough: it holds the millisecond and 12 hashed bits.
    "CREATE INDEX routine_events_of_run ON routine_events (run_high)",
)

STATEMENTS: Final = (
    *TABLE_STATEMENTS,
    *GROUP_STATEMENTS,
    *_INDEXES,
    *TRIGGERS,
)


PENDING_BY_POOL: Final = (
    "runs INDEXED BY runs_in_line WHERE state = 'Pending' AND beside = 0",
    f"runs INDEXED BY runs_by_lane WHERE {IN_LANE} AND {LANE} IN ({', '.join(map(str, Lane))})",
)
"""SQL after `FROM`: the two disjoint sets of Pending runs. Both can seek to a pool, and within it to a namespace."""


def pending_in(lane: Lane) -> str:
    """Return the SQL after `FROM runs` that selects the runs of a lane that wait and need no overlap slot."""
    return f"INDEXED BY runs_by_lane WHERE {IN_LANE} AND {LANE} = {lane}"


LISTENS_OF_JOB: Final = -1


def listens_of(spec: ScheduleSpec) -> int:
    """Return the `listens` column, which tells schedules, one-off jobs and the three kinds of rule apart."""
    if not isinstance(spec.trigger, OnEvents):
        return LISTENS_OF_JOB if spec.is_job else 0
    return 3 if spec.is_global_rule else 2 if spec.trigger.is_cluster_rule else 1


TABLES: Final = tuple(sorted(each.split()[2] for each in STATEMENTS if each.lstrip().startswith("CREATE TABLE")))
"""Names that the cluster listener may read rows of."""
