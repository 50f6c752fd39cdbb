"""Counts the runs that a restore left without a result, and offers the rerun of the idempotent ones."""

import math
import sqlite3
from collections.abc import Iterator
from itertools import islice
from typing import Final

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.bulk import MatchesForm, MatchForm
from fencepost.models.common import BulkAction
from fencepost.models.marks import Mark
from fencepost.models.reasons import ReasonForm
from fencepost.models.restored import NEEDS_DECISION, RestoredDetails, RestoredForm, UndecidedRun
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.tables import queries, restored
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.caution import Doubt
from fencepost.runner.workers.fleet import Fleet

MAX_UNDECIDED: Final = 100


def summarize(db: sqlite3.Connection, principal: Principal, now_ms: int, version: int) -> RestoredForm:
    attested = list(restored.attested(db, principal.namespaces))
    rerunnable = [run.run_id for run in attested if run.is_rerunnable]
    mark = _current_mark(db, version)
    doubt = Doubt.of(_reasons(restored.backup_time(db, rerunnable), now_ms, version))
    rerun = BulkAction(verb="rerun", filters=("--restored",)).offered(mark)
    return RestoredForm(
        unattested=restored.count_unattested(db, principal.namespaces),
        rerunnable=len(rerunnable),
        undecided=len(attested) - len(rerunnable),
        caution=doubt.caution or "",
        reasons=doubt.reasons,
        command=rerun.command if rerunnable else None,
    )


def details(db: sqlite3.Connection, *, principal: Principal, commit: Commit, fleet: Fleet) -> RestoredDetails:
    summary = summarize(db, principal, commit.now_ms, commit.version)
    undecided = (run for run in restored.attested(db, principal.namespaces) if not run.is_rerunnable)
    listed = min(summary.undecided, MAX_UNDECIDED)
    must_wait = summary.unattested > 0 and fleet.polls_due_in_s > 0
    head = queries.head(db)
    return RestoredDetails(
        summary=summary,
        generation=head.generation,
        revision=head.revision,
        running=restored.running(db, principal.namespaces, fleet.running_run_ids()),
        undecided=[UndecidedRun(run.run_id, run.namespace, run.schedule) for run in islice(undecided, listed)],
        mark=_current_mark(db, commit.version),
        retry_after_s=retry_after_s(fleet) if must_wait else None,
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


def _current_mark(db: sqlite3.Connection, version: int) -> str | None:
    head = queries.head(db)
    return str(Mark(head.generation, head.revision)) if Feature.MARKS.is_in(version) else None


def _reasons(backup_at: str | None, now_ms: int, version: int) -> Iterator[ReasonForm]:
    backup_ms = None if backup_at is None else parse_utc_ms(backup_at)
    age_s = None if backup_ms is None else max(0, now_ms - backup_ms) // 1_000
    yield ReasonForm("from_backup", at=backup_at, duration_s=age_s)
    yield ReasonForm("submitted_jobs")
    yield ReasonForm("declaration_checked" if Feature.RESTORED_RECHECKS.is_in(version) else "declaration_unchecked")
