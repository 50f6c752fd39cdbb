"""Routes a run by its attempts that never started (docs/reference/python-tasks.md, Failures before the call)."""

import sqlite3
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import takewhile

from msgspec.structs import replace

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.states.attempt_commands import NOT_STARTED, REFUSED
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.claimable import Claimable
from fencepost.runner.workers.assignment import can_run, claimable_with
from fencepost.runner.workers.registry import AttemptKey, Contact
from fencepost.worker.protocol import Finish


class AttemptHistory:
    """Decides, during one read of the checkpoint, which workers a run should try next.

    Arguments are offered once to each connected code version. When none is left, any worker may take the run, and its
    refusal is final.
    """

    def __init__(self, db: sqlite3.Connection, connected: Collection[Contact], *, awaits_workers: bool) -> None:
        """`awaits_workers` means that some workers may not have polled this owner yet."""
        self._db, self._connected, self._awaits_workers = db, connected, awaits_workers

    def with_history(self, run: Claimable) -> Claimable:
        """Return the run with `failed_on` and `rejected_by` filled in."""
        if run.attempt == 1 or run.kind == "webhook":
            return run
        attempts = _since_last_launch(queries.attempts(self._db, run.run_id))
        failed_on = tuple(each.worker for each in attempts if each.reason == NOT_STARTED)
        routed = replace(run, failed_on=failed_on, rejected_by=_rejected_by(attempts))
        if routed.rejected_by and not self._has_candidate(routed):
            return replace(routed, rejected_by=frozenset())
        return routed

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
        target = None if run is None else queries.verified_target(self._db, run.digest)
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
