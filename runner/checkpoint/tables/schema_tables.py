"""The checkpoint's tables: time-ordered keys, no rowid, nothing stored twice that a query can derive in bounded time.

A new table needs a bound in runner/checkpoint/tables/BOUNDS.md.
Booleans are 0 and 1, times are Unix milliseconds, and `revision` is the one that last changed the row.
"""

from typing import Final

from fencepost.runner.checkpoint.tables.schema_triggers import STORED, TALLIES

_HEAD: Final = """
CREATE TABLE head (
    id INTEGER PRIMARY KEY CHECK (id = 1),
    cluster_id TEXT NOT NULL, generation INTEGER NOT NULL,
    epoch INTEGER NOT NULL, owner TEXT, revision INTEGER NOT NULL,
    now_ms INTEGER NOT NULL, token_counter INTEGER NOT NULL, frozen INTEGER NOT NULL, restored_ms INTEGER,
    forgotten_ms INTEGER NOT NULL, rate_clock_ms INTEGER
) STRICT, WITHOUT ROWID"""

# `throttle` is a `Throttle` as JSON.
_POOLS: Final = """
CREATE TABLE pools (
    name TEXT PRIMARY KEY, capacity INTEGER NOT NULL, revision INTEGER NOT NULL, throttle TEXT
) STRICT, WITHOUT ROWID"""

# `digest` is of the target in `spec`. A deleted schedule keeps its row: the tombstone.
# `deleted_digest`: the digest of the target that a tombstone had.
# `defined_ms`: when its definition took effect.
# `beside_limit`: the slot holder starts only while there are fewer concurrent runs than this.
# `tail_skip_ms`: start of the skip range that contains the latest occurrence, if that was skipped.
# `open_pause_ms`: while it is disabled, when a person paused it without an end; null before cluster version 13.
# `has_own_payload`: it is a job whose target is in `job_payloads`.
# `job_quota_bytes`: the quota that applied to a job's submission, and so applies to its result.
# `turn_ms`: when its queue last moved, if it is required or leads to required work; see `states.lateness`.
# `pruned_revision` and `forgotten_revision`: see `revisions.Deleted`.
# `listens`: see `schema.listens_of`. `job_due_ms` is set until a one-off job gets its run or is cancelled; from then on,
# `job_check_ms` is the earliest time at which its retention can end. `job_delayed_ms`: the time from which its delay counts.
_SCHEDULES: Final = """
CREATE TABLE schedules (
    schedule_id TEXT PRIMARY KEY, namespace TEXT NOT NULL, name TEXT NOT NULL,
    spec BLOB NOT NULL, digest TEXT NOT NULL,
    enabled INTEGER NOT NULL, definition_revision INTEGER NOT NULL,
    watermark_ms INTEGER NOT NULL, anchor_ms INTEGER NOT NULL,
    slot_run_id TEXT, tail_skip_ms INTEGER, pruned_before_ms INTEGER, deleted_ms INTEGER,
    planned_runs INTEGER NOT NULL DEFAULT 0, kept_runs INTEGER NOT NULL DEFAULT 0,
    defined_ms INTEGER, beside_limit INTEGER NOT NULL DEFAULT 1,
    listens INTEGER NOT NULL DEFAULT 0, troubled_by TEXT, well_ms INTEGER, overdue_ms INTEGER,
    revision INTEGER NOT NULL,
    zone_offsets TEXT,
    created_ms INTEGER, retimed_ms INTEGER, served_until_ms INTEGER, paused_ms INTEGER, resume_ms INTEGER,
    forced_backfills INTEGER, deleted_digest TEXT,
    job_due_ms INTEGER, job_check_ms INTEGER, job_cancelled_ms INTEGER, job_bytes INTEGER,
    job_troubled_by TEXT,
    held_ms INTEGER,
    early_spans TEXT, job_delayed_ms INTEGER,
    source TEXT, set_name TEXT, former_names TEXT, pruned_enabled INTEGER, pruned_resume_ms INTEGER,
    former_targets TEXT, left_out_ms INTEGER,
    predecessor_until_ms INTEGER,
    has_kept_work INTEGER,
    has_own_payload INTEGER,
    turn_ms INTEGER,
    pruned_revision INTEGER, forgotten_revision INTEGER,
    former_zones TEXT,
    served TEXT,
    once_history TEXT, pruned_manual_ms INTEGER, omitted TEXT,
    moves TEXT,
    applied_with TEXT,
    open_pause_ms INTEGER,
    former_times TEXT,
    job_quota_bytes INTEGER,
    UNIQUE (namespace, name)
) STRICT, WITHOUT ROWID"""

