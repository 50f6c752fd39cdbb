"""Queries on the open alerts: lasting problems whose start was notified and whose end was not.

The notification that opens an alert is its *page*, and the problems that it announced are its *members*. For example,
one alert about a namespace's failing schedules has a member for each schedule.

The table `troubles` has a row for each open alert, and `alert_members` one for each member. Both identify the alert by
the columns `kind` and `of`:

- For a condition, they are `condition:RULE_ID` and `NAME/NAMESPACE/SUBJECT`, so each rule has an alert of its own.
- For a problem that has its own event type, they are that type and the event's subject.

Some problems page at most once a day, even if their alert has ended. `alert_members` has a row for each such page, with
the kind `daily_page`. Its `of` is the page's time, so that the oldest come first.
"""

import sqlite3
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from fencepost.models.status.conditions import ConditionKey
from fencepost.runner.checkpoint.ops.results import NotificationEvent
from fencepost.runner.checkpoint.ops.schedule_ops import AlertMember
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts import event_queue
from fencepost.runner.checkpoint.tables.alerts.notifications import is_alert, pagerduty_rule_ids
from fencepost.runner.checkpoint.tables.recovery import time_jumps
from fencepost.runner.checkpoint.tables.schema import IS_GLOBAL_RULE, IS_RULE, TARGET_ENDPOINT
from fencepost.runner.checkpoint.tables.slices import INDEX_SLICE_ROWS, Sliced, batches
from fencepost.runner.schedule_spec import CONDITION

LOG: Final = ""
"""The rule ID under which the owner tracks the conditions that it has written to its own log."""
MEMBER_COLUMNS: Final = "kind, of, problem, seen_ms, size, example, ending"
Members = dict[tuple[str, str], list[AlertMember]]
"""The members of each open alert, by its `stored_key`."""

_CONDITION_PREFIX: Final = f"{CONDITION}:"
_DAILY_PAGE: Final = "daily_page"
_DAY_MS: Final = 86_400_000
_NEVER_MS: Final = -1
_MEMBERS_AFTER: Final = (
    f"SELECT {MEMBER_COLUMNS} FROM alert_members WHERE (kind, of, problem) > (?, ?, ?)"  # noqa: S608 -- constants only
    f" ORDER BY kind, of, problem LIMIT {INDEX_SLICE_ROWS}"
)
_SUBSCRIBERS: Final = (
    f"SELECT schedule_id, IIF({IS_GLOBAL_RULE}, NULL, namespace), enabled"  # noqa: S608 -- constants only
    " FROM schedules INDEXED BY schedules_listening, json_each(CAST(spec AS TEXT), '$.trigger.kinds')"
    f" WHERE {IS_RULE} AND deleted_ms IS NULL AND value = '{CONDITION}' ORDER BY schedule_id"
)
"""Each rule for conditions: its ID, the namespace that it watches (NULL for all), and whether it is enabled."""
_ALERTS_AFTER: Final = (
    "SELECT kind, of, since_ms, names, needs_resend FROM troubles WHERE (kind, of) > (?, ?)"  # noqa: S608 -- constants only
    f" ORDER BY kind, of LIMIT {INDEX_SLICE_ROWS}"
)
_RULES_OF_ENDPOINT: Final = (
    "SELECT schedule_id FROM schedules INDEXED BY schedules_listening"  # noqa: S608 -- constants only
    f" WHERE {IS_RULE} AND deleted_ms IS NULL AND namespace = ? AND {TARGET_ENDPOINT} = ? ORDER BY schedule_id"
)
_UNDELIVERED_STATES: Final = ("Failed", "Unknown", "Quiesced")
_FIRST_CLAIM_MS: Final = f"SELECT IFNULL(MIN(claimed_ms), {_NEVER_MS}) FROM attempts WHERE run_id = ?"  # noqa: S608 -- constants only
_HIGHEST_RUN_ID: Final = "SELECT MAX(run_id) FROM runs WHERE schedule_id = :rule AND state = :state"
_LATEST_RUNS: Final = f"SELECT ({_HIGHEST_RUN_ID}), ({_HIGHEST_RUN_ID} AND run_id < {time_jumps.BEFORE_NOW})"


