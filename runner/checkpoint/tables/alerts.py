"""The open alerts: lasting problems whose start was notified and whose end was not."""

import sqlite3
from collections.abc import Collection, Mapping
from functools import cache, partial
from typing import Final, NamedTuple

from fencepost.models.conditions import ConditionKey
from fencepost.runner.checkpoint.ops.results import NotificationEvent
from fencepost.runner.checkpoint.ops.schedule_ops import AlertMember
from fencepost.runner.checkpoint.tables import event_queue, queries, time_jumps
from fencepost.runner.checkpoint.tables.notifications import is_alert, pagerduty_rule_ids
from fencepost.runner.checkpoint.tables.schema import IS_GLOBAL_RULE, IS_RULE, TARGET_ENDPOINT
from fencepost.runner.schedule_spec import CONDITION

LOG: Final = ""
"""Stands for the owner's log where a rule's ID is expected."""
MEMBER_COLUMNS: Final = "kind, of, problem, seen_ms, size, example, ending"
Members = dict[tuple[str, str], list[AlertMember]]
"""By `stored_key`."""
_MEMBERS_PER_READ: Final = 400
_MEMBERS: Final = (
    f"SELECT {MEMBER_COLUMNS} FROM alert_members WHERE (kind, of, problem) > (?, ?, ?)"  # noqa: S608 -- constants only
    f" ORDER BY kind, of, problem LIMIT {_MEMBERS_PER_READ}"
)
_SUBSCRIBERS: Final = (
    f"SELECT schedule_id, IIF({IS_GLOBAL_RULE}, NULL, namespace), enabled"  # noqa: S608 -- constants only
    " FROM schedules INDEXED BY schedules_listening, json_each(CAST(spec AS TEXT), '$.trigger.kinds')"
    f" WHERE {IS_RULE} AND deleted_ms IS NULL AND value = '{CONDITION}' ORDER BY schedule_id"
)
_OPEN: Final = "SELECT kind, of, since_ms, names, needs_resend FROM troubles ORDER BY kind, of"
_RULES_OF_ENDPOINT: Final = (
    "SELECT schedule_id FROM schedules INDEXED BY schedules_listening"  # noqa: S608 -- constants only
    f" WHERE {IS_RULE} AND deleted_ms IS NULL AND namespace = ? AND {TARGET_ENDPOINT} = ? ORDER BY schedule_id"
)
_UNDELIVERED_STATES: Final = ("Failed", "Unknown", "Quiesced")
_FIRST_CLAIM: Final = "SELECT IFNULL(MIN(claimed_ms), -1) FROM attempts WHERE run_id = ?"
_HIGHEST_ID: Final = "SELECT MAX(run_id) FROM runs WHERE schedule_id = :rule AND state = :state"
_LATEST_RUNS: Final = f"SELECT ({_HIGHEST_ID}), ({_HIGHEST_ID} AND run_id < {time_jumps.BEFORE_NOW})"


class OpenAlert(NamedTuple):
    """A condition's alert, with the time of its last page. One from before cluster version 5 has no members.

    Attributes:
        may_be_lost: a notification that may have held the page did not succeed, and is not retried.
        needs_resend: its rule's destination has changed since the page, or the cluster was restored.
    """

    sent_ms: int
    members: list[AlertMember]
    names: str | None = None
    may_be_lost: bool = False
    needs_resend: bool = False


class OpenAlerts(NamedTuple):
    """The open alerts, and the rules for conditions.

    Attributes:
        events: the kind and subject of each problem that has an event type of its own.
        conditions: by rule ID.
        subscribers: the namespace that each enabled rule watches; None for all.
        disabled: rules whose alerts stay open until they are enabled again.
        pagerduty: rules whose receiver ignores a page while its key is open.
    """

    events: Collection[tuple[str, str]]
    conditions: Mapping[str, Mapping[ConditionKey, OpenAlert]]
    subscribers: Mapping[str, str | None]
    disabled: Collection[str]
    pagerduty: Collection[str]


def stored_key(rule: str, key: ConditionKey) -> tuple[str, str]:
    """Return the `kind` and `of` of a condition's row in `troubles`."""
    return f"{CONDITION}:{rule}", "/".join(key)


def read_members(db: sqlite3.Connection, members: Members) -> bool:
    """Add the next slice of the open alerts' members to those read so far; return whether more may follow."""
    last = next(reversed(members), None)
    rows = db.execute(_MEMBERS, ("", "", "") if last is None else (*last, members[last][-1].problem)).fetchall()
    for kind, of, *member in rows:
        members.setdefault((kind, of), []).append(AlertMember(*member))
    return len(rows) == _MEMBERS_PER_READ


