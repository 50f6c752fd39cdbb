"""Counts the runs that a restore left without a result, and offers the rerun of the idempotent ones."""

import math
import sqlite3
from collections.abc import Container, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.bulk import MatchesForm, MatchForm
from fencepost.models.common import BulkAction
from fencepost.models.recovery.restored import NEEDS_DECISION, RestoredDetails, RestoredForm, UndecidedRun
from fencepost.models.rerun.marks import Mark
from fencepost.models.rerun.verdicts import Assessment, ReasonForm
from fencepost.models.wording import format_duration
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.records import Head
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.recovery import attestable, restored
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.workers.fleet import Fleet

MAX_UNDECIDED: Final = 100
_RISKS: Final = (
    "This work may have run or been cancelled since, and a provider may have forgotten its idempotency keys.",
    "If a run submitted jobs after the backup, its rerun repeats them, even under the same IDs and with idempotent=False.",
    "If a task now declares idempotent=False on every worker, its reruns are withdrawn before they start.",
    "Resolve the runs that were cancelled, and check that a repeat of the others is still wanted and harmless.",
)


class RestoredSearch:
    """Counts the restored runs a slice at a time.

    The unattested ones come first, so that an attestation during the search cannot hide a run. The mark is that of the
    first slice, so that the offered rerun leaves out whatever has changed since.

    Args:
        polled_ids: the runs that workers list as running.
    """

    def __init__(self, principal: Principal, head: Head, polled_ids: Container[str]) -> None:
        self.head = head
        self.running: list[str] = []
        self.first_undecided: list[UndecidedRun] = []
        self._namespaces = principal.namespaces
        self._polled_ids = polled_ids
        self._attempts = attestable.Slices()
        self._after_run_id = ""
        self._unattested = self._rerunnable = self._undecided = 0
        self._generations: set[int] = set()

    def advance(self, db: sqlite3.Connection) -> bool:
        """Read the next slice, and return whether it was the last."""
        if not self._attempts.is_done:
            self._read_unattested(db)
            if not self._attempts.is_done:
                return False
        run_ids = restored.quiesced_ids(db, self._after_run_id, slices.SLICE_ROWS)
        self._read_attested(db, run_ids)
        if len(run_ids) < slices.SLICE_ROWS:
            return True
        self._after_run_id = run_ids[-1]
        return False

    def _read_unattested(self, db: sqlite3.Connection) -> None:
        rows = restored.unattested_in(db, self._attempts.next_bounds(db), self._namespaces)
        self._unattested += len(rows)
        self.running += [run_id for run_id, is_alive in rows if is_alive or run_id in self._polled_ids]

    def _read_attested(self, db: sqlite3.Connection, run_ids: Sequence[str]) -> None:
        rerunnable = []
        for run in restored.attested_among(db, run_ids):
            if self._namespaces is not None and run.namespace not in self._namespaces:
                continue
            if run.is_rerunnable:
                rerunnable.append(run.run_id)
                continue
            self._undecided += 1
            if len(self.first_undecided) < MAX_UNDECIDED:
                self.first_undecided.append(UndecidedRun(run.run_id, run.namespace, run.schedule))
        if rerunnable:
            self._rerunnable += len(rerunnable)
            self._generations.add(restored.oldest_generation(db, rerunnable))

    @property
    def mark(self) -> str:
        return str(Mark(self.head.generation, self.head.revision))

    def summary(self, db: sqlite3.Connection, now_ms: int) -> RestoredForm:
        backup_at = restored.backup_time(db, min(self._generations, default=None))
        reasons = tuple(_reasons(backup_at, now_ms))
        rerun = BulkAction(verb="rerun", filters=("--restored",)).offered(self.mark)
        return RestoredForm(
            unattested=self._unattested,
            rerunnable=self._rerunnable,
            undecided=self._undecided,
            caution=" ".join(Assessment(reasons=reasons).rows),
            reasons=reasons,
            command=rerun.command if self._rerunnable else None,
        )


def scan_details(principal: Principal, now_ms: int, fleet: Fleet) -> Sliced[RestoredDetails]:
    # The workers' lists are read now, so this must be too: a worker that polls during the search is not among them.
    wait_s = retry_after_s(fleet) if fleet.polls_due_in_s > 0 else None
    polled_ids = fleet.running_run_ids()
    db = yield
    search = RestoredSearch(principal, queries.head(db), polled_ids)
    while not search.advance(db):
        db = yield
    summary = search.summary(db, now_ms)
    return RestoredDetails(
        summary=summary,
        generation=search.head.generation,
        revision=search.head.revision,
        running=sorted(search.running),
        undecided=search.first_undecided,
        mark=search.mark,
        retry_after_s=wait_s if summary.unattested else None,
    )


def retry_after_s(fleet: Fleet) -> int:
    return max(1, math.ceil(fleet.polls_due_in_s))


def without_undecided(db: sqlite3.Connection, page: MatchesForm) -> MatchesForm:
    """Move the restored runs that need a person's decision to `unselected`."""
    by_id = {match.run.run_id: match for match in page.matches if match.run is not None}
    rerunnable = restored.rerunnable_among(db, list(by_id))
    matches = [match for run_id, match in by_id.items() if run_id in rerunnable]
    others = [match.run for run_id, match in by_id.items() if run_id not in rerunnable]
    return replace(page, matches=matches, unselected=[MatchForm(run=run, refusal=NEEDS_DECISION) for run in others])


def _reasons(backup_at: str | None, now_ms: int) -> Iterator[ReasonForm]:
    backup_ms = None if backup_at is None else parse_utc_ms(backup_at)
    age = "The backup's age is not recorded; the restore printed its time."
    if backup_ms is not None:
        age = f"The backup of {backup_at} is {format_duration(max(0, now_ms - backup_ms) // 1_000)} old."
    yield ReasonForm("restored", age, at=backup_at)
    yield from (ReasonForm("restored", text) for text in _RISKS)
