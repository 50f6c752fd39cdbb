"""Endpoints and what is sent to them, as a person reads it. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from types import MappingProxyType
from typing import Any, Final

Row = Mapping[str, Any]

_WORDS: Final = MappingProxyType(
    {"well": ("Well", "succeeded"), "failing": ("Fails", "failed"), "off": ("Off", "cancelled")}
)
_REASONS: Final = MappingProxyType(
    {
        "missed_window": "its deadline had passed before it was sent",
        "refused": "it could not be sent as it is",
        "timeout": "no whole answer in time",
    }
)
UNUSED: Final = "no delivery to it is on record"
OFF: Final = "it answered 410, gone, to two runs; nothing is sent until somebody turns it on"
REDELIVERABLE: Final = frozenset({"Failed", "Skipped"})
"""States in which a delivery that did not arrive can be sent once more."""


@dataclass(frozen=True, slots=True)
class EndpointRow:
    """One endpoint.

    Attributes:
        url: the host, or the name of the secret that holds the address.
        says: what is wrong; None if nothing is.
        next_try: before which it is left alone; None if it is not.
    """

    name: str
    url: str
    word: str
    mark: str
    says: str | None
    under_way: int
    waiting: int
    next_try: str | None

    @property
    def takes(self) -> bool:
        """Whether nothing speaks against what is sent there."""
        return self.mark in {"succeeded", "pending"}


def endpoint_rows(rows: Iterable[Row], now: datetime) -> list[EndpointRow]:
    """Return the endpoints, those that do not take what is sent first, then by name."""
    found = [_endpoint(row, now) for row in rows]
    return sorted(found, key=lambda each: (each.takes, each.name))


def last_response(row: Row) -> str:
    """Return how the newest try of a delivery was answered, or why there was none."""
    said = row["last_answer"] or row["reason"] or ""
    return _REASONS.get(said, said.replace("_", " "))


def future_retry(row: Row, now: datetime) -> str | None:
    """Return until when a delivery or an endpoint waits for its next try; None if that is due, or it waits for nothing."""
    next_try: str | None = row["next_try"]
    return next_try if next_try is not None and datetime.fromisoformat(next_try) > now else None


def _endpoint(row: Row, now: datetime) -> EndpointRow:
    word, mark = _WORDS[row["state"]]
    url = row["url"] if isinstance(row["url"], str) else f"secret {row['url']['secret']}"
    name = f"{row['namespace']}/{row['name']}"
    says, how = row["says"], f"HTTP {row['http_status']}" if row["http_status"] else "no answer"
    if row["state"] == "off":
        says = OFF
    elif says is None and row["failures"]:
        says = f"the last try failed with {how}"
    elif row["state"] == "well" and not row.get("used", True):
        word, mark, says = "Not known", "pending", UNUSED
    return EndpointRow(name, url, word, mark, says, row["under_way"], row["waiting"], future_retry(row, now))
