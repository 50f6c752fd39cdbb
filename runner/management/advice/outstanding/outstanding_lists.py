"""Gives each command to only one item of a list of outstanding work, because a script runs every command that it finds.

An upstream occurrence and all the dependants that wait for it have the same command. The first page that lists one of
them has it: in the upstream's own item if that is on the page, and otherwise in the first dependant's.
"""

import dataclasses
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from msgspec import UnsetType

from fencepost.models.common import ActionForm
from fencepost.models.outstanding.outstanding_work import OutstandingForm
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.records import Run, SkipRange
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.outstanding.outstanding_rows import key_of
from fencepost.runner.checkpoint.tables.runs.run_lists import page_of_outstanding
from fencepost.runner.checkpoint.tables.runs.selection import Selection
from fencepost.runner.management.advice.rerun.repeat_evidence import down_chain

_ELSEWHERE: Final = "Another item of this list runs it."


class OutstandingPage:
    """Describes the rows of one page, in their order.

    Args:
        describe_alone: describes a record without regard to the others.
        selection: the filters of a list of outstanding work that may have earlier pages.
        commands: those of the response's earlier items. It is updated.
    """

    def __init__(
        self,
        db: sqlite3.Connection,
        rows: Sequence[Run | SkipRange],
        describe_alone: Callable[[Run | SkipRange], OutstandingForm | UnsetType],
        selection: Selection | None = None,
        commands: set[str] | None = None,
    ) -> None:
        self._db = db
        self._describe_alone = describe_alone
        self._selection = selection
        self._keys = {key_of(row) for row in rows if is_outstanding(row)}
        self._start = min(self._keys, default=None)
        self._commands = set() if commands is None else commands

    def describe(self, record: Run | SkipRange) -> OutstandingForm | UnsetType:
        """Describe a row if it is outstanding, without its command if another item has that."""
        form = self._describe_alone(record)
        is_job = isinstance(record, Run) and record.is_job  # it has no dependants
        if not form or not form.action or is_job:
            return form
        work = _record_run_by(self._db, form.action) or record
        has_own_item = work.schedule_id != record.schedule_id and key_of(work) in self._keys
        if not has_own_item and self._claim(form.action.unmarked_command, work):
            return form
        return form.without_command(f"{form.guidance} {_ELSEWHERE}".lstrip())

    def _claim(self, command: str, work: Run | SkipRange) -> bool:
        """Note that the list has a command, and return whether no earlier item had it."""
        if command in self._commands:
            return False
        self._commands.add(command)
        earlier = map(self._describe_alone, self._earlier_records(work))
        return not any(form and form.action and form.action.unmarked_command == command for form in earlier)

    def _earlier_records(self, work: Run | SkipRange) -> Iterator[Run | SkipRange]:
        """Yield the records on earlier pages that may be this work, or wait for it."""
        selection, at_ms = self._selection, key_of(work).at_ms
        if selection is None or self._start is None or at_ms > self._start.at_ms:
            return
        for schedule_id in (each.schedule_id for each in down_chain(self._db, work.schedule_id)):
            if selection.schedule_id in {None, schedule_id}:
                narrowed = dataclasses.replace(
                    selection, schedule_id=schedule_id, namespaces=frozenset({work.namespace})
                )
                rows, _ = page_of_outstanding(self._db, narrowed, RunCursor(at_ms, 0, ""), 1)
                yield from (row for row in rows if key_of(row) < self._start)


def _record_run_by(db: sqlite3.Connection, action: ActionForm) -> Run | SkipRange | None:
    if action.run_id is not None:
        return queries.run(db, action.run_id)
    namespace, _, name = (action.schedule or "").partition("/")
    schedule, first_ms = queries.schedule_named(db, namespace, name), parse_utc_ms(action.first or "")
    if schedule is None or first_ms is None:
        return None
    return queries.run_or_skip_at(db, schedule.schedule_id, first_ms)
