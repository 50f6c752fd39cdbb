"""Evidence from recent polls that a job may still be running. It blocks attestations and reruns."""

from collections.abc import Iterable

from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.settings import Timing
from fencepost.runner.workers.registry import WorkerRegistry


def why_any_may_be_running(
    workers: WorkerRegistry, attempts: Iterable[Attempt], served_s: float, timing: Timing
) -> str | None:
    """Describe why one of these attempts may still be running, judging by its worker's polls, or return None.

    Only the process that launched or resumed an attempt can observe it. A restarted worker reports its host's
    evidence instead; until that report is recorded, the attempt may be running.
    """
    return next(filter(None, (_why_may_be_running(workers, attempt, served_s, timing) for attempt in attempts)), None)


def _why_may_be_running(workers: WorkerRegistry, attempt: Attempt, served_s: float, timing: Timing) -> str | None:
    """Describe why the worker's polls, or a recent failover, suggest the attempt may still run; else None."""
    worker, contact = attempt.worker, workers.get(attempt.worker)
    if contact is None:
        poll_due_in_s = timing.contact_s - served_s
        soon = (
            f"worker {worker} has not polled the new owner yet; if it is running, it will within {poll_due_in_s:.0f} s"
        )
        return soon if worker and poll_due_in_s > 0 else None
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
