"""Parses the HTTP `Retry-After` header, for engines and API clients."""

import re
from datetime import UTC
from email.utils import parsedate_to_datetime
from math import ceil
from typing import Final

from fencepost.worker.protocol import MAX_RETRY_AFTER_MS

_SECONDS: Final = re.compile(r"[0-9]+(\.[0-9]*)?")


def retry_after_ms(text: str | None, date: str | None, *, now_ms: int | None) -> int | None:
    """Parse `Retry-After`, capped at `MAX_RETRY_AFTER_MS`; return None if it is absent or invalid.

    Args:
        text: a number of seconds or an HTTP date.
        date: the response's `Date` header, so that a date is compared with the server's own clock.
        now_ms: takes the place of a missing `date`. Without either, a date in `text` is ignored.
    """
    text = (text or "").strip()
    if _SECONDS.fullmatch(text):
        return ceil(min(float(text) * 1000, MAX_RETRY_AFTER_MS))
    until_ms = _parse_http_date_ms(text)
    sent_ms = _parse_http_date_ms(date or "")
    from_ms = now_ms if sent_ms is None else sent_ms
    if until_ms is None or from_ms is None:
        return None
    return max(0, min(until_ms - from_ms, MAX_RETRY_AFTER_MS))


def _parse_http_date_ms(text: str) -> int | None:
    """Return an HTTP date as Unix milliseconds, assuming UTC if it has no zone; None if it is invalid."""
    try:
        found = parsedate_to_datetime(text)
        # HTTP dates are always GMT, but the asctime format names no zone.
        return int((found if found.tzinfo is not None else found.replace(tzinfo=UTC)).timestamp() * 1000)
    except ValueError, OverflowError:
        return None
