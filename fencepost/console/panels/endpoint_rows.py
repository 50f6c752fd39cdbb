"""Table rows for endpoints and deliveries."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from http import HTTPStatus
from typing import Final

from fencepost.models.deliveries import EndpointForm
from fencepost.models.queries import DeliveryOrRange

_LABELS: Final = frozendict(
    {"well": ("Healthy", "succeeded"), "failing": ("Failing", "failed"), "off": ("Disabled", "cancelled")}
)
_REASONS: Final = frozendict(
    {
        "missed_window": "its deadline had passed before it was sent",
        "refused": "the worker refused to send it",
        "timeout": "timed out",
    }
)
UNUSED: Final = "no deliveries recorded"
OFF: Final = "it returned {}; deliveries are paused until it is enabled"
REDELIVERABLE: Final = frozenset({"Failed", "Skipped"})


@dataclass(frozen=True, slots=True)
class EndpointRow:
    """An endpoint. `url` is its host or the name of its secret; `detail` describes any problem."""

    name: str
    url: str
    label: str
    mark: str
    detail: str | None
    under_way: int
    waiting: int
    next_try: str | None

    @property
    def is_accepting(self) -> bool:
        """Whether it is neither failing nor disabled."""
        return self.mark in {"succeeded", "pending", "unknown"}


def endpoint_rows(rows: Iterable[EndpointForm], now: datetime) -> list[EndpointRow]:
    """Return the rows, failing and disabled endpoints first, then by name."""
    found = [_endpoint_row(row, now) for row in rows]
    return sorted(found, key=lambda each: (each.is_accepting, each.name))


def last_response(row: DeliveryOrRange) -> str:
    """Describe a delivery's last response, or why there was none."""
    response = row.last_answer or row.reason or ""
    return _REASONS.get(response, response.replace("_", " "))


def future_retry(row: DeliveryOrRange | EndpointForm, now: datetime) -> str | None:
    """Return the time of the next attempt, unless it is already due or none is planned."""
    next_try: str | None = row.next_try
    return next_try if next_try is not None and datetime.fromisoformat(next_try) > now else None


def _endpoint_row(row: EndpointForm, now: datetime) -> EndpointRow:
    """Build an endpoint's display row, explaining if it is off, failing or unused. A secret URL is only named."""
    label, mark = _LABELS.get(row.state, (row.state, "failed"))
    url = row.url if isinstance(row.url, str) else f"secret {row.url.secret}"
    name = f"{row.namespace}/{row.name}"
    detail, failure = row.says, f"with HTTP {row.http_status}" if row.http_status else "without a response"
    if row.state == "off":
        detail = OFF.format(
            "404 Not Found twice" if row.http_status == HTTPStatus.NOT_FOUND else "410 Gone for two runs"
        )
    elif detail is None and row.failures:
        detail = f"the last try failed {failure}"
        label, mark = ("Unsteady", "unknown") if row.state == "well" else (label, mark)
    elif row.state == "well" and not row.used:
        label, mark, detail = "Unused", "pending", UNUSED
    return EndpointRow(name, url, label, mark, detail, row.under_way, row.waiting, future_retry(row, now))
