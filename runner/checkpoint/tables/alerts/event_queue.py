"""The events that wait for a rule's next notifications, from cluster version 6.

Events are grouped by topic: a schedule, a task with all its one-off jobs, an alert, an endpoint, a pool or a voter.
Repeats within a topic fold into a count and topics take turns, so a busy topic cannot displace another.

An outage can queue a topic for every schedule, which one command must not delete. A long queue is therefore discarded by
a *marker*: a row whose turn is that of the last discarded topic. Conditions are exempt from it. Later changes delete the
discarded rows, a few at a time.
"""

import sqlite3
from collections.abc import Sequence
from enum import IntEnum
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.results import NotificationEvent
from fencepost.runner.schedule_spec import CONDITION
from fencepost.worker.protocol import INTERRUPTED

MAX_LISTED: Final = 20
"""The most entries in one notification."""
MAX_DELETED: Final = 500
"""The most discarded topics that are deleted at once."""
DELETED_PER_EVENT: Final = 10
SUBJECT_TYPES: Final = {
    **dict.fromkeys(("endpoint_off", "endpoint_failing", "endpoint_recovered"), "endpoint"),
    "no_worker": "pool",
    "voter_away": "voter",
    "stranded": "group",
    "condition": "condition",
}
"""The subject of each kind of event, if not a schedule."""

_MARKER: Final = ""
"""The marker's topic."""
_MARKER_PRIORITY: Final = -1

_TOPIC: Final = "SELECT turn, priority, entries FROM queued_events WHERE schedule_id = ? AND topic = ?"
_AFTER_TURN: Final = "FROM queued_events WHERE schedule_id = ? AND priority = ? AND turn > ?"
_DELETE_TOPIC: Final = "DELETE FROM queued_events WHERE schedule_id = ? AND topic = ?"
_DISCARDED: Final = (
    "SELECT topic FROM queued_events INDEXED BY queued_events_in_order"
    " WHERE schedule_id = ? AND priority IN (?, ?) AND turn <= ? ORDER BY priority, turn LIMIT ?"
)
_LAST_TURN: Final = "SELECT IFNULL(MAX(turn), 0) FROM queued_events WHERE schedule_id = ?"
_WRITE: Final = (
    "INSERT OR REPLACE INTO queued_events (schedule_id, topic, priority, turn, count, entries)"
    " VALUES (?, ?, ?, ?, ?, ?)"
)


class Priority(IntEnum):
    """The order in which topics are sent. A topic has the priority of its most urgent entry."""

    CONDITION = 0
    PROBLEM = 1
    SUCCESS = 2


class Entry(Struct, frozen=True, omit_defaults=True):
    """An event, and how many earlier ones like it were folded into it.

    Attributes:
        task: of a one-off job; `endpoint:NAME` for a webhook job.
        exception: the class that a failed task raised. The owner adds it for rendering, and it is never stored.
        will_retry: its Unknown run is retried once it has stopped. Like `exception`, it is never stored.
        may_be_done: its Failed run is not idempotent, and may have had its effect. It is never stored either.
        is_exhausted: its idempotent run is Quiesced, with no attempts left. It is never stored.
        needs_isolation: that run kept dying with its worker's process. It is never stored.
    """

    event: NotificationEvent
    task: str | None = None
    repeats: int = 0
    exception: str | None = None
    will_retry: bool = False
    may_be_done: bool = False
    is_exhausted: bool = False
    needs_isolation: bool = False

    @property
    def topic(self) -> str:
        return subject_key(self.event) if self.task is None else f"task/{self.event.namespace}/{self.task}"

    @property
    def priority(self) -> Priority:
        if self.event.kind == CONDITION:
            return Priority.CONDITION
        return Priority.SUCCESS if self.event.kind == "succeeded" else Priority.PROBLEM


_decode: Final = msgspec.msgpack.Decoder(list[Entry]).decode


def subject_key(event: NotificationEvent) -> str:
    """Return `TYPE/SUBJECT`, such as `schedule/NAMESPACE/NAME`: the key that a problem and its recovery share."""
    return f"{SUBJECT_TYPES.get(event.kind, 'schedule')}/{event.subject}"


def count_events(entries: Sequence[Entry]) -> int:
    """Count the events that these entries stand for."""
    return sum(1 + each.repeats for each in entries)


def add(db: sqlite3.Connection, rule_id: str, entry: Entry, *, folds: bool) -> None:
    """Queue an entry. Unless `folds`, repeats stay separate until their topic would fill a notification."""
    _delete_discarded(db, rule_id, DELETED_PER_EVENT)
    if (found := _read_topic(db, rule_id, entry.topic)) is None:
        _write(db, rule_id, _next_turn(db, rule_id), [entry])
        return
    turn, entries = found
    if folds or len(entries) >= MAX_LISTED:
        _write(db, rule_id, turn, _fold(entries, entry))
    else:
        _write(db, rule_id, turn, [*entries, entry])


def _fold(entries: list[Entry], new: Entry) -> list[Entry]:
    """Merge the latest entry like `new` into it. The result goes last, so that a topic ends with its present state."""
    for index, earlier in reversed(list(enumerate(entries))):
        if _variant(earlier.event) == _variant(new.event):
            others = entries[:index] + entries[index + 1 :]
            return [*others, replace(new, repeats=earlier.repeats + 1)]
    return [*entries, new]