# Each rule's latest notification. `run_id` is set while it collects events, of which `count` wait.
# They are in `queued_events`. Before cluster version 6, the first 20 are in `news` instead.
_NOTICES: Final = """
CREATE TABLE notices (
    schedule_id TEXT PRIMARY KEY, run_id TEXT, count INTEGER NOT NULL, news BLOB NOT NULL, quiet_until_ms INTEGER NOT NULL
) STRICT, WITHOUT ROWID"""
_QUEUED_EVENTS: Final = """
CREATE TABLE queued_events (
    schedule_id TEXT NOT NULL, topic TEXT NOT NULL, priority INTEGER NOT NULL, turn INTEGER NOT NULL,
    count INTEGER NOT NULL, entries BLOB NOT NULL, PRIMARY KEY (schedule_id, topic)
) STRICT, WITHOUT ROWID"""

# Open alerts, stored so that a new owner does not notify them again. See `alerts/open_alerts.py`.
_TROUBLES: Final = """
CREATE TABLE troubles (
    kind TEXT NOT NULL, of TEXT NOT NULL, since_ms INTEGER NOT NULL, names TEXT, needs_resend INTEGER,
    PRIMARY KEY (kind, of)
) STRICT, WITHOUT ROWID"""
_ALERT_MEMBERS: Final = """
CREATE TABLE alert_members (
    kind TEXT NOT NULL, of TEXT NOT NULL, problem TEXT NOT NULL, seen_ms INTEGER NOT NULL, size INTEGER NOT NULL,
    example TEXT NOT NULL, ending TEXT, PRIMARY KEY (kind, of, problem)
) STRICT, WITHOUT ROWID"""

# A rollback that a worker proved. `keeps_freeze`: an operator also froze the cluster, so a restore leaves it frozen.
_ROLLBACKS: Final = """
CREATE TABLE rollbacks (
    generation INTEGER PRIMARY KEY, detected_ms INTEGER NOT NULL, worker TEXT NOT NULL, evidence TEXT NOT NULL,
    keeps_freeze INTEGER NOT NULL
) STRICT, WITHOUT ROWID"""

# The times of two consecutive commands, if they are far apart.
_TIME_JUMPS: Final = """
CREATE TABLE time_jumps (from_ms INTEGER PRIMARY KEY, to_ms INTEGER NOT NULL) STRICT, WITHOUT ROWID"""

# `kind` is the run's event: `failed` or `unknown`. See `open_failures.py`.
_OPEN_FAILURES: Final = """
CREATE TABLE open_failures (
    schedule_id TEXT NOT NULL, run_id TEXT NOT NULL, kind TEXT NOT NULL, PRIMARY KEY (schedule_id, run_id)
) STRICT, WITHOUT ROWID"""

_LOST_SUCCESSES: Final = "CREATE TABLE lost_successes (run_id TEXT PRIMARY KEY) STRICT, WITHOUT ROWID"

# `report` is a `TaskSetting` as JSON.
_TASK_SETTINGS: Final = """
CREATE TABLE task_settings (report TEXT PRIMARY KEY, revision INTEGER NOT NULL) STRICT, WITHOUT ROWID"""

# See `removed_jobs.py`.
_REMOVED_JOBS: Final = """
CREATE TABLE removed_jobs (
    namespace TEXT NOT NULL, name TEXT NOT NULL, keys_before_ms INTEGER NOT NULL, PRIMARY KEY (namespace, name)
) STRICT, WITHOUT ROWID"""

