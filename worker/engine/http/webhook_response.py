"""Converts a webhook response into an outcome."""

from collections.abc import Collection, Mapping
from typing import Final

from fencepost.error_digest import MAX_WHOLE_BYTES, truncation_note
from fencepost.worker.engine.masking import mask_text
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import MAX_TAIL_BYTES, FailureReason
from fencepost.worker.protocol.retry_after import retry_after_ms

MAX_READ_BYTES: Final = 16 * 1024
"""How much of a response body a worker reads."""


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
    """Redact secrets from response text, then truncate it to `MAX_TAIL_BYTES`, with a digest if it was read whole."""
    redacted = mask_text(text.replace("\0", ""), hidden)
    encoded = redacted.encode()
    if len(encoded) <= MAX_WHOLE_BYTES or len(text.encode()) >= MAX_READ_BYTES:
        return encoded[:MAX_TAIL_BYTES].decode(errors="ignore")
    return f"{truncation_note(redacted)}\n{encoded[:MAX_WHOLE_BYTES].decode(errors='ignore')}"
