"""Builds responses about webhook endpoints."""

import sqlite3
from typing import Final
from urllib.parse import urlsplit

from msgspec.structs import asdict

from fencepost.models.definitions import EndpointBody
from fencepost.models.deliveries import EndpointForm
from fencepost.models.runs import WaitingForm
from fencepost.runner.checkpoint.records import Endpoint
from fencepost.runner.checkpoint.states.attempt_commands import Reason
from fencepost.runner.checkpoint.states.endpoint import NOT_FOUND, PROBE_EVERY_MS, denial_reason, health_of
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import format_timestamp
from fencepost.worker.protocol import Value

_MINUTE: Final = "minute" if PROBE_EVERY_MS == 60_000 else f"{PROBE_EVERY_MS / 1_000:g} s"  # noqa: PLR2004 -- a minute


def endpoint_form(db: sqlite3.Connection, row: Endpoint, waiting: int, *, used: bool) -> EndpointForm:
    """Build an endpoint's list entry, with its health but without the URL's path or header values.

    `waiting` counts its Pending deliveries, and `used` is whether any delivery is retained.
    """
    return EndpointForm(
        namespace=row.namespace,
        name=row.name,
        url=_redact_url(row.spec.url),
        headers=sorted(row.spec.headers),
        sign_with=row.spec.sign_with,
        timeout_ms=row.spec.timeout_ms,
        places=row.places,
        state=health_of(row),
        failures=row.failures,
        http_status=row.http_status,
        under_way=row.held,
        waiting=waiting,
        next_try=None if row.off or row.next_probe_ms is None else format_timestamp(row.next_probe_ms),
        says=describe_endpoint_problem(db, row),
        used=used,
        row_revision=row.revision,
    )


def _redact_url(url: Value) -> Value:
    """Redact a URL to its scheme, host and port. A secret reference is returned unchanged."""
    if not isinstance(url, str):
        return url
    parts = urlsplit(url)
    host = parts.netloc.rpartition("@")[2]
    return f"{parts.scheme}://{host}" + ("/…" if parts.path.strip("/") or parts.query else "")


def endpoint_body(row: Endpoint) -> EndpointBody:
    """Convert a stored endpoint back to its apply body."""
    return EndpointBody(namespace=row.namespace, name=row.name, places=row.places, **asdict(row.spec))


def endpoint_waiting_reason(row: Endpoint, now_ms: int) -> WaitingForm | None:
    """Return why an endpoint delays its deliveries, or None."""
    name = f"{row.namespace}/{row.name}"
    match denial_reason(row, now_ms):
        case None:
            return None
        case Reason.ENDPOINT_FULL:
            return WaitingForm("endpoint_full", f"a slot at endpoint {name}: {row.held} of {row.places} are in use")
        case reason:
            state = "is disabled" if row.off else "is failing"
            return WaitingForm(reason.value, f"endpoint {name}, which {state}", f"fencepost endpoint enable {name}")


def describe_endpoint_problem(db: sqlite3.Connection, row: Endpoint) -> str | None:
    """Describe an endpoint's problem and its fix; None if it is healthy."""
    name = f"{row.namespace}/{row.name}"
    match health_of(row):
        case "well":
            return None
        case "off":
            cause = "two 404 responses from Discord" if row.http_status == NOT_FOUND else "410 responses to two runs"
            return f"disabled after {cause}; `fencepost endpoint enable {name}` resumes deliveries"
        case "failing":
            problem = f"{row.failures} consecutive attempts failed (last: {_describe_last_failure(db, row)}); see `fencepost show {row.failed_run}`"
            if row.next_probe_ms is None:
                return problem
            return f"{problem}. It is probed every {_MINUTE}; `fencepost endpoint enable {name}` retries immediately"


def _describe_last_failure(db: sqlite3.Connection, row: Endpoint) -> str:
    if row.http_status is not None:
        return f"HTTP {row.http_status}"
    finished = [each for each in queries.attempts(db, row.failed_run or "") if each.ended_ms is not None]
    if finished and finished[-1].reason == "no_connection":
        return "the connection or its certificate check failed"
    return "no response" if row.failed_runs else "not sent"