class OpenAlert(NamedTuple):
    """One rule's open alert for a condition.

    Attributes:
        sent_ms: the time of its latest page.
        members: empty for an alert from before cluster version 5.
        names: what its page named, which the notification of its end repeats.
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
        conditions: the alerts for conditions, by rule ID and then by condition.
        subscribers: the namespace that each enabled rule watches; None for all.
        disabled: rules whose alerts stay open until they are enabled again.
        pagerduty: rules whose receiver ignores a page while its key is open.
        daily_pages_ms: by rule ID and then by problem, the time of the last page that may be sent only once a day.
    """

    events: Collection[tuple[str, str]]
    conditions: Mapping[str, Mapping[ConditionKey, OpenAlert]]
    subscribers: Mapping[str, str | None]
    disabled: Collection[str]
    pagerduty: Collection[str]
    daily_pages_ms: Mapping[str, Mapping[ConditionKey, int]] = frozendict()


def stored_key(rule: str, key: ConditionKey) -> tuple[str, str]:
    """Return the `kind` and `of` of a condition's row in `troubles`."""
    return _CONDITION_PREFIX + rule, "/".join(key)


def _parse_condition_key(of: str) -> ConditionKey:
    return ConditionKey(*of.split("/", 2))  # only the subject, which comes last, can contain a slash


def scan_members() -> Sliced[Members]:
    """Read the members of the open alerts. Only the owner's monitor, which calls this, opens and ends alerts."""
    members: Members = {}
    after = ("", "", "")
    while True:
        db = yield
        rows = db.execute(_MEMBERS_AFTER, after).fetchall()
        for kind, of, *member in rows:
            members.setdefault((kind, of), []).append(AlertMember(*member))
        if len(rows) < INDEX_SLICE_ROWS:
            return members
        after = rows[-1][:3]


def scan_open_alerts(members: Members) -> Sliced[OpenAlerts]:
    """Read the open alerts and the rules for conditions. `members` is the result of `scan_members`."""
    last_lost_ms: dict[str, int] = {}
    events: set[tuple[str, str]] = set()
    conditions: dict[str, dict[ConditionKey, OpenAlert]] = {}
    after = ("", "")
    while True:
        db = yield
        rows = db.execute(_ALERTS_AFTER, after).fetchall()
        for kind, of, sent_ms, names, needs_resend in rows:
            if not kind.startswith(_CONDITION_PREFIX):
                events.add((kind, of))
                continue
            rule = kind.removeprefix(_CONDITION_PREFIX)
            if rule not in last_lost_ms:
                last_lost_ms[rule] = _last_lost_ms(db, rule)
            may_be_lost = last_lost_ms[rule] >= sent_ms
            alert = OpenAlert(sent_ms, members.get((kind, of), []), names, may_be_lost, bool(needs_resend))
            conditions.setdefault(rule, {})[_parse_condition_key(of)] = alert
        if len(rows) < INDEX_SLICE_ROWS:
            break
        after = rows[-1][:2]
    rules = db.execute(_SUBSCRIBERS).fetchall()
    subscribers = {rule: namespace for rule, namespace, enabled in rules if enabled}
    disabled = {rule for rule, _, enabled in rules if not enabled}
    pagerduty, daily_pages_ms = pagerduty_rule_ids(db), dict[str, dict[ConditionKey, int]]()
    for pages in batches(page for (kind, _), rows in members.items() if kind == _DAILY_PAGE for page in rows):
        for page in pages:  # oldest first
            rule, _, key = page.problem.partition("/")
            daily_pages_ms.setdefault(rule, {})[_parse_condition_key(key)] = page.seen_ms
        yield
    return OpenAlerts(events, conditions, subscribers, disabled, pagerduty, daily_pages_ms)


def record_daily_pages(db: sqlite3.Connection, rule: str, keys: Collection[str], now_ms: int) -> None:
    """Store a rule's pages about these problems, and delete twice as many that are over a day old."""
    expired = "SELECT of, problem FROM alert_members WHERE kind = :kind AND of <= :of ORDER BY of, problem LIMIT :limit"
    values = {"kind": _DAILY_PAGE, "of": f"{now_ms - _DAY_MS:016}", "limit": 2 * len(keys)}
    db.execute(f"DELETE FROM alert_members WHERE kind = :kind AND (of, problem) IN ({expired})", values)  # noqa: S608 -- constants only
    insert = f"INSERT OR REPLACE INTO alert_members ({MEMBER_COLUMNS}) VALUES (?, ?, ?, ?, 0, '', NULL)"  # noqa: S608 -- constants only
    db.executemany(insert, [(_DAILY_PAGE, f"{now_ms:016}", f"{rule}/{key}", now_ms) for key in keys])


