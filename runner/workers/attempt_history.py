"""Routes a run by its earlier attempts: away from workers on which it failed, and code versions that refused it."""

import sqlite3
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import takewhile
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Run
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.states.attempt_commands import NOT_CONSUMED, REFUSED
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs.claimable import Claimable
from fencepost.runner.checkpoint.tables.runs.open_attempts import AttemptsByWorker
from fencepost.runner.workers.assignment import can_run, claimable_with
from fencepost.runner.workers.contact import AttemptKey, Contact
from fencepost.runner.workers.repeated_losses import was_lost_twice, workers_with_suspects
from fencepost.worker.protocol import Finish
from fencepost.worker.protocol.kinds import TARGET_KINDS

_EXCLUSIONS: Final = "SELECT (SELECT group_concat(worker) FROM drained), (SELECT COUNT(*) FROM retired)"
_ROUTING: Final = attrgetter(
    *("worker", "incarnation", "code_version", "host", "leaves", "takes_nothing", "revoked"),
    *("pools", "namespaces", "serves", "extensions", "users"),
)


class AttemptHistory:
    """Decides, during one read of the checkpoint, which workers a run should try next.

    Arguments are offered once to each connected code version. When none is left, any worker may take the run, and its
    refusal is final.
    """

    def __init__(
        self,
        db: sqlite3.Connection,
        connected: Collection[Contact],
        by_worker: AttemptsByWorker,
        now_ms: int,
        *,
        awaits_workers: bool,
        overdue_ms: int,
    ) -> None:
        """Read from `db`.

        Args:
            awaits_workers: some workers may not have polled this owner yet.
            overdue_ms: a retry that was due by then has waited long enough for another worker.
        """
        self._db, self._connected, self._awaits_workers, self._overdue_ms = db, connected, awaits_workers, overdue_ms
        self._wait_ms = now_ms - overdue_ms
        # A cached bound method would form a reference cycle, and keep each turn's attempts until the next collection.
        self.describe_fleet = cache(partial(_describe_fleet, db, connected, awaits_workers=awaits_workers))
        self._attempts = cache(partial(queries.attempts, db))
        self.workers_with_suspects = cache(partial(workers_with_suspects, by_worker, self._attempts))
        self._is_excluded = cache(partial(queries.is_drained_or_retired, db))

    def with_history(self, run: Claimable) -> Claimable:
        """Return the run with `failed_on` and `rejected_by` filled in."""
        if run.attempt == 1:
            return run
        if TARGET_KINDS[run.kind].is_delivery:  # it may have hundreds of attempts
            last = queries.attempts_where(self._db, "run_id = ? AND n = ?", (run.run_id, run.attempt - 1))
            return replace(run, failed_on=tuple(each.worker for each in last))
        attempts = self._attempts(run.run_id)
        failed_on = tuple(each.worker for each in reversed(attempts) if _has_failed(each))
        routed = replace(run, failed_on=failed_on, rejected_by=_rejected_by(_since_last_launch(attempts)))
        if routed.rejected_by and not self._has_candidate(routed):
            return replace(routed, rejected_by=frozenset())
        return routed

    def with_avoided(self, run: Claimable) -> Claimable:
        """Return the run with `avoided` filled in: a retry waits for a host, or else a worker, where it has not failed.

        A worker that fails quickly always has free slots, so a mere preference would let it use up the retries.
        """
        if not run.failed_on or len(self._connected) <= 1 or TARGET_KINDS[run.kind].is_delivery:
            return run
        row = queries.run(self._db, run.run_id)
        failures = [] if row is None else retried_failures(row, self._attempts(run.run_id))
        if row is None or not failures or row.not_before_ms <= self._overdue_ms:
            return run
        workers = {each.worker for each in failures}
        hosts = {each.host for each in failures if each.host and not TARGET_KINDS[each.kind].runs_elsewhere}
        untried = [each for each in self._connected if each.worker not in workers and self._may_take(each, run)]
        awaited = {each.worker for each in [one for one in untried if one.host not in hosts] or untried}
        return replace(run, avoided=frozenset(each.worker for each in self._connected) - awaited) if awaited else run

    def with_losses(self, run: Claimable) -> Claimable:
        """Return the run with `is_suspect` and `occupied` filled in."""
        if run.attempt == 1 or TARGET_KINDS[run.kind].is_delivery or not was_lost_twice(self._attempts(run.run_id)):
            return run
        return replace(run, is_suspect=True, occupied=self.workers_with_suspects())

    def avoids_until_ms(self, ready_ms: int) -> int:
        """Return when a retry that was due at this time stops waiting for another worker."""
        return ready_ms + self._wait_ms

    def awaited(self, run: Claimable) -> Iterator[str]:
        """Yield the connected workers that may take a run."""
        return (each.worker for each in self._connected if can_run(each, run))

    def _may_take(self, contact: Contact, run: Claimable) -> bool:
        """Return whether the worker would take the run once it has a free slot."""
        is_taking = not (contact.leaves or contact.takes_nothing or contact.revoked)
        return is_taking and can_run(contact, run) and not self._is_excluded(contact.worker, contact.incarnation)

    def rejections(self, refusals: Iterable[ReportOp]) -> dict[AttemptKey, str]:
        """Return the refusing code version for each refused attempt that another version may accept."""
        found = {(op.report.run_id, op.report.attempt): self._rejecting_version(op) for op in refusals}
        return {key: version for key, version in found.items() if version is not None}

    def _rejecting_version(self, op: ReportOp) -> str | None:
        """Return None if the refusal is final.

        Only two refusals depend on the worker: of a task's arguments, and of a user by a worker too old to list its own.
        """
        run, attempts = queries.run(self._db, op.report.run_id), queries.attempts(self._db, op.report.run_id)
        attempt = find_attempt(attempts, op.report.attempt)
        target = None if run is None else queries.verified_target(self._db, run.schedule_id, run.digest)
        if run is None or attempt is None or target is None:
            return None
        worker = next((each for each in self._connected if each.incarnation == attempt.incarnation), None)
        claimable = claimable_with(run.run_id, run.namespace, run.pool, target, run.schedule_id)
        if run.kind != "task" and (claimable.user is None or (worker is not None and worker.users is not None)):
            return None
        version = attempt.incarnation if worker is None else worker.code_version
        earlier = _rejected_by(_since_last_launch([each for each in attempts if each.n < attempt.n]))
        has_candidate = self._has_candidate(replace(claimable, rejected_by=earlier | {version}))
        return version if version not in earlier and has_candidate else None

    def _has_candidate(self, run: Claimable) -> bool:
        """Return whether a worker could take the run. Busy and drained workers count."""
        return self._awaits_workers or any(can_run(each, run) and not each.leaves for each in self._connected)


