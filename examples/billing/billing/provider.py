"""The client of the payment providers. Replace this module, and keep its outcomes distinct."""

import json
from contextlib import closing
from datetime import timedelta
from http import HTTPStatus
from http.client import HTTPConnection, HTTPSConnection
from urllib.parse import urlsplit

from django.conf import settings

from billing.models import Payment, State

KEY_LIFETIME = timedelta(hours=23)
"""How long the card provider is trusted to remember a key. Keep it below the time that yours promises."""
TIMEOUT_S = 30
DEFAULT_RETRY_AFTER_S = 10


class Busy(Exception):
    """This request definitely paid nothing, and may be repeated."""

    def __init__(self, retry_after_s: int = DEFAULT_RETRY_AFTER_S) -> None:
        super().__init__(f"the provider took no payment; try again in {retry_after_s} s")
        self.retry_after_s = retry_after_s


def send(payment: Payment, idempotency_key: str | None = None) -> State:
    """Send one request, and return PAID or DECLINED. After any exception but `Busy`, it may have paid."""
    body = {
        "reference": payment.reference,
        "customer": payment.customer_id,
        "kind": payment.kind,
        "cents": payment.cents,
    }
    headers = {"Idempotency-Key": idempotency_key} if idempotency_key else {}
    url = urlsplit(settings.PROVIDER_URL)
    connection_type = HTTPSConnection if url.scheme == "https" else HTTPConnection
    with closing(connection_type(url.netloc, timeout=TIMEOUT_S)) as connection:
        try:
            connection.connect()
        except OSError as error:  # unlike any later error, this one precedes the request
            raise Busy from error
        connection.request("POST", f"/{payment.method}", json.dumps(body), headers)
        with connection.getresponse() as response:
            status = response.status
            retry_after = response.getheader("Retry-After", "")

    if status == HTTPStatus.OK:
        return State.PAID
    if status == HTTPStatus.PAYMENT_REQUIRED:
        return State.DECLINED
    if status == HTTPStatus.TOO_MANY_REQUESTS:
        raise Busy(int(retry_after) if retry_after.isdecimal() else DEFAULT_RETRY_AFTER_S)
    raise RuntimeError(f"the provider answered {status}, so {payment} may have been paid")
