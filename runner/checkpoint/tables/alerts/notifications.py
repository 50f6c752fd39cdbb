"""Reads notifications whose text is not fixed yet: they collect events until their first claim."""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import hashlib
import sqlite3
from collections.abc import Collection, Sequence
from contextlib import closing
from itertools import islice
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.results import NotificationEvent
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.states.evidence import exception_class
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts import event_queue
from fencepost.runner.checkpoint.tables.alerts.event_queue import Entry, subject_key
from fencepost.runner.checkpoint.tables.schema import IS_GLOBAL_RULE, IS_RULE, IS_SCHEDULE
from fencepost.runner.ids import NOTIFICATION_PREFIX
from fencepost.runner.schedule_spec import OnEvents, ScheduleSpec
from fencepost.worker.protocol import WebhookTarget

TEST_SUFFIX: Final = ".test"
"""Ends the id of a test notification, from cluster version 2."""
_ALERT: Final = "alert."
_SUBJECT_CHARS: Final = 16
IN_ORDER: Final = (
    f"(occurrence NOT GLOB '{NOTIFICATION_PREFIX}{_ALERT}*' OR IFNULL((SELECT prior.ended_ms IS NOT NULL FROM runs AS prior"
    " WHERE prior.schedule_id = runs.schedule_id AND prior.trigger_id < runs.trigger_id"
    f" AND prior.trigger_id > substr(runs.trigger_id, 1, {len(_ALERT) + _SUBJECT_CHARS})"
    " ORDER BY prior.trigger_id DESC LIMIT 1), TRUE))"
)
"""SQL: no earlier alert about the same subject is unfinished. Otherwise a retried resolve could close a newer alert."""
_COVERING: Final = (
    f"SELECT IIF({IS_GLOBAL_RULE}, '*', namespace) FROM schedules, json_each(CAST(spec AS TEXT), '$.trigger.kinds')"
    f" WHERE {IS_RULE} AND enabled AND deleted_ms IS NULL AND value IN ('failed', 'unknown', 'condition')"
)
_IN_USE: Final = (
    "SELECT namespace FROM stored WHERE (jobs > 0 OR EXISTS (SELECT 1 FROM schedules"
    f" WHERE namespace = stored.namespace AND {IS_SCHEDULE} AND deleted_ms IS NULL))"
)
_PAGERDUTY_RULES: Final = (
    f"SELECT schedule_id FROM schedules INDEXED BY schedules_listening WHERE {IS_RULE} AND deleted_ms IS NULL"
    " AND json_extract(CAST(spec AS TEXT), '$.trigger.service') = 'pagerduty'"
)
_BATCH: Final = "SELECT run_id, count, news, quiet_until_ms FROM notices WHERE schedule_id = ?"
_AMONG: Final = "SELECT run_id FROM runs WHERE run_id IN (SELECT value FROM json_each(?)) AND instr(occurrence, ?) = 1"
decode_events: Final = msgspec.msgpack.Decoder(list[NotificationEvent]).decode


class Batch(Struct, frozen=True, gc=False):
    """A rule's row: the run that collects events, if any, and the earliest time of its next notification."""

    run_id: str | None
    count: int
    news: bytes
    quiet_until_ms: int


class Draft(Struct, frozen=True):
    """The data from which a notification is rendered.

    Attributes:
        rule: NAMESPACE/NAME.
        entries: those that it may list, in order; never empty.
        count: the number of events, including those not listed.
        cluster_id: set for a PagerDuty alert, whose deduplication key contains it.
        is_queued: the entries are from the rule's queue, which keeps those that do not fit.
    """

    rule: str
    trigger: OnEvents
    is_webhook: bool
    entries: Sequence[Entry]
    count: int
    cluster_id: str | None = None
    is_queued: bool = False


def alert_id(event: NotificationEvent, generation: int, revision: int, ordinal: int) -> str:
    """Return the id of an unbatched notification. Ids sort by subject, then in commit order."""
    return f"{_alert_prefix(event)}.{generation:06x}.{revision:012x}.{ordinal:06x}"


def _alert_prefix(event: NotificationEvent) -> str:
    return _ALERT + hashlib.sha256(subject_key(event).encode()).hexdigest()[:_SUBJECT_CHARS]


def pagerduty_rule_ids(db: sqlite3.Connection) -> set[str]:
    return {rule for (rule,) in db.execute(_PAGERDUTY_RULES)}


def has_alerted(db: sqlite3.Connection, rule_id: str, event: NotificationEvent) -> bool:
    """Return whether a rule has an unbatched notification about this event's subject."""
    prefix = _alert_prefix(event)
    query = "SELECT 1 FROM runs WHERE schedule_id = ? AND trigger_id BETWEEN ? AND ? LIMIT 1"
    return db.execute(query, (rule_id, prefix, f"{prefix}~")).fetchone() is not None