def has_subscriber(db: sqlite3.Connection) -> bool:
    """Return whether any rule subscribes to conditions."""
    return db.execute(_SUBSCRIBERS).fetchone() is not None


def has_open_event(db: sqlite3.Connection, kind: str, subject: str) -> bool:
    """Return whether the start of a problem with an event type of its own is recorded, and its end is not."""
    return db.execute("SELECT 1 FROM troubles WHERE kind = ? AND of = ?", (kind, subject)).fetchone() is not None


def all_have_members(db: sqlite3.Connection) -> bool:
    """Return False while an alert of single schedules that was opened before cluster version 5 has no members."""
    query = (
        "SELECT 1 FROM troubles WHERE (of GLOB 'unhealthy_schedules/*' OR of GLOB 'pause_overdue/*')"
        " AND NOT EXISTS (SELECT 1 FROM alert_members WHERE kind = troubles.kind AND of = troubles.of) LIMIT 1"
    )
    return db.execute(query).fetchone() is None


def _last_lost_ms(db: sqlite3.Connection, rule: str) -> int:
    """Return when a rule's latest undelivered notification got its final text, or `_NEVER_MS` if it has none.

    A notification is a run of its rule. It can collect events until its first attempt is claimed, so any page up to
    that time may have been lost with it.
    """
    undelivered = [run_id for state in _UNDELIVERED_STATES for run_id in _latest_runs(db, rule, state)]
    fixed_ms = [db.execute(_FIRST_CLAIM_MS, (run_id,)).fetchone()[0] for run_id in undelivered]
    for run_id in _latest_runs(db, rule, "Skipped"):
        expired = queries.run(db, run_id)
        # A skipped notification expired unsent. A batch then passes its conditions to the next, and loses nothing.
        # An unbatched one loses the event that it was created with.
        if expired is not None and is_alert(expired):
            fixed_ms.append(expired.created_ms)
    # A clock rewind can leave one of these times in the future, which would make every later page look lost.
    return max((time_jumps.happened_ms(db, each) for each in fixed_ms), default=_NEVER_MS)


def _latest_runs(db: sqlite3.Connection, rule: str, state: str) -> set[str]:
    """Return a rule's latest run in a state, and the latest one that a clock rewind left in the future."""
    found = db.execute(_LATEST_RUNS, {"rule": rule, "state": state}).fetchone()
    return {run_id for run_id in found if run_id is not None}


def event_subject(key: ConditionKey) -> str:
    """Return the subject of a condition's events, which is stored as `NotificationEvent.of`."""
    return f"{key.name}/{key.subject}" if key.subject else key.name


def mark_for_resend(db: sqlite3.Connection, rule: str) -> None:
    """Have the owner send a rule's open alerts again, except those whose page is still in the rule's queue."""
    kind = _CONDITION_PREFIX + rule
    for (of,) in db.execute("SELECT of FROM troubles WHERE kind = ?", (kind,)).fetchall():
        key = _parse_condition_key(of)
        page = NotificationEvent(CONDITION, key.namespace, event_subject(key), 0)
        if not event_queue.has_topic(db, rule, page):
            db.execute("UPDATE troubles SET needs_resend = 1 WHERE kind = ? AND of = ?", (kind, of))


def mark_all_for_resend(db: sqlite3.Connection) -> None:
    """Call `mark_for_resend` for every rule that subscribes to conditions."""
    for rule, *_ in db.execute(_SUBSCRIBERS).fetchall():
        mark_for_resend(db, rule)


def rules_of_endpoint(db: sqlite3.Connection, namespace: str, name: str) -> list[str]:
    """Return the IDs of the notification rules that send to an endpoint."""
    return [rule for (rule,) in db.execute(_RULES_OF_ENDPOINT, (namespace, name))]


def paged_names(db: sqlite3.Connection, key: tuple[str, str]) -> str | None:
    """Return `OpenAlert.names` for a `stored_key`; None if the alert is not open or predates cluster version 6."""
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
