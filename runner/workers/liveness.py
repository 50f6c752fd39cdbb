"""Evidence from recent polls that a job may still be running. It blocks attestations and reruns."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp
from fencepost.runner.checkpoint.ops.management_ops import AttestHostOp, AttestIncarnationOp, AttestOp, Rerun
from fencepost.runner.checkpoint.records import Attempt, Head
from fencepost.runner.checkpoint.states.attempt import was_attested
from fencepost.runner.checkpoint.states.attempt_commands import CANNOT_TELL
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt
from fencepost.runner.checkpoint.states.evidence import reports_of
from fencepost.runner.checkpoint.states.former_holders import former_workers
from fencepost.runner.checkpoint.tables.recovery.attestable import incarnations_on_host
from fencepost.runner.settings import Timing
from fencepost.runner.workers.contact import Contact
from fencepost.runner.workers.registry import WorkerRegistry
from fencepost.worker.protocol import Held


def attested_run_ids(op: Op) -> Iterable[str]:
    """Return the IDs of the runs that an operation attests or reruns, or whose rerun it may permit."""
    match op:
        case AdmitOp(binding=binding):
            return (binding.run_id,) if binding.attempt > 1 else ()
        case AttestOp(run_id=run_id) | Rerun(run_id=run_id):
            return (run_id,)
        case AttestIncarnationOp(attempts=rows) | AttestHostOp(attempts=rows):
            return (row.run_id for row in rows)
        case _:
            return ()


def with_signs_of_life(
    op: Op,
    head: Head,
    attempts_of: Mapping[str, Sequence[Attempt]],
    workers: WorkerRegistry,
    served_s: float,
    timing: Timing,
) -> Op:
    """Attach to an attestation, a rerun or its permit any recent worker contact suggesting that the work is still running.

    Args:
        attempts_of: the attempts of each run in `attested_run_ids`.
    """
    evidence = None
    match op:
        case AdmitOp(binding=binding) if binding.attempt > 1:
            rows = _earlier_rows(workers, head, binding.run_id, attempts_of[binding.run_id])
            return replace(op, earlier=_status_of_earlier(rows, op.worker, served_s, timing))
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
    if not isinstance(op, AttestHostOp):  # a host's attestation never covers an attempt from before a restore
        for run_id in attested_run_ids(op):
            if evidence is None:
                evidence = why_lost_attempt_may_be_running(workers, head, run_id, attempts_of[run_id], served_s, timing)
    return replace(op, sign_of_life=evidence or why_any_may_be_running(workers, attempts, served_s, timing))


class _ListedRow(NamedTuple):
    """A row in a worker's poll, and the attempt that keeps the reports on it, if any."""

    contact: Contact
    row: Held
    attempt: Attempt | None

    @property
    def is_running(self) -> bool:
        return self.row.observable and self.row.phase != "ended"

    @property
    def is_reported(self) -> bool:
        """Whether this worker has reported the status of a job that it cannot observe."""
        if self.attempt is None:
            return self.row.phase != "ended"
        return any(
            (each.code in {"quiet", "stopped", "succeeded", "failed"} or each.reason == CANNOT_TELL)
            and (each.worker or self.attempt.worker, each.attempt or self.attempt.n)
            == (self.contact.worker, self.row.attempt)
            for each in reports_of(self.attempt)
        )


def is_restored(head: Head, attempts: Sequence[Attempt]) -> bool:
    """Return whether a restore may have lost attempts of a run."""
    return head.restored_ms is not None and (
        not attempts or attempts[0].generation < head.generation or attempts[0].n > 1
    )


def _lost_rows(workers: WorkerRegistry, head: Head, run_id: str, attempts: Sequence[Attempt]) -> Iterator[_ListedRow]:
    """Yield the rows that any worker's poll lists for a restored run, if the checkpoint has no claim for their attempt."""
    if not is_restored(head, attempts):
        return
    known = {each.n for each in attempts if each.worker}
    restored = [each for each in attempts if each.generation < head.generation]
    for contact in workers:
        for (listed_id, n), row in contact.held.items():
            if listed_id == run_id and n not in known:
                yield _ListedRow(contact, row, find_attempt(attempts, n) or (restored[-1] if restored else None))


