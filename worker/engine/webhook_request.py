"""What is sent to an endpoint: the same body and key on every try, a fresh time stamp and signature. Pure but for secrets."""

import binascii
import re
from base64 import b64decode, b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final
from urllib.parse import unquote

from multidict import CIMultiDict
from standardwebhooks import Webhook
from yarl import URL

from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.protocol import Claim, Endpoint, RemoteTarget, WebhookTarget
from fencepost.worker.protocol.http_rules import Unsendable, check_header, split_url
from fencepost.worker.protocol.targets import method_of

SIGNATURES: Final = ("webhook-signature", "X-Signature")
OURS: Final = (
    *("X-Idempotency-Key", "X-Schedule-Id", "X-Run-Id", "X-Attempt", "X-Scheduled-For"),
    *("webhook-id", "webhook-timestamp", *SIGNATURES),
)
"""The headers of the contract (`contracts/openapi/scheduler.yaml`): an endpoint's own never stand in their place."""

_HARMLESS: Final = frozenset({"content-type", "accept", "user-agent"})
_PIECES: Final = re.compile(r"[/?&=;:,\s]+")
_PLAIN_WORD: Final = re.compile(r"[a-z]{1,15}")
_LEAST_HIDDEN: Final = 6
_LEAST_KEY_BYTES: Final = 24


@dataclass(frozen=True, slots=True)
class Request:
    """One request.

    Attributes:
        host: where it goes, as people may read it.
        hidden: what must not be shown of an answer that repeats it.
    """

    method: str
    host: str
    url: URL = field(repr=False)
    headers: CIMultiDict[str] = field(repr=False)
    body: bytes = field(repr=False)
    hidden: frozenset[str] = field(repr=False)


def request_of(claim: Claim, secrets: SecretFiles, *, now_ms: int, place: str = "") -> Request:
    """Return the request of a claim to its endpoint.

    Args:
        place: where on the endpoint's host it goes: a path; or a query, which is added to the endpoint's own address.

    Raises:
        Refused: its address, a header or a secret is not as it must be; the text holds none of them.
    """
    target, endpoint = claim.target, claim.endpoint
    if not isinstance(target, WebhookTarget | RemoteTarget) or endpoint is None:
        raise Refused(f"endpoint {getattr(target, 'endpoint', '')} is not there any more")
    namespace = claim.binding.namespace
    method = method_of(target) if isinstance(target, WebhookTarget) else "POST"
    try:
        url, credentials = _address(secrets.text_of(namespace, endpoint.url), place)
        own = {name: secrets.text_of(namespace, value) for name, value in endpoint.headers.items()}
        if credentials is not None and "authorization" not in {name.lower() for name in own}:
            own["Authorization"] = f"Basic {b64encode(credentials.encode()).decode()}"
        headers = _own_headers(own, method)
    except Unsendable as fault:
        raise Refused(f"endpoint {target.endpoint}: {fault}") from None
    body = b"" if method == "GET" else target.body.encode(errors="surrogatepass")
    headers.update(_contract_headers(claim, now_ms))
    if endpoint.sign_with:
        signature = _signature(claim.idempotency_key, body, endpoint, secrets, namespace, now_ms)
        headers.update(dict.fromkeys(SIGNATURES, signature))
    secret = [credentials or "", *(value for name, value in own.items() if name.lower() not in _HARMLESS)]
    return Request(method, url.host_port_subcomponent or "", url, headers, body, _hidden(secret, url.raw_path))


def _address(text: str, place: str) -> tuple[URL, str | None]:
    """Return an address that is sent as it is written, and the user and password that it holds.

    The whole request target is handed over as a path: yarl would drop the `?` of an empty query.
    """
    scheme, userinfo, authority, target = split_url(text)
    path = target if target.startswith("/") else f"/{target}"
    if place.startswith("?"):
        path += place if "?" not in path else f"&{place[1:]}"
    elif place:
        path = place
    url = URL.build(scheme=scheme, authority=authority, path=path, encoded=True)
    if not userinfo:
        return url, None
    return url, unquote(userinfo if ":" in userinfo else f"{userinfo}:")  # RFC 7617 requires the colon


def _own_headers(own: Mapping[str, str], method: str) -> CIMultiDict[str]:
    """Return the endpoint's headers on top of the defaults. Raises Unsendable."""
    # A GET that is answered from a cache would succeed without running the job.
    default = {"Cache-Control": "no-cache"} if method == "GET" else {"Content-Type": "application/json; charset=utf-8"}
    headers = CIMultiDict({**default, "User-Agent": "Fencepost"})
    for name, value in own.items():
        check_header(name, value)
        headers[name] = value
    for name in OURS:
        headers.popall(name, None)
    return headers


def _contract_headers(claim: Claim, now_ms: int) -> dict[str, str]:
    return {
        "Accept-Encoding": "identity",
        "X-Idempotency-Key": claim.idempotency_key,
        "X-Schedule-Id": claim.binding.schedule_id,
        "X-Run-Id": claim.binding.run_id,
        "X-Attempt": str(claim.binding.attempt),
        "X-Scheduled-For": claim.scheduled_for,
        "webhook-id": claim.idempotency_key,
        "webhook-timestamp": str(now_ms // 1000),
    }


def _signature(key: str, body: bytes, endpoint: Endpoint, secrets: SecretFiles, namespace: str, now_ms: int) -> str:
    """Return one signature for each secret, the newest first, with blanks between them."""
    signed_at = datetime.fromtimestamp(now_ms // 1000, UTC)
    signers = [Webhook(_signing_key(secrets.read(namespace, name), name)) for name in endpoint.sign_with]
    return " ".join(each.sign(key, signed_at, body) for each in signers)


def _signing_key(text: str, name: str) -> bytes:
    encoded = text.removeprefix("whsec_").rstrip("=")
    try:
        key = b64decode(encoded + "=" * (-len(encoded) % 4), validate=True)
    except (binascii.Error, ValueError):
        key = b""
    if len(key) < _LEAST_KEY_BYTES:
        words = f"whsec_ and the base64 of at least {_LEAST_KEY_BYTES} random bytes"
        raise Refused(f"the secret {name} cannot sign: write into its file {words}")
    return key


def _hidden(secret: list[str], path: str) -> frozenset[str]:
    """Return what may be secret, whole and in pieces, as a page of faults would write it.

    Of a path, a short word of lower-case letters is none: `ledger` in an answer helps whoever reads it.
    """
    pieces = {path, *(piece for part in secret for piece in (part, *_PIECES.split(part)))}
    pieces |= {piece for piece in _PIECES.split(path) if _PLAIN_WORD.fullmatch(piece) is None}
    written = {form for piece in pieces for form in (piece, unquote(piece), piece.replace("/", "\\/"))}
    return frozenset(word for word in written if len(word) >= _LEAST_HIDDEN)
