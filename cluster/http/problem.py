"""Errors over HTTP, as RFC 9457 problem details; each one says whether the request took effect."""

from collections.abc import Mapping
from typing import Final, Literal

import msgspec

from fencepost.cluster.errors import NotApplied

Certainty = Literal["done", "not_done", "unknown"]

CONTENT_TYPE: Final = "application/problem+json"


class Problem(Exception):
    """A request that ends in an error, as RFC 9457 problem details.

    Attributes:
        status: HTTP status.
        title: short, the same for every occurrence of this kind of problem.
        detail: one sentence for a person: what, which thing, what to do next. Never a secret.
        certainty: whether the request took effect: "done", "not_done" (repeating it is safe) or "unknown".
        retry_after_s: when to try again, whole seconds, or None.
        headers: further response headers.
        code: a stable identifier for programs; by default the title in snake_case.
        fields: further members of the body.
    """

    def __init__(
        self,
        status: int,
        title: str,
        detail: str,
        certainty: Certainty,
        *,
        retry_after_s: int | None = None,
        headers: Mapping[str, str] | None = None,
        code: str | None = None,
        fields: Mapping[str, object] | None = None,
    ) -> None:
        """`retry_after_s` also adds a Retry-After header, and `code` defaults to the title in snake_case."""
        super().__init__(f"{status} {title}: {detail} ({certainty})")
        self.status = status
        self.title = title
        self.detail = detail
        self.certainty = certainty
        self.code = code or title.lower().replace(" ", "_")
        self.fields = fields or {}
        self.retry_after_s = retry_after_s
        retry = {} if retry_after_s is None else {"Retry-After": str(retry_after_s)}
        self.headers: Mapping[str, str] = {**(headers or {}), **retry}

    def body(self) -> bytes:
        """Return the problem as JSON, for `Content-Type: application/problem+json`."""
        return msgspec.json.encode(
            {
                **self.fields,
                "type": "about:blank",
                "title": self.title,
                "status": self.status,
                "detail": self.detail,
                "certainty": self.certainty,
                "code": self.code,
            }
        )


def unauthorized() -> Problem:
    """Return the 401 response. It is identical for all invalid tokens, so it reveals nothing."""
    return Problem(
        401,
        "Unauthorized",
        "The Authorization header must contain exactly one valid bearer token.",
        "not_done",
        headers={"WWW-Authenticate": "Bearer"},
    )


def malformed_request() -> Problem:
    """Return the 400 response for an authenticated caller's malformed request."""
    return Problem(400, "Bad Request", "Malformed HTTP request; check its request line and headers.", "not_done")


def headers_too_large(max_header_bytes: int) -> Problem:
    """Return the 431 response for an oversized request line or header, or too many headers."""
    return Problem(
        431,
        "Request Header Fields Too Large",
        f"A header field or the request line is longer than {max_header_bytes} bytes, or there are too many.",
        "not_done",
    )


def not_applied_problem(fault: NotApplied) -> Problem:
    """Return the 503 response for an unhandled `NotApplied`, as during shutdown."""
    return Problem(503, "Service Unavailable", f"Nothing was done ({fault}); try another voter.", "not_done")
