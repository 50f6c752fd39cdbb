"""Validates an endpoint from a file or a request."""

from typing import Final

from fencepost.models.definitions import EndpointBody
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.schedule_spec import EndpointSpec
from fencepost.worker.protocol import Endpoint, Value
from fencepost.worker.protocol.http_rules import Unsendable, check_header, split_url

MAX_URL_CHARS: Final = 2_048
MAX_HEADERS: Final = 50
MAX_VALUE_CHARS: Final = 4_096
MAX_TIMEOUT_MS: Final = 600_000


def endpoint_spec(body: EndpointBody) -> EndpointSpec:
    """Validate an endpoint's URL, headers, signing secrets, timeout and slots, and return its stored definition.

    Raises:
        InvalidDefinition: a part of it is not valid.
    """
    _check_url(body.url)
    if len(body.headers) > MAX_HEADERS:
        raise InvalidDefinition(("headers",), f"more than {MAX_HEADERS} headers")
    for name, value in body.headers.items():
        try:
            check_header(name, value if isinstance(value, str) else "")
        except Unsendable as error:
            raise InvalidDefinition(("headers", name), str(error)) from None
        if isinstance(value, str) and (len(value) > MAX_VALUE_CHARS or not value.isprintable()):
            raise InvalidDefinition(
                ("headers", name), f"the value must be one line of at most {MAX_VALUE_CHARS} characters"
            )
    if len(set(body.sign_with)) < len(body.sign_with):
        raise InvalidDefinition(("sign_with",), "a secret is named twice")
    if not 1 <= body.timeout_ms <= MAX_TIMEOUT_MS:
        raise InvalidDefinition(("timeout_ms",), f"it is out of range; use 1 ms to {MAX_TIMEOUT_MS // 60_000} m")
    if not 1 <= body.places <= MAX_WAITING:
        raise InvalidDefinition(("places",), f"{body.places} is out of range; use 1 to {MAX_WAITING}")
    spec = Endpoint(url=body.url, timeout_ms=body.timeout_ms, headers=body.headers, sign_with=body.sign_with)
    return EndpointSpec(body.namespace, body.name, spec, body.places)


def _check_url(url: Value) -> None:
    """Raise InvalidDefinition if a literal URL is invalid, too long or has credentials. Workers validate secret URLs."""
    if not isinstance(url, str):
        return
    if len(url) > MAX_URL_CHARS:
        raise InvalidDefinition(("url",), f"longer than {MAX_URL_CHARS} characters")
    try:
        parts = split_url(url)
    except Unsendable as error:
        raise InvalidDefinition(("url",), str(error)) from None
    if parts.userinfo is not None:
        raise InvalidDefinition(
            ("url",), 'it contains a password, which others could read; write url = { secret = "NAME" }'
        )
