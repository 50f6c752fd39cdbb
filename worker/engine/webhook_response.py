"""Converts a webhook response into an outcome."""

import re
from collections.abc import Collection, Mapping
from datetime import UTC
from email.utils import parsedate_to_datetime
from math import ceil
from typing import Final

from fencepost.worker.engine.masking import mask_text
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import MAX_RETRY_AFTER_MS, MAX_TAIL_BYTES, FailureReason

_SECONDS: Final = re.compile(r"[0-9]+(\.[0-9]*)?")


def response_outcome(
    status: int, headers: Mapping[str, str], body: bytes, *, hidden: Collection[str], now_ms: int
) -> Outcome:
    """Return the outcome for an HTTP response. A 2xx is a success, which confirms only receipt.

    Args:
        headers: a case-insensitive mapping.
        body: the start of the response body.
        hidden: the secrets to redact.
    """
    if 200 <= status < 300:  # noqa: PLR2004 - the 2xx range
        return Outcome(succeeded=True, reason=None, exit_code=None, ended_ms=now_ms, http_status=status)
    location = headers.get("Location")
    text = body.decode(errors="replace")
    message = f"Location: {location}\n{text}" if location is not None else text
    return failure_outcome(
        "http",
        message,
        hidden=hidden,
        now_ms=now_ms,
        http_status=status,
        retry_after_ms=retry_after_ms(headers.get("Retry-After"), headers.get("Date"), now_ms=now_ms),
    )


def failure_outcome(
    reason: FailureReason,
    message: str,
    *,
    now_ms: int,
    hidden: Collection[str] = (),
    http_status: int | None = None,
    retry_after_ms: int | None = None,
) -> Outcome:
    """Return a failed outcome whose tail is the redacted start of the message."""
    return Outcome(
        succeeded=False,
        reason=reason,
        exit_code=None,
        ended_ms=now_ms,
        tail=redacted_excerpt(message, hidden),
        http_status=http_status,
        retry_after_ms=retry_after_ms,
    )


def redacted_excerpt(text: str, hidden: Collection[str] = ()) -> str:
    """Redact secrets from response text, then truncate it to `MAX_TAIL_BYTES`."""
    return mask_text(text.replace("\0", ""), hidden).encode()[:MAX_TAIL_BYTES].decode(errors="ignore")


def retry_after_ms(text: str | None, date: str | None, *, now_ms: int) -> int | None:
    """Parse `Retry-After`, capped at `MAX_RETRY_AFTER_MS`; return None if it is absent or invalid.

    Args:
        text: a number of seconds or an HTTP date.
        date: the response's `Date` header, so that a date is compared with the server's own clock.
    """
    text = (text or "").strip()
    if _SECONDS.fullmatch(text):
        return ceil(min(float(text) * 1000, MAX_RETRY_AFTER_MS))
    until_ms = _parse_http_date_ms(text)
    if until_ms is None:
        return None
    from_ms = _parse_http_date_ms(date or "")
    return max(0, min(until_ms - (now_ms if from_ms is None else from_ms), MAX_RETRY_AFTER_MS))


def _parse_http_date_ms(text: str) -> int | None:
    """Return an HTTP date as Unix milliseconds, assuming UTC if it has no zone; None if it is invalid."""
    try:
        found = parsedate_to_datetime(text)
        # HTTP dates are always GMT, but the asctime format names no zone.
        return int((found if found.tzinfo is not None else found.replace(tzinfo=UTC)).timestamp() * 1000)
    except (ValueError, OverflowError):
        return None
