"""The local time to which `shift` has moved a run."""

from datetime import datetime, timedelta, timezone


def shifted_local_time(local_time: datetime, shifted: datetime) -> datetime:
    """Return the instant `shifted` with its own UTC offset, given the run's scheduled local time.

    A move keeps the time of day, so any difference from whole days is a change of the clocks between the two dates.
    The result therefore needs no tzdata, and is the same on every attempt.
    """
    elapsed = shifted - local_time
    whole_days = timedelta(days=round(elapsed / timedelta(days=1)))
    offset = local_time.utcoffset()
    assert offset is not None, "a local time has an offset"
    return shifted.astimezone(timezone(offset + whole_days - elapsed))
