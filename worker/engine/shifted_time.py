"""A run's local time, and the local time to which `shift` has moved it."""

from datetime import datetime, timedelta, timezone

from msgspec import UNSET

from fencepost.worker.protocol import Claim


def scheduled_local_time(claim: Claim) -> datetime | None:
    """Return a claim's scheduled time in its zone; None if that is unknown, because UTC would give a plausible, wrong date."""
    if claim.utc_offset_s is UNSET:
        return None
    return datetime.fromisoformat(claim.scheduled_for).astimezone(timezone(timedelta(seconds=claim.utc_offset_s)))


def shifted_local_time(claim: Claim) -> datetime | None:
    """Return a claim's shifted time with its own UTC offset; None if the run was not moved, or has no local time."""
    if claim.shifted_to is UNSET or claim.utc_offset_s is UNSET:
        return None
    shifted = datetime.fromisoformat(claim.shifted_to)
    if claim.shifted_offset_s is not UNSET:
        return shifted.astimezone(timezone(timedelta(seconds=claim.shifted_offset_s)))
    # The owner may no longer know the zone. A move keeps the time of day, except around a DST gap, so a difference
    # from whole days is a change of the clocks between the two dates.
    elapsed = shifted - datetime.fromisoformat(claim.scheduled_for)
    whole_days = timedelta(days=round(elapsed / timedelta(days=1)))
    return shifted.astimezone(timezone(timedelta(seconds=claim.utc_offset_s) + whole_days - elapsed))
