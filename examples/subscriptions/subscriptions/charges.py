"""The tasks that charge a card. The row decides whether they do, and no lock is held while the provider is called."""

import logging
from datetime import timedelta

from sqlalchemy.exc import NoResultFound

import fencepost
from subscriptions import models, provider
from subscriptions.models import OPEN, Renewal, Session, State, close_renewal, lock_renewal

RETENTION = timedelta(days=7)
"""How long Fencepost keeps a job after it has succeeded, or was resolved or cancelled."""
REUSE_RETENTION = timedelta(days=7, seconds=-1)
"""A submission with a retention under 7 days may reuse the ID of a removed job."""
CLOCK_MARGIN = timedelta(hours=1)
MAX_WAIT_S = 300
RETRY = {"attempts": 10_000, "jitter": "2s"}
"""Each wait for the provider or the database uses an attempt, so `required_within` reports a stuck charge."""

logger = logging.getLogger(__name__)


@fencepost.task("subscriptions.charge-with-key", idempotent=True, required=True, required_within="2h", retry=RETRY)
async def charge_with_key(run: fencepost.Run, reference: str, job_number: int) -> str:
    return await _charge(run, reference, job_number)


@fencepost.task("subscriptions.charge", idempotent=False, required=True, required_within="2h", retry=RETRY)
async def charge_without_key(run: fencepost.Run, reference: str, job_number: int) -> str:
    return await _charge(run, reference, job_number)


async def _charge(run: fencepost.Run, reference: str, job_number: int) -> str:
    wait_s = min(run.attempt, MAX_WAIT_S)
    try:
        async with Session.begin() as session:
            row = await lock_renewal(session, reference)
            was_uncharged = _is_uncharged(row, run)
            is_claimed = _claim(row, run, job_number)
    except NoResultFound as error:
        raise fencepost.PermanentError(f"The database has lost {reference}; check the provider's records.") from error
    except fencepost.PermanentError:
        raise
    except Exception as error:  # this attempt has sent nothing, and drivers raise many types in an outage
        raise fencepost.RetryLater(after=wait_s) from error
    if not is_claimed:
        return "nothing to charge"

    try:
        charge = await provider.send(row)
    except provider.Busy as busy:
        if was_uncharged:  # a refusal proves nothing about an earlier request
            await _release(row)
        raise fencepost.RetryLater(after=wait_s) from busy

    # Never raise RetryLater from here on: without a key, that charges again.
    async with Session.begin() as session:
        row = await lock_renewal(session, reference)
        if charge.status == "succeeded":
            row.charge_id = charge.id
            await close_renewal(session, row, State.PAID)
        elif row.state in OPEN:
            await close_renewal(session, row, State.DECLINED)
    return f"{charge.id} {charge.status}"


def _claim(row: Renewal, run: fencepost.Run, job_number: int) -> bool:
    """Mark a locked row as sent and return True, or return False if this job has nothing to charge."""
    if job_number != row.job_number:
        return False
    if doubt := _find_doubt(row, run):
        raise fencepost.PermanentError(
            f"{row.reference} {doubt}. Check the provider's records, and resolve this job. Or, to charge it, "
            f"run `python -m subscriptions.confirm_unpaid {row.reference} {row.version}` and rerun this job."
        )
    if row.state not in OPEN:
        return False
    if _is_uncharged(row, run):
        if not row.is_due:
            # It was moved or cancelled. This job now succeeds, so the row needs another ID when it falls due again.
            row.set_state(State.PLANNED)
            row.job_number += 1
            return False
        row.sent_at = models.now()
    row.set_state(State.SENT)
    row.sent_by_run = run.id
    return True


def _is_uncharged(row: Renewal, run: fencepost.Run) -> bool:
    if row.state == State.QUEUED:
        return True
    # With idempotent=False, a run starts again only if it asked to, or if a person found it not done and reran it.
    return row.state == State.SENT and not row.has_keys and row.sent_by_run == run.id


def _find_doubt(row: Renewal, run: fencepost.Run) -> str | None:
    """Return why this run could repeat the charge or overrule a person, if it could."""
    if row.resolution and not row.charge_id:
        return f"was closed as {row.state} by {row.resolution}"
    if row.state not in OPEN:
        return None
    # A job's instant is its submission. Only one this late can replace a job that retention has removed.
    if run.instant - row.queued_at > RETENTION - CLOCK_MARGIN:
        return "may have had an earlier job, whose resolution is no longer retained"
    if _is_uncharged(row, run):
        return None
    if not row.has_keys:
        return "may have been charged by a job that the cluster has lost"
    is_key_expired = models.now() - row.sent_at > provider.KEY_LIFETIME
    return "may have been charged under a key that has expired" if is_key_expired else None


async def _release(claimed: Renewal) -> None:
    """Record that a claim charged nothing, so that the customer can still move or cancel the renewal."""
    try:
        async with Session.begin() as session:
            row = await lock_renewal(session, claimed.reference)
            if row.version == claimed.version:
                row.set_state(State.QUEUED)
    except Exception:  # the retry can also continue from SENT
        logger.exception("Could not release %s", claimed.reference)
