"""The compact encoding of the audit events that every successful run has.

These are most of the audit log. `routine_events` stores the operation and states as one number and the run ID as two,
and has one small index. The encoding is lossless; any event that does not fit it is stored in `events`.
"""

import re
import struct
from functools import lru_cache
from typing import Final

from fencepost.runner.checkpoint.records import Event

Kind = tuple[str, str | None, str | None, str | None]
"""An event's `op`, `from_state`, `to_state` and `run_state`."""

MATERIALISED: Final = ("materialise", None, "Pending", None)
CLAIMED: Final = ("claim", None, "Claimed", "Active")
ADMITTED: Final = ("admit", "Claimed", "Admitted", None)
ACCEPTED: Final = ("accept", "Admitted", "Accepted", None)
SUCCEEDED_AT_ONCE: Final = ("finish", "Admitted", "Succeeded", "Succeeded")
SUCCEEDED: Final = ("finish", "Accepted", "Succeeded", "Succeeded")

KINDS: Final[dict[Kind, int]] = {
    MATERIALISED: 0,
    CLAIMED: 1,
    ADMITTED: 2,
    ACCEPTED: 3,
    SUCCEEDED_AT_ONCE: 4,
    SUCCEEDED: 5,
}
"""The stored number of each kind.

Never renumber these. A new kind needs a new cluster version, and an `op` that no query looks for in `events` alone.
"""

RoutineRow = tuple[int, int, int, str, int, int, int, int]
"""A row of `routine_events`, in column order."""

INSERT: Final = (
    "INSERT INTO routine_events (revision, ordinal, after_ms, actor, run_high, run_low, attempt, kind) VALUES {rows}"
)
OF_RUN: Final = "run_high = ? AND run_low = ?"
"""SQL: the event belongs to the run whose `run_key` is bound."""

_UUID: Final = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")
_HALVES: Final = struct.Struct(">qq")


@lru_cache(maxsize=4_096)  # a short run's events follow each other closely
def run_key(run_id: str) -> tuple[int, int] | None:
    """Return a run ID as two signed 64-bit integers; None unless it is a lower-case UUID."""
    return _HALVES.unpack(bytes.fromhex(run_id.replace("-", ""))) if _UUID.fullmatch(run_id) else None


def encode(event: Event) -> RoutineRow | None:
    """Return an event as a row of `routine_events`, or None if that would lose information.

    Only event types in `KINDS` qualify, and only with a run ID and without a reason, evidence or fact.
    """
    kind = KINDS.get((event.op, event.from_state, event.to_state, event.run_state))
    if kind is None:
        return None
    has_details = event.why is not None or event.evidence is not None or event.fact is not None
    if has_details or event.attempt == 0 or (key := run_key(event.run_id or "")) is None:
        return None
    high, low = key
    return event.revision, event.ordinal, event.at_ms - (high >> 16), event.actor, high, low, event.attempt or 0, kind


def _kind_field_sql(position: int) -> str:
    """Return the SQL expression that decodes one field of a `KINDS` key from the column `kind`."""
    cases = (f"WHEN {kind} THEN '{fields[position]}'" for fields, kind in KINDS.items() if fields[position])
    return f"CASE kind {' '.join(cases)} END"


DECODED: Final = f"""(
    SELECT revision, ordinal, after_ms + (run_high >> 16) AS at_ms, actor,
        printf(
            '%08x-%04x-%04x-%04x-%012x', (run_high >> 32) & 0xffffffff, (run_high >> 16) & 0xffff, run_high & 0xffff,
            (run_low >> 48) & 0xffff, run_low & 0xffffffffffff
        ) AS run_id,
        NULLIF(attempt, 0) AS attempt, {_kind_field_sql(0)} AS op, {_kind_field_sql(1)} AS from_state,
        {_kind_field_sql(2)} AS to_state, {_kind_field_sql(3)} AS run_state,
        NULL AS why, NULL AS evidence, NULL AS fact, run_high, run_low
    FROM routine_events
)"""  # noqa: S608 -- constants
"""SQL: a subquery with the columns of `events`, followed by those that `OF_RUN` needs."""
