"""Reads notifications whose text is not fixed yet: they collect events until their first claim."""

import sqlite3
from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec import Struct

from fencepost.runner.checkpoint.ops.results import News
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import NOTICE
from fencepost.runner.schedule_spec import OnNews

TEST_SUFFIX: Final = ".test"
"""Ends the id of a test notification, from cluster version 2."""
_BATCH: Final = "SELECT run_id, count, news, quiet_until_ms FROM notices WHERE schedule_id = ?"
_AMONG: Final = "SELECT run_id FROM runs WHERE run_id IN (SELECT value FROM json_each(?)) AND instr(occurrence, ?) = 1"
decode_news: Final = msgspec.msgpack.Decoder(list[News]).decode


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
        news: the first events, oldest first; never empty.
        count: the number of events, including those not listed.
    """

    rule: str
    trigger: OnNews
    is_webhook: bool
    news: Sequence[News]
    count: int


def batch_of(db: sqlite3.Connection, schedule_id: str) -> Batch | None:
    row = db.execute(_BATCH, (schedule_id,)).fetchone()
    return None if row is None else Batch(*row)


def draft_of(db: sqlite3.Connection, run: Run) -> Draft | None:
    """Return the draft of a notification run, or None if its text is already fixed."""
    rule, batch = queries.schedule(db, run.schedule_id), batch_of(db, run.schedule_id)
    if rule is None or not isinstance(rule.spec.trigger, OnNews):
        return None
    if batch is not None and batch.run_id == run.run_id:
        news, count = decode_news(batch.news), batch.count
    elif run.occurrence.endswith(TEST_SUFFIX) and not any(each.worker for each in queries.attempts(db, run.run_id)):
        news, count = [News("test", run.namespace, run.schedule, run.created_ms)], 1
    else:
        return None
    return Draft(f"{run.namespace}/{run.schedule}", rule.spec.trigger, run.endpoint is not None, news, count)


def drafts(db: sqlite3.Connection, run_ids: Sequence[str]) -> dict[str, Draft]:
    """Return the drafts among these runs, by run id."""
    rows = db.execute(_AMONG, (msgspec.json.encode(run_ids).decode(), NOTICE)).fetchall() if run_ids else ()
    runs = (queries.run(db, run_id) for (run_id,) in rows)
    return {run.run_id: draft for run in runs if run is not None and (draft := draft_of(db, run)) is not None}