def why_lost_attempt_may_be_running(
    workers: WorkerRegistry, head: Head, run_id: str, attempts: Sequence[Attempt], served_s: float, timing: Timing
) -> str | None:
    """Describe why an attempt that a restore lost may be running, or return None. Any worker may have it."""
    for listed in _lost_rows(workers, head, run_id, attempts):
        (contact, row, _), ago_s = listed, served_s - listed.contact.served_s
        if ago_s < timing.contact_s and row.phase != "ended" and (row.observable or not listed.is_reported):
            return f"worker {contact.worker} polled {ago_s:.0f} s ago and lists attempt {row.attempt} as {row.phase}"
    if not is_restored(head, attempts):
        return None
    if (poll_due_in_s := timing.contact_s - served_s) > 0:
        return describe_restore_wait(poll_due_in_s)
    listing = (each for each in workers if not each.complete and served_s - each.served_s < timing.contact_s)
    return next((f"worker {each.worker} has not listed all of its attempts yet" for each in listing), None)


def describe_restore_wait(poll_due_in_s: float) -> str:
    return f"a worker that ran it after the backup may not have polled yet; it will within {poll_due_in_s:.0f} s"


def _earlier_rows(
    workers: WorkerRegistry, head: Head, run_id: str, attempts: Sequence[Attempt]
) -> Iterator[_ListedRow]:
    """Yield the rows of a run's attempts whose stop no worker has confirmed. Webhooks may be sent again regardless."""
    if not attempts or attempts[-1].is_delivery:
        return
    for attempt in filter(was_attested, attempts):
        for contact in filter(None, map(workers.get, (attempt.worker, *former_workers(attempt)))):
            if (row := contact.held.get((run_id, attempt.n))) is not None:
                yield _ListedRow(contact, row, attempt)
    yield from _lost_rows(workers, head, run_id, attempts)


def has_unconfirmed_stop(head: Head, attempts: Sequence[Attempt]) -> bool:
    """Return whether a run has an attested attempt, or may have lost one in a restore. A worker may still run those."""
    return any(map(was_attested, attempts)) or is_restored(head, attempts)


def is_listed_as_running(
    workers: WorkerRegistry, head: Head, run_id: str, attempts: Sequence[Attempt], served_s: float, timing: Timing
) -> bool:
    """Return whether a worker in contact lists an attempt as running, although it was attested or lost in a restore."""
    rows = _earlier_rows(workers, head, run_id, attempts)
    return any(each.is_running and served_s - each.contact.served_s < timing.contact_s for each in rows)


def _status_of_earlier(
    rows: Iterable[_ListedRow], requester: str, served_s: float, timing: Timing
) -> Literal["running", "unreported"] | UnsetType:
    """Return `AdmitOp.earlier`. A worker lists a finished job until its report is recorded.

    The worker that requests the permit is in contact, however old its last poll is.
    """
    current = [
        each for each in rows if each.contact.worker == requester or served_s - each.contact.served_s < timing.contact_s
    ]
    if any(each.is_running for each in current):
        return "running"
    is_awaited = any(
        not each.is_reported and (each.row.phase == "ended" or served_s - each.contact.since_s < timing.contact_s)
        for each in current
    )
    return "unreported" if is_awaited else UNSET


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
    return (
        f"{polled} has not yet reported the status of attempt {attempt.n}" if attempt.reported_status is None else None
    )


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
    return row.phase == "ended" or not (row.observable or attempt.reported_status)


def describe_last_contact(
    workers: WorkerRegistry, worker: str, incarnation: str, served_s: float, timing: Timing
) -> str | None:
    """Describe an incarnation's last poll; None if it is out of contact."""
    contact = workers.get(worker)
    if contact is None or contact.incarnation != incarnation or served_s - contact.served_s >= timing.contact_s:
        return None
    return f"incarnation {incarnation} of worker {worker} polled {served_s - contact.served_s:.0f} s ago"