# See `used_ids.py`.
_USED_IDS: Final = """
CREATE TABLE used_ids (
    namespace TEXT NOT NULL, name TEXT NOT NULL, finished_ms INTEGER NOT NULL, removed_ms INTEGER NOT NULL,
    PRIMARY KEY (namespace, name)
) STRICT, WITHOUT ROWID"""

# See `payloads.py`.
_PAYLOADS: Final = """
CREATE TABLE payloads (
    digest TEXT PRIMARY KEY, target BLOB NOT NULL
) STRICT, WITHOUT ROWID"""
_JOB_PAYLOADS: Final = """
CREATE TABLE job_payloads (
    schedule_id TEXT PRIMARY KEY, target BLOB NOT NULL
) STRICT, WITHOUT ROWID"""

# See `job_results.py`, and `protocol.returned.Returned` for the columns.
_JOB_RESULTS: Final = """
CREATE TABLE job_results (
    schedule_id TEXT PRIMARY KEY, attempt INTEGER NOT NULL, type TEXT, problem TEXT, detail TEXT, value BLOB NOT NULL
) STRICT, WITHOUT ROWID"""

# `spec` is sent to the worker with each claim. The columns with defaults are the circuit breaker.
_ENDPOINTS: Final = """
CREATE TABLE endpoints (
    namespace TEXT NOT NULL, name TEXT NOT NULL, spec BLOB NOT NULL, places INTEGER NOT NULL, revision INTEGER NOT NULL,
    failures INTEGER NOT NULL DEFAULT 0, failed_run TEXT, failed_runs INTEGER NOT NULL DEFAULT 0, http_status INTEGER,
    off INTEGER NOT NULL DEFAULT 0, rests_until_ms INTEGER, back_revision INTEGER NOT NULL DEFAULT 0,
    delivery_faults INTEGER,
    PRIMARY KEY (namespace, name)
) STRICT, WITHOUT ROWID"""

# `ended_ms`: when the run finished, or was released while Unknown.
# `closes_ms` is the start deadline; `closing_ms` repeats it while it applies, and is NULL otherwise.
_RUNS: Final = """
CREATE TABLE runs (
    run_id TEXT PRIMARY KEY, schedule_id TEXT NOT NULL, namespace TEXT NOT NULL, schedule TEXT NOT NULL,
    schedule_revision INTEGER NOT NULL, scheduled_for_ms INTEGER, trigger_id TEXT, triggered_ms INTEGER,
    occurrence TEXT NOT NULL, state TEXT NOT NULL, reason TEXT,
    pool TEXT NOT NULL, digest TEXT NOT NULL, needs TEXT, endpoint TEXT, attempts_allowed INTEGER,
    backoff_ms INTEGER NOT NULL, factor_milli INTEGER NOT NULL, max_backoff_ms INTEGER NOT NULL, on_exit_codes TEXT,
    on_unknown TEXT NOT NULL, not_before_ms INTEGER NOT NULL,
    closes_ms INTEGER NOT NULL, reopened_after INTEGER NOT NULL, closing_ms INTEGER,
    cancelled INTEGER NOT NULL, closed INTEGER NOT NULL,
    beside INTEGER NOT NULL, apart INTEGER NOT NULL DEFAULT 0, caught_up TEXT,
    created_ms INTEGER NOT NULL, ended_ms INTEGER, revision INTEGER NOT NULL,
    backlog TEXT, retry_jitter_ms INTEGER, created_revision INTEGER, overrides TEXT, timeout_ms INTEGER,
    lost_result TEXT, resolution TEXT,
    outstanding_revision INTEGER, retained_from_ms INTEGER, superseded INTEGER, idempotent INTEGER,
    resolved_revision INTEGER, bulk_key TEXT, first_error_ms INTEGER, last_error_ms INTEGER,
    utc_offset_s INTEGER,
    once TEXT,
    group_name TEXT,
    UNIQUE (schedule_id, scheduled_for_ms)
) STRICT, WITHOUT ROWID"""