def _describe_fleet(
    db: sqlite3.Connection, connected: Collection[Contact], tasks: frozenset[str], *, awaits_workers: bool
) -> Hashable:
    """Return all about the connected workers that the routing of these tasks' runs depends on."""
    workers = tuple((*_ROUTING(each), *map(each.tasks.get, sorted(tasks))) for each in connected)
    return workers, tasks, awaits_workers, db.execute(_EXCLUSIONS).fetchone()


def retried_failures(run: Run, attempts: Iterable[Attempt]) -> list[Attempt]:
    """Return the failed attempts that used one of the run's retries, if those wait for another worker.

    Webhooks and notifications do not wait, and nor does a rerun that a person asked for.
    """
    if run.is_delivery or run.is_notification:
        return []
    return [each for each in attempts if each.n > run.reopened_after and _has_failed(each) and was_launched(each)]


def _has_failed(attempt: Attempt) -> bool:
    return attempt.state is AttemptState.FAILED and attempt.reason != NOT_CONSUMED


def refusals_among(ops: Iterable[Op]) -> tuple[ReportOp, ...]:
    return tuple(op for op in ops if type(op) is ReportOp and type(op.report) is Finish and op.report.reason == REFUSED)


def with_rejection(op: Op, rejections: Mapping[AttemptKey, str]) -> Op:
    """Mark a reported refusal that is among `rejections`, so that the run is offered again."""
    if rejections and type(op) is ReportOp and (key := (op.report.run_id, op.report.attempt)) in rejections:
        return replace(op, rejected_by=rejections[key])
    return op


def _since_last_launch(attempts: Sequence[Attempt]) -> list[Attempt]:
    """Return the attempts after the last one that used a retry, newest first."""
    return list(takewhile(lambda each: not was_launched(each), reversed(attempts)))


def _rejected_by(attempts: Iterable[Attempt]) -> frozenset[str]:
    return frozenset(each.rejected_by for each in attempts if each.rejected_by is not None)
