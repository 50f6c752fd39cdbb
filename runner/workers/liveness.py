"""Evidence from recent polls that a job may still be running. It blocks attestations and reruns."""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.management_ops import AttestHostOp, AttestIncarnationOp, AttestOp, Rerun
from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.states.attempt import was_attested
from fencepost.runner.checkpoint.states.former_holders import former_workers
from fencepost.runner.checkpoint.tables.attestable import incarnations_on_host
from fencepost.runner.settings import Timing
from fencepost.runner.workers.registry import WorkerRegistry


def attested_run_ids(op: Op) -> Iterable[str]:
    """Return the IDs of the runs that an operation attests or reruns."""
    match op:
        case AttestOp(run_id=run_id) | Rerun(run_id=run_id):
            return (run_id,)
        case AttestIncarnationOp(attempts=rows) | AttestHostOp(attempts=rows):
            return (row.run_id for row in rows)
        case _:
            return ()


def with_signs_of_life(
    op: Op, attempts_of: Mapping[str, Sequence[Attempt]], workers: WorkerRegistry, served_s: float, timing: Timing
) -> Op:
    """Attach to an attestation or rerun any recent worker contact suggesting that the work is still running.

    Args:
        attempts_of: the attempts of each run in `attested_run_ids`.
    """
    evidence = None
    match op:
        case AttestOp():
            attempts = [each for each in attempts_of[op.run_id] if each.n == op.attempt]
        case Rerun():
            attempts = [each for each in attempts_of[op.run_id] if was_attested(each)]
        case AttestIncarnationOp():
            evidence = describe_last_contact(workers, op.worker, op.incarnation, served_s, timing)
            attempts = [each for row in op.attempts for each in attempts_of[row.run_id] if each.n == row.attempt]
        case AttestHostOp():
            attempts = [each for row in op.attempts for each in attempts_of[row.run_id] if each.n == row.attempt]
            op = replace(op, contact=_describe_host_contact(workers, attempts, served_s, timing))
        case _:
            return op
    return replace(op, heard=evidence or why_any_may_be_running(workers, attempts, served_s, timing))


def _describe_host_contact(
    workers: WorkerRegistry, attempts: Iterable[Attempt], served_s: float, timing: Timing
) -> str | None:
    """Describe an incarnation on the attempts' host that is in contact, or may be because the owner is new."""
    for worker, incarnation in incarnations_on_host(attempts):
        if workers.get(worker) is None:
            contact = _describe_awaited_poll(worker, served_s, timing)
        else:
            contact = describe_last_contact(workers, worker, incarnation, served_s, timing)
        if contact is not None:
            return contact
    return None


def _describe_awaited_poll(worker: str, served_s: float, timing: Timing) -> str | None:
    """Describe a worker that has not polled this owner; None once it is overdue, and for a restore's placeholder."""
    poll_due_in_s = timing.contact_s - served_s
    soon = f"worker {worker} has not polled the new owner yet; if it is running, it will within {poll_due_in_s:.0f} s"
    return soon if worker and poll_due_in_s > 0 else None


def why_any_may_be_running(
    workers: WorkerRegistry, attempts: Iterable[Attempt], served_s: float, timing: Timing
) -> str | None:
    """Describe why one of these attempts may still be running, judging by its worker's polls, or return None.

    Only the process that launched, resumed or adopted an attempt can observe it. A restarted worker reports its host's
    evidence instead; until that report is recorded, the attempt may be running.
    """
    reasons = (
        _why_may_be_running(workers, worker, attempt, served_s, timing)
        for attempt in attempts
        for worker in (attempt.worker, *former_workers(attempt))
    )
    return next(filter(None, reasons), None)


def _why_may_be_running(
    workers: WorkerRegistry, worker: str, attempt: Attempt, served_s: float, timing: Timing
) -> str | None:
    """Describe why the worker's polls, or a recent failover, suggest the attempt may still run; else None."""
    contact = workers.get(worker)
    if contact is None:
        return _describe_awaited_poll(worker, served_s, timing)
    row, ago_s = contact.held.get((attempt.run_id, attempt.n)), served_s - contact.served_s
    if row is None and not contact.complete and ago_s < timing.contact_s:
        return f"worker {worker} has not listed all of its attempts yet"
    if row is None or row.phase == "ended" or ago_s >= timing.contact_s:
        return None
    polled = f"worker {worker} polled {ago_s:.0f} s ago and"
    if row.observable:
        return f"{polled} lists attempt {attempt.n} as {row.phase}"
    return f"{polled} has not yet reported the status of attempt {attempt.n}" if attempt.last_word is None else None


def awaits_report(workers: WorkerRegistry, attempt: Attempt) -> bool:
    """Whether the owner should expect more information about this attempt from its worker.

    True if the worker has not polled, has sent only a partial list without the attempt, lists it as finished,
    or cannot observe it and has no status report recorded.
    """
    contact = workers.get(attempt.worker)
    if contact is None:
        return True
    row = contact.held.get((attempt.run_id, attempt.n))
    if row is None:
        return not contact.complete
    return row.phase == "ended" or not (row.observable or attempt.last_word)


def describe_last_contact(
    workers: WorkerRegistry, worker: str, incarnation: str, served_s: float, timing: Timing
) -> str | None:
    """Describe an incarnation's last poll; None if it is out of contact."""
    contact = workers.get(worker)
    if contact is None or contact.incarnation != incarnation or served_s - contact.served_s >= timing.contact_s:
        return None
    return f"incarnation {incarnation} of worker {worker} polled {served_s - contact.served_s:.0f} s ago"