# `line_revision` and `line_ordinal` are the key of the range's audit event.
_SKIPS: Final = """
CREATE TABLE skips (
    schedule_id TEXT NOT NULL, first_ms INTEGER NOT NULL, last_ms INTEGER NOT NULL,
    namespace TEXT NOT NULL, schedule TEXT NOT NULL,
    count INTEGER NOT NULL, reason TEXT NOT NULL, revision INTEGER NOT NULL,
    line_revision INTEGER NOT NULL, line_ordinal INTEGER NOT NULL, blocked_by TEXT, resolution TEXT,
    outstanding_revision INTEGER, retained_from_ms INTEGER, outlives_pruning INTEGER, resolved_revision INTEGER,
    counted INTEGER,
    PRIMARY KEY (schedule_id, first_ms)
) STRICT, WITHOUT ROWID"""

# One row for each outstanding run or skip range; see `outstanding_rows.py`. `id` is the run's, or else the schedule's.
_OUTSTANDING: Final = """
CREATE TABLE outstanding (
    at_ms INTEGER NOT NULL, is_run INTEGER NOT NULL, id TEXT NOT NULL,
    namespace TEXT NOT NULL, work TEXT NOT NULL, stage TEXT NOT NULL,
    count INTEGER NOT NULL, kept_runs INTEGER NOT NULL, revision INTEGER NOT NULL,
    is_by_default INTEGER,
    PRIMARY KEY (at_ms, is_run, id)
) STRICT, WITHOUT ROWID"""
_OUTSTANDING_TOTALS: Final = """
CREATE TABLE outstanding_totals (
    namespace TEXT NOT NULL, work TEXT NOT NULL, stage TEXT NOT NULL, count INTEGER NOT NULL, kept_runs INTEGER NOT NULL,
    PRIMARY KEY (namespace, work, stage)
) STRICT, WITHOUT ROWID"""

# See `period_records.py`, and `states.once.PeriodRecord` for the columns.
_PERIOD_RECORDS: Final = """
CREATE TABLE period_records (
    namespace TEXT NOT NULL, once_id TEXT NOT NULL, last_day TEXT NOT NULL, ref TEXT NOT NULL, first_day TEXT NOT NULL,
    role TEXT NOT NULL, result TEXT NOT NULL, schedule_id TEXT NOT NULL, at_ms INTEGER NOT NULL, until_ms INTEGER NOT NULL,
    is_scheduled INTEGER NOT NULL, work TEXT, is_forced INTEGER NOT NULL, replaces_ms INTEGER, check_ms INTEGER,
    PRIMARY KEY (namespace, once_id, last_day, ref)
) STRICT, WITHOUT ROWID"""

# See `job_deadlines.py`.
_JOB_DEADLINES: Final = """
CREATE TABLE job_deadlines (
    schedule_id TEXT PRIMARY KEY, namespace TEXT NOT NULL, task TEXT NOT NULL,
    is_repeat INTEGER NOT NULL, from_ms INTEGER NOT NULL, late_ms INTEGER NOT NULL
) STRICT, WITHOUT ROWID"""

# `ended_ms` is set in terminal states. Indexes use it, so they do not change while an attempt runs.
_ATTEMPTS: Final = """
CREATE TABLE attempts (
    run_id TEXT NOT NULL, n INTEGER NOT NULL, state TEXT NOT NULL, reason TEXT,
    unresolved INTEGER NOT NULL, released INTEGER NOT NULL, won INTEGER NOT NULL,
    worker TEXT NOT NULL, incarnation TEXT NOT NULL, ledger TEXT NOT NULL,
    owner TEXT NOT NULL, epoch INTEGER NOT NULL, generation INTEGER NOT NULL,
    authority TEXT NOT NULL, namespace TEXT NOT NULL, digest TEXT NOT NULL,
    reservation TEXT, token INTEGER, fenced INTEGER NOT NULL, execution_id TEXT, exit_code INTEGER,
    claimed_ms INTEGER NOT NULL, admitted_ms INTEGER, started_ms INTEGER, ended_ms INTEGER, cancelling_ms INTEGER,
    handed_by TEXT, handed_ms INTEGER, last_word TEXT, timeout_ms INTEGER, http_status INTEGER,
    kind TEXT NOT NULL, tail TEXT NOT NULL, evidence TEXT NOT NULL, revision INTEGER NOT NULL,
    exempt INTEGER, rejected_by TEXT, host TEXT, adopted_from TEXT, result TEXT, retry_excluded INTEGER,
    postponed INTEGER, worker_pod TEXT, failure_kind TEXT, idempotent INTEGER, retry_request TEXT, retry_list TEXT,
    killed_processes INTEGER, excused INTEGER,
    PRIMARY KEY (run_id, n),
    CHECK (token IS NULL OR fenced = 0)
) STRICT, WITHOUT ROWID"""

