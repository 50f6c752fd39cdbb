"""The client of the payment providers. Replace this module, and keep its outcomes distinct."""

import json
from contextlib import closing
from datetime import timedelta
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import NamedTuple
from urllib.parse import urlencode, urlsplit

from django.conf import settings

from billing.models import Payment, State

KEY_LIFETIME = timedelta(hours=23)
"""How long the card provider is trusted to remember a key. Keep it below the time that yours promises."""
TIMEOUT_S = 30
DEFAULT_RETRY_AFTER_S = 10


class Answer(NamedTuple):
    state: State
    provider_id: str = ""
    error: str = ""


class Busy(Exception):
    """This request definitely paid nothing, and may be repeated."""

    def __init__(self, retry_after_s: int = DEFAULT_RETRY_AFTER_S) -> None:
        super().__init__(f"the provider took no payment; try again in {retry_after_s} s")
        self.retry_after_s = retry_after_s


class StoredError(Exception):
    """The provider repeats this error for every request with the key. The first one may have paid."""


def send(payment: Payment, idempotency_key: str | None = None) -> Answer:
    """Send one request, and return PAID, DECLINED or REJECTED. After any exception but `Busy`, it may have paid."""
    body = {
        "reference": payment.reference,
        "customer": payment.customer_id,
        "kind": payment.kind,
        "cents": payment.cents,
    }
    if payment.refund_of:
        body["charge"] = payment.refund_of.provider_id
    response, text = _request("POST", f"/{payment.method}", json.dumps(body), idempotency_key)

    if response.status == HTTPStatus.OK:
        return Answer(State.PAID, provider_id=json.loads(text)["id"])
    error = f"HTTP {response.status}"
    if response.status == HTTPStatus.PAYMENT_REQUIRED:
        return Answer(State.DECLINED, error=error)
    # Only a replay shows that an error is the key's result. Any other may be temporary, or follow a request that paid.
    if response.getheader("Idempotent-Replayed") == "true":
        if response.status == HTTPStatus.BAD_REQUEST:
            return Answer(State.REJECTED, error=error)
        raise StoredError(error)
    if response.status == HTTPStatus.TOO_MANY_REQUESTS:
        retry_after = response.getheader("Retry-After", "")
        raise Busy(int(retry_after) if retry_after.isdecimal() else DEFAULT_RETRY_AFTER_S)
    raise RuntimeError(f"the provider answered {error}")


def find_ids(payment: Payment) -> list[str]:
    """Return the IDs of the payments made with this reference. A search pays nothing, so a failure raises `Busy`."""
    try:
        response, text = _request("GET", "/statement?" + urlencode({"reference": payment.reference}))
        if response.status != HTTPStatus.OK:
            raise Busy
        return [json.loads(line)["id"] for line in text.splitlines()]
    except (OSError, HTTPException) as error:
        raise Busy from error


def _request(method: str, path: str, body: str | None = None, key: str | None = None) -> tuple[HTTPResponse, bytes]:
    url = urlsplit(settings.PROVIDER_URL)
    connection_type = HTTPSConnection if url.scheme == "https" else HTTPConnection
    with closing(connection_type(url.netloc, timeout=TIMEOUT_S)) as connection:
        try:
            connection.connect()
        except OSError as error:  # unlike any later error, this one precedes the request
            raise Busy from error
        connection.request(method, path, body, {"Idempotency-Key": key} if key else {})
        with connection.getresponse() as response:
            return response, response.read()