def open_alerts(db: sqlite3.Connection, members: Members) -> OpenAlerts:
    rules = db.execute(_SUBSCRIBERS).fetchall()
    last_lost_ms = cache(partial(_last_lost_ms, db))
    events, conditions = set(), dict[str, dict[ConditionKey, OpenAlert]]()
    for kind, of, sent_ms, names, needs_resend in db.execute(_OPEN):
        if kind.startswith(f"{CONDITION}:"):
            rule = kind.partition(":")[2]
            may_be_lost = last_lost_ms(rule) >= sent_ms
            alert = OpenAlert(sent_ms, members.get((kind, of), []), names, may_be_lost, bool(needs_resend))
            conditions.setdefault(rule, {})[ConditionKey(*of.split("/", 2))] = alert
        else:
            events.add((kind, of))
    subscribers = {rule: namespace for rule, namespace, enabled in rules if enabled}
    disabled = {rule for rule, _, enabled in rules if not enabled}
    return OpenAlerts(events, conditions, subscribers, disabled, pagerduty_rule_ids(db))


def _last_lost_ms(db: sqlite3.Connection, rule: str) -> int:
    """Return when the text of a rule's latest undelivered notification was fixed; -1 if it has none."""
    undelivered = [run_id for state in _UNDELIVERED_STATES for run_id in _latest_runs(db, rule, state)]
    fixed_ms = [db.execute(_FIRST_CLAIM, (run_id,)).fetchone()[0] for run_id in undelivered]
    for run_id in _latest_runs(db, rule, "Skipped"):
        expired = queries.run(db, run_id)
        # A batch that expires passes its conditions on. An unbatched notification has held its event from the start.
        if expired is not None and is_alert(expired):
            fixed_ms.append(expired.created_ms)
    # A time in the future would make every later page look lost.
    return max((time_jumps.happened_ms(db, each) for each in fixed_ms), default=-1)


def _latest_runs(db: sqlite3.Connection, rule: str, state: str) -> set[str]:
    """Return a rule's latest run in a state, and the latest one that a clock rewind left in the future."""
    found = db.execute(_LATEST_RUNS, {"rule": rule, "state": state}).fetchone()
    return {run_id for run_id in found if run_id is not None}


def event_subject(key: ConditionKey) -> str:
    """Return the `of` of a condition's events."""
    return f"{key.name}/{key.subject}" if key.subject else key.name


def mark_for_resend(db: sqlite3.Connection, rule: str) -> None:
    """Have the owner send a rule's open alerts again, except those whose page is still in the rule's queue."""
    kind = f"{CONDITION}:{rule}"
    for (of,) in db.execute("SELECT of FROM troubles WHERE kind = ?", (kind,)).fetchall():
        key = ConditionKey(*of.split("/", 2))
        if not event_queue.has_topic(db, rule, NotificationEvent(CONDITION, key.namespace, event_subject(key), 0)):
            db.execute("UPDATE troubles SET needs_resend = 1 WHERE kind = ? AND of = ?", (kind, of))


def mark_all_for_resend(db: sqlite3.Connection) -> None:
    """Do the same for every rule that subscribes to conditions."""
    for rule, *_ in db.execute(_SUBSCRIBERS).fetchall():
        mark_for_resend(db, rule)


def rules_of_endpoint(db: sqlite3.Connection, namespace: str, name: str) -> list[str]:
    """Return the IDs of the notification rules that send to an endpoint."""
    return [rule for (rule,) in db.execute(_RULES_OF_ENDPOINT, (namespace, name))]


def paged_names(db: sqlite3.Connection, key: tuple[str, str]) -> str | None:
    """Return the names in an open alert's page, by its `stored_key`. None are stored before cluster version 6."""
    row = db.execute("SELECT names FROM troubles WHERE kind = ? AND of = ?", key).fetchone()
    return None if row is None else row[0]


def logged_subjects(db: sqlite3.Connection, name: str) -> set[str]:
    """Return the subjects for which a condition of the cluster is open."""
    kind, prefix = stored_key(LOG, ConditionKey(name))
    rows = db.execute("SELECT of FROM troubles WHERE kind = ? AND of GLOB ?", (kind, f"{prefix}*"))
    return {of.removeprefix(prefix) for (of,) in rows}


def watched_namespaces(db: sqlite3.Connection) -> set[str | None]:
    """Return the namespaces whose conditions an enabled rule receives. None stands for all."""
    return {namespace for _, namespace, enabled in db.execute(_SUBSCRIBERS) if enabled}


def has_global_subscriber(db: sqlite3.Connection) -> bool:
    """Return whether an enabled rule receives the conditions of the cluster and of every namespace."""
    return None in watched_namespaces(db)