def _variant(event: NotificationEvent) -> tuple[str, bool, bool]:
    """Return what repeats have in common. An interruption is no repeat of a failure, because its work may be done."""
    return event.kind, event.is_over, event.reason == INTERRUPTED


def has_topic(db: sqlite3.Connection, rule_id: str, event: NotificationEvent) -> bool:
    """Return whether an event about the same subject is queued."""
    return _read_topic(db, rule_id, subject_key(event)) is not None


def first_entries(db: sqlite3.Connection, rule_id: str) -> list[Entry]:
    """Return the entries that the rule's next notification may list, in order."""
    return [entry for entries in _first_topics(db, rule_id, MAX_LISTED) for entry in entries][:MAX_LISTED]


def remove_first(db: sqlite3.Connection, rule_id: str, number: int) -> None:
    """Remove the entries that a notification listed. A topic that did not fit whole has had its turn."""
    for entries in _first_topics(db, rule_id, number):
        if rest := entries[number:]:
            _write(db, rule_id, _next_turn(db, rule_id), rest)
        else:
            db.execute(_DELETE_TOPIC, (rule_id, entries[0].topic))
        number -= len(entries)
        if number <= 0:
            break


def discard(db: sqlite3.Connection, rule_id: str, *, keeps_conditions: bool, is_gradual: bool) -> None:
    """Empty a rule's queue. `is_gradual` is `Feature.GRADUAL_DISCARDS`."""
    if not keeps_conditions:
        db.execute(f"DELETE {_AFTER_TURN}", (rule_id, Priority.CONDITION.value, 0))
    if not is_gradual:
        db.execute(
            "DELETE FROM queued_events WHERE schedule_id = ? AND priority > ?", (rule_id, Priority.CONDITION.value)
        )
        return
    db.execute(_WRITE, (rule_id, _MARKER, _MARKER_PRIORITY, _next_turn(db, rule_id) - 1, 0, msgspec.msgpack.encode([])))
    _delete_discarded(db, rule_id, MAX_DELETED)


def has_discarded(db: sqlite3.Connection, rule_id: str) -> bool:
    """Return whether discarded topics have yet to be deleted."""
    return _discarded_turn(db, rule_id) is not None


def count_waiting(db: sqlite3.Connection, rule_id: str) -> int:
    """Count a rule's queued events, including folded ones."""
    query = f"SELECT IFNULL(SUM(count), 0) {_AFTER_TURN}"
    return sum(db.execute(query, (rule_id, *span)).fetchone()[0] for span in _live_spans(db, rule_id).items())


def _discarded_turn(db: sqlite3.Connection, rule_id: str) -> int | None:
    row = db.execute(_TOPIC, (rule_id, _MARKER)).fetchone()
    return None if row is None else int(row[0])


def _live_spans(db: sqlite3.Connection, rule_id: str) -> dict[int, int]:
    """Return, for each priority in order, the turn after which its topics are not discarded."""
    turn = _discarded_turn(db, rule_id) or 0
    return {each.value: 0 if each is Priority.CONDITION else turn for each in Priority}


def _read_topic(db: sqlite3.Connection, rule_id: str, topic: str) -> tuple[int, list[Entry]] | None:
    """Return the turn and the entries of a queued topic."""
    if (row := db.execute(_TOPIC, (rule_id, topic)).fetchone()) is None:
        return None
    turn, priority, encoded = row
    return (turn, _decode(encoded)) if turn > _live_spans(db, rule_id)[priority] else None


def _first_topics(db: sqlite3.Connection, rule_id: str, limit: int) -> list[list[Entry]]:
    query = f"SELECT entries {_AFTER_TURN} ORDER BY turn LIMIT ?"
    topics: list[list[Entry]] = []
    for priority, turn in _live_spans(db, rule_id).items():
        topics += (_decode(encoded) for (encoded,) in db.execute(query, (rule_id, priority, turn, limit - len(topics))))
    return topics


def _delete_discarded(db: sqlite3.Connection, rule_id: str, limit: int) -> None:
    """Delete some of the discarded topics, and the marker after the last."""
    if (turn := _discarded_turn(db, rule_id)) is None:
        return
    values = (rule_id, Priority.PROBLEM.value, Priority.SUCCESS.value, turn, limit)
    topics = [topic for (topic,) in db.execute(_DISCARDED, values)]
    if len(topics) < limit:
        topics.append(_MARKER)
    db.executemany(_DELETE_TOPIC, [(rule_id, topic) for topic in topics])


def _next_turn(db: sqlite3.Connection, rule_id: str) -> int:
    last: int = db.execute(_LAST_TURN, (rule_id,)).fetchone()[0]
    return last + 1


def _write(db: sqlite3.Connection, rule_id: str, turn: int, entries: Sequence[Entry]) -> None:
    priority = min(each.priority for each in entries)
    encoded = msgspec.msgpack.encode(entries)
    db.execute(_WRITE, (rule_id, entries[0].topic, priority.value, turn, count_events(entries), encoded))
