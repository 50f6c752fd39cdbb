"""Formats and inspects times in a schedule's time zone."""

from datetime import UTC, datetime, timedelta, tzinfo
from typing import Final

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def format_local_time(at_ms: int, tz: tzinfo) -> str:
    """Format a time as local ISO 8601 with its offset."""
    timespec = "milliseconds" if at_ms % 1000 else "seconds"
    whole = datetime.fromtimestamp(at_ms // 1000, UTC).replace(microsecond=at_ms % 1000 * 1000)
    return whole.astimezone(tz).isoformat(timespec=timespec)


def is_in_fold(at_ms: int, tz: tzinfo) -> bool:
    """Return whether the local time is in a DST fold, on either pass."""
    local = datetime.fromtimestamp(at_ms // 1000, tz)
    return local.replace(fold=0).utcoffset() != local.replace(fold=1).utcoffset()


def is_second_pass(at_ms: int, tz: tzinfo) -> bool:
    """Return whether the local time is in the second pass of a DST fold."""
    return datetime.fromtimestamp(at_ms // 1000, tz).fold == 1


def format_wall_time(wall_s: int) -> str:
    """Format a wall time as `2026-03-29 02:30`."""
    local = _EPOCH + timedelta(seconds=wall_s)
    return local.strftime("%Y-%m-%d %H:%M:%S" if local.second else "%Y-%m-%d %H:%M")
