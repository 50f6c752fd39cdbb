"""The outbox: every open row gets a job, and a row that its job leaves open alerts someone."""

import logging

from sqlalchemy import select, update

import fencepost
from subscriptions import models
from subscriptions.charges import RETENTION, REUSE_RETENTION, charge_with_key, charge_without_key
from subscriptions.models import OPEN, Renewal, Session, State, close_renewal, lock_renewal

NAMESPACE = "subscriptions"
UNSUCCESSFUL = ("Failed", "Quiesced", "Cancelled")
ADVICE = {
    "Succeeded": (
        "its job succeeded, but the row is open; run `python -m subscriptions.confirm_paid {reference}` or, "
        "if the provider's records show that it was not charged, rerun the job with --succeeded"
    ),
    "Cancelled": "its job was cancelled; check the provider's records, and resolve or rerun the job",
}
"""Fencepost reports a required job that is late, Unknown, Failed or Quiesced. Only the sweep can report these."""

logger = logging.getLogger(__name__)


async def submit(client: fencepost.AsyncClient, rows: list[Renewal]) -> dict[str, fencepost.AsyncJob]:
    """Return the job of each committed row by its ID, and create those that do not exist."""
    calls = {}
    for row in rows:
        task = charge_with_key if row.has_keys else charge_without_key
        calls[row.job_id] = fencepost.call(task, row.reference, row.job_number)
    try:
        return await client.submit_many(calls, namespace=NAMESPACE, retention=RETENTION)
    except fencepost.BatchError as batch:
        if not any(getattr(error, "code", None) == "job_id_used" for error in batch.errors.values()):
            raise
    # A row has outlived its job. The new one refuses to charge, and gives a person something to settle.
    return await client.submit_many(calls, namespace=NAMESPACE, retention=REUSE_RETENTION)


async def submit_after_commit(client: fencepost.AsyncClient, row: Renewal) -> None:
    """Start a row's job without waiting for the sweep. The row is committed, so a failure must not fail the request."""
    if row.state != State.QUEUED:
        return
    try:
        await submit(client, [row])
    except fencepost.ClientError as error:
        logger.warning("Left %s to the sweep: %s", row.reference, error)


@fencepost.task("subscriptions.sweep", idempotent=True, timeout="5m")
async def sweep() -> None:
    await _queue_due_rows()
    async with Session() as session:
        rows = list(await session.scalars(select(Renewal).where(Renewal.state.in_(OPEN))))

    async with fencepost.AsyncClient.from_env() as client:
        problems = []
        try:
            jobs = await submit(client, rows)
        except fencepost.BatchError as batch:  # the other rows were submitted
            jobs = batch.jobs
            for job_id, error in batch.errors.items():
                is_cancelled = getattr(error, "code", None) == "job_cancelled"
                problems.append(f"{job_id}: {ADVICE['Cancelled'] if is_cancelled else error}")
        for row in rows:
            try:
                if row.job_id in jobs and (problem := await _check(row, jobs[row.job_id])):
                    problems.append(f"{row.job_id}: {problem}")
            except Exception as error:  # noqa: BLE001 - one bad row must not stop the others
                problems.append(f"{row.job_id}: {error!r}")
    if problems:
        raise fencepost.PermanentError("\n".join(problems))


async def _queue_due_rows() -> None:
    now = models.now()
    due = update(Renewal).where(Renewal.state == State.PLANNED, Renewal.is_enabled, Renewal.due_at <= now)
    async with Session.begin() as session:
        await session.execute(due.values(state=State.QUEUED, queued_at=now, version=Renewal.version + 1))


async def _check(seen: Renewal, job: fencepost.AsyncJob) -> str | None:
    """Copy a job's resolution to its row, or return advice if nothing else would report that the row is open."""
    if job.state not in ("Succeeded", *UNSUCCESSFUL):
        return None
    status = await job.status()
    async with Session.begin() as session:
        row = await lock_renewal(session, seen.reference)
        if row.version != seen.version:  # the job has changed the row since the sweep read it
            return None
        resolution = status.resolution
        if status.state in UNSUCCESSFUL and resolution and not resolution.contradiction:
            row.resolution = f"{resolution.by}: {resolution.because}"
            await close_renewal(session, row, State.PAID if resolution.outcome == "done" else State.WAIVED)
            return None
    advice = ADVICE.get(status.state)
    return advice.format(reference=seen.reference) if advice else None
