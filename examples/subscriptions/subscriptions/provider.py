"""The client of the payment provider. Replace this module, and keep its outcomes distinct."""

import os
from datetime import timedelta
from typing import NamedTuple

import httpx

from subscriptions.models import Renewal

HAS_KEYS = os.environ.get("PROVIDER_HAS_KEYS") == "true"
"""Whether the provider executes each idempotency key once."""
KEY_LIFETIME = timedelta(hours=23)
"""How long the provider is trusted to remember a key. Keep it below the time that yours promises."""


class Charge(NamedTuple):
    id: str
    cents: int
    status: str  # succeeded, declined or pending


class Busy(Exception):
    """This request definitely charged nothing."""


def connect() -> httpx.AsyncClient:
    # httpx repeats no request. A library that does could charge with one request, and report the 429 of the next.
    return httpx.AsyncClient(base_url=os.environ.get("PROVIDER_URL", "http://127.0.0.1:8001"), timeout=30)


async def send(row: Renewal) -> Charge:
    """Return a charge that has succeeded or was declined. After any exception but `Busy`, it may have been made."""
    body = {"reference": row.reference, "customer": row.customer, "cents": row.cents}
    headers = {"Idempotency-Key": row.reference} if row.has_keys else {}
    async with connect() as http:
        try:
            response = await http.post("/charges", json=body, headers=headers)
        except (httpx.ConnectError, httpx.ConnectTimeout) as error:  # only these precede the request
            raise Busy from error
    if response.status_code == httpx.codes.TOO_MANY_REQUESTS:
        raise Busy
    charge = _parse(response.raise_for_status().json())
    if charge.status not in ("succeeded", "declined"):
        raise RuntimeError(f"the charge {charge.id} is {charge.status}")
    return charge


async def find_charges(reference: str) -> list[Charge]:
    async with connect() as http:
        response = await http.get("/charges", params={"reference": reference})
    return [_parse(each) for each in response.raise_for_status().json()]


def _parse(fields: dict) -> Charge:
    return Charge(fields["id"], fields["cents"], fields["status"])