_RETIRED: Final = """
CREATE TABLE retired (
    worker TEXT NOT NULL, incarnation TEXT NOT NULL, at_ms INTEGER NOT NULL, revision INTEGER NOT NULL,
    PRIMARY KEY (worker, incarnation)
) STRICT, WITHOUT ROWID"""

_DRAINED: Final = """
CREATE TABLE drained (worker TEXT NOT NULL PRIMARY KEY, since_ms INTEGER NOT NULL) STRICT, WITHOUT ROWID"""

# No token is ever in here: digests of random 256-bit values, in hex.
_CREDENTIALS: Final = """
CREATE TABLE credentials (
    name TEXT PRIMARY KEY, role TEXT NOT NULL, namespaces TEXT, pools TEXT, added_ms INTEGER NOT NULL, added_by TEXT NOT NULL,
    digest TEXT, joined_ms INTEGER, older TEXT, older_until_ms INTEGER,
    invitation TEXT NOT NULL, invited TEXT NOT NULL, invited_by TEXT NOT NULL, invited_until_ms INTEGER NOT NULL,
    revision INTEGER NOT NULL, targets TEXT, rate_limit INTEGER
) STRICT, WITHOUT ROWID"""

# `kept_from_ms`: the later of the commit time and the key's timestamp; retention counts from it.
_OPERATIONS: Final = """
CREATE TABLE operations (
    key TEXT PRIMARY KEY, digest TEXT NOT NULL, result BLOB NOT NULL, kept_from_ms INTEGER NOT NULL
) STRICT, WITHOUT ROWID"""

_EVENTS: Final = """
CREATE TABLE events (
    revision INTEGER NOT NULL, ordinal INTEGER NOT NULL, at_ms INTEGER NOT NULL, actor TEXT NOT NULL,
    run_id TEXT, attempt INTEGER, op TEXT NOT NULL, from_state TEXT, to_state TEXT, run_state TEXT,
    why TEXT, evidence TEXT, fact TEXT,
    PRIMARY KEY (revision, ordinal)
) STRICT, WITHOUT ROWID"""

# See `routine_events.py`. `after_ms` counts from the time in the run ID, and `attempt` is 0 for none.
_ROUTINE_EVENTS: Final = """
CREATE TABLE routine_events (
    revision INTEGER NOT NULL, ordinal INTEGER NOT NULL, after_ms INTEGER NOT NULL, actor TEXT NOT NULL,
    run_high INTEGER NOT NULL, run_low INTEGER NOT NULL, attempt INTEGER NOT NULL, kind INTEGER NOT NULL,
    PRIMARY KEY (revision, ordinal)
) STRICT, WITHOUT ROWID"""

TABLE_STATEMENTS: Final = (
    _HEAD,
    _POOLS,
    _SCHEDULES,
    _ENDPOINTS,
    _NOTICES,
    _TROUBLES,
    _ALERT_MEMBERS,
    _ROLLBACKS,
    _PAYLOADS,
    _JOB_PAYLOADS,
    _JOB_RESULTS,
    _RUNS,
    _SKIPS,
    _ATTEMPTS,
    _RETIRED,
    _DRAINED,
    _CREDENTIALS,
    _OPERATIONS,
    _EVENTS,
    _ROUTINE_EVENTS,
    TALLIES,
    STORED,
    _TIME_JUMPS,
    _OPEN_FAILURES,
    _LOST_SUCCESSES,
    _QUEUED_EVENTS,
    _OUTSTANDING,
    _OUTSTANDING_TOTALS,
    _JOB_DEADLINES,
    _REMOVED_JOBS,
    _USED_IDS,
    _PERIOD_RECORDS,
    _TASK_SETTINGS,
)