def count_pending(db: sqlite3.Connection, rule_id: str, limit: int) -> int:
    """Count up to `limit` notifications of a rule that wait for their first attempt or for a retry."""
    query = "SELECT COUNT(*) FROM (SELECT 1 FROM runs WHERE schedule_id = ? AND state = 'Pending' LIMIT ?)"
    count: int = db.execute(query, (rule_id, limit)).fetchone()[0]
    return count


def is_alert(run: Run) -> bool:
    """Whether the run is an unbatched notification."""
    return run.occurrence.startswith(NOTIFICATION_PREFIX + _ALERT)


def global_rules(db: sqlite3.Connection) -> list[ScheduleSpec]:
    """Return the notification rules that apply to every namespace, including disabled but not deleted ones."""
    rows = db.execute(f"SELECT spec FROM schedules WHERE {IS_GLOBAL_RULE} AND deleted_ms IS NULL")
    return [msgspec.json.decode(spec, type=ScheduleSpec) for (spec,) in rows]


def uncovered_namespaces(db: sqlite3.Connection, namespaces: Collection[str] | None, limit: int) -> list[str]:
    """Return the namespaces that have schedules or jobs but no enabled rule for `failed`, `unknown` or `condition`."""
    covered = {name for (name,) in db.execute(_COVERING)}
    if "*" in covered:
        return []
    if namespaces is not None:
        uncovered = sorted(set(namespaces) - covered)
        return [name for name in uncovered if db.execute(f"{_IN_USE} AND namespace = ?", (name,)).fetchone()][:limit]
    with closing(db.execute(f"{_IN_USE} ORDER BY namespace")) as rows:
        return list(islice((name for (name,) in rows if name not in covered), limit))


def batch_of(db: sqlite3.Connection, schedule_id: str) -> Batch | None:
    """Return the notification batch stored for the rule `schedule_id`, or None."""
    row = db.execute(_BATCH, (schedule_id,)).fetchone()
    return None if row is None else Batch(*row)


def draft_of(db: sqlite3.Connection, run: Run) -> Draft | None:
    """Return the events and format to render a notification from; None if it is rendered or its rule is gone."""
    rule, batch = queries.schedule(db, run.schedule_id), batch_of(db, run.schedule_id)
    if rule is None or not isinstance(rule.spec.trigger, OnEvents):
        return None
    target = queries.target(db, run.digest)
    # The run's own target decides, because the rule may have changed since.
    cluster_id = queries.head(db).cluster_id if isinstance(target, WebhookTarget) and target.secret_fields else None
    draft = Draft(f"{run.namespace}/{run.schedule}", rule.spec.trigger, run.is_delivery, (), 0, cluster_id)
    if batch is not None and batch.run_id == run.run_id:
        if not batch.news:
            entries = event_queue.first_entries(db, run.schedule_id)
            return replace(draft, entries=entries, count=batch.count, is_queued=True)
        events, count = decode_events(batch.news), batch.count
    elif any(each.worker for each in queries.attempts(db, run.run_id)):
        return None
    elif is_alert(run):
        assert isinstance(target, WebhookTarget)
        events, count = [*msgspec.json.decode(target.body, type=dict[str, NotificationEvent]).values()], 1
    elif run.occurrence.endswith(TEST_SUFFIX):
        events, count = [NotificationEvent("test", run.namespace, run.schedule, run.created_ms)], 1
    else:
        return None
    return replace(draft, entries=list(map(Entry, events)), count=count)


def drafts(db: sqlite3.Connection, run_ids: Sequence[str]) -> dict[str, Draft]:
    """Return, by run ID, the data to render those of these runs that are notifications without their text yet."""
    rows = (
        db.execute(_AMONG, (msgspec.json.encode(run_ids).decode(), NOTIFICATION_PREFIX)).fetchall() if run_ids else ()
    )
    runs = (queries.run(db, run_id) for (run_id,) in rows)
    return {
        run.run_id: replace(draft, entries=[_with_exception(db, each) for each in draft.entries])
        for run in runs
        if run is not None and (draft := draft_of(db, run)) is not None
    }


def _with_exception(db: sqlite3.Connection, entry: Entry) -> Entry:
    if entry.event.kind != "failed" or entry.event.run_id is None:
        return entry
    # The run may have been rerun since.
    attempts = [each for each in queries.attempts(db, entry.event.run_id) if each.claimed_ms <= entry.event.at_ms]
    return replace(entry, exception=exception_class(attempts[-1])) if attempts else entry
