"""Builds requests to endpoints. Every attempt has the same body and key, but a new timestamp and signature."""

import binascii
import json
import re
from base64 import b64decode, b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final
from urllib.parse import unquote

import msgspec
from multidict import CIMultiDict
from standardwebhooks import Webhook
from yarl import URL

from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.http.proxy import host_matches
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.engine.shifted_time import scheduled_local_time
from fencepost.worker.protocol import Claim, RemoteTarget, SecretName, WebhookTarget
from fencepost.worker.protocol.http_rules import Unsendable, check_header, split_url
from fencepost.worker.protocol.targets import method_of

SIGNATURES: Final = ("webhook-signature", "X-Signature")
RESERVED_HEADERS: Final = (
    *("X-Idempotency-Key", "X-Schedule-Id", "X-Run-Id", "X-Attempt", "X-Scheduled-For"),
    *("webhook-id", "webhook-timestamp", *SIGNATURES),
)
"""The headers of every delivery in `contracts/openapi/scheduler.yaml`, which an endpoint cannot override."""

_NON_SECRET_HEADERS: Final = frozenset({"content-type", "accept", "user-agent"})
_DISCORD_HOSTS: Final = ("discord.com", "*.discord.com", "discordapp.com", "*.discordapp.com")
_DISCORD_USER_AGENT: Final = "DiscordBot (Fencepost, 1)"  # Discord may block requests with any other form
_SEPARATORS: Final = re.compile(r"[/?&=;:,\s]+")
_PLAIN_WORD: Final = re.compile(r"[a-z]{1,15}")
_MIN_REDACTED_CHARS: Final = 6
_MIN_KEY_BYTES: Final = 24


@dataclass(frozen=True, slots=True)
class Request:
    """A request that is ready to send.

    Attributes:
        host: the destination, safe to display.
        hidden: the strings to redact if the response echoes them: `secrets`, and anything else that may be secret.
        secrets: the values read from secret files, and their parts.
    """

    method: str
    host: str
    url: URL = field(repr=False)
    headers: CIMultiDict[str] = field(repr=False)
    body: bytes = field(repr=False)
    hidden: frozenset[str] = field(repr=False)
    secrets: frozenset[str] = field(repr=False)


def build_request(claim: Claim, secrets: SecretFiles, *, now_ms: int, status_path: str = "") -> Request:
    """Build and sign the request to a claim's endpoint.

    Args:
        status_path: a path that replaces the endpoint's, or a query string to append to its URL.

    Raises:
        Refused: the URL, a header or a secret is invalid. The message quotes none of their values.
    """
    target, endpoint = claim.target, claim.endpoint
    if not isinstance(target, WebhookTarget | RemoteTarget) or endpoint is None:
        raise Refused(f"endpoint {getattr(target, 'endpoint', '')} no longer exists")
    namespace = claim.binding.namespace
    method = method_of(target) if isinstance(target, WebhookTarget) else "POST"
    try:
        url_text = secrets.resolve(namespace, endpoint.url)
        url, credentials = _build_url(url_text, status_path)
        configured = {name: secrets.resolve(namespace, value) for name, value in endpoint.headers.items()}
        if credentials is not None and "authorization" not in {name.lower() for name in configured}:
            configured["Authorization"] = f"Basic {b64encode(credentials.encode()).decode()}"
        is_read = method == "GET" or bool(status_path)
        headers = _endpoint_headers(configured, url, has_body=method != "GET", is_cacheable=is_read)
    except Unsendable as fault:
        raise Refused(f"endpoint {target.endpoint}: {fault}") from None
    body = b"" if method == "GET" else target.body.encode(errors="surrogatepass")
    fields = {}
    if isinstance(target, WebhookTarget) and target.secret_fields:
        fields = {name: secrets.resolve(namespace, value) for name, value in target.secret_fields.items()}
        body = _with_fields(body, fields)
    headers.update(_contract_headers(claim, now_ms))
    signing = {name: secrets.read(namespace, name) for name in endpoint.sign_with}
    if signing:
        signature = _signature_header(claim.idempotency_key, body, signing, now_ms)
        headers.update(dict.fromkeys(SIGNATURES, signature))
    secret = [
        credentials or "",
        *(value for name, value in configured.items() if name.lower() not in _NON_SECRET_HEADERS),
    ]
    values = [configured[name] for name, value in endpoint.headers.items() if isinstance(value, SecretName)]
    values += [form for each in signing.values() for form in (each, each.removeprefix("whsec_"))]
    values += [form for each in fields.values() for form in _json_forms(each)]
    from_files = _strings_to_redact(values, "").union(
        values, [url_text] if isinstance(endpoint.url, SecretName) else []
    )
    hidden = from_files | _strings_to_redact(secret, url.raw_path)
    return Request(method, url.host_port_subcomponent or "", url, headers, body, hidden, from_files)


def _with_fields(body: bytes, fields: Mapping[str, str]) -> bytes:
    """Add fields to a JSON object, leaving its other values as written.

    Raises Refused if the body is not a JSON object or a value is not UTF-8.
    """
    try:
        return msgspec.json.encode({**msgspec.json.decode(body, type=dict[str, msgspec.Raw]), **fields})
    except msgspec.DecodeError, UnicodeError:
        raise Refused("secret_fields requires a JSON object as the body, and UTF-8 secrets") from None


def _json_forms(value: str) -> set[str]:
    """Return a value as it is, as a JSON body contains it, and as a JSON response contains the value or that body."""
    forms = {value}
    for _ in range(2):
        forms |= {json.dumps(each, ensure_ascii=is_ascii)[1:-1] for each in forms for is_ascii in (False, True)}
    return forms


def _build_url(text: str, status_path: str) -> tuple[URL, str | None]:
    """Return the URL, without normalization, and the `user:password` removed from it.

    The whole request target is passed as the path, because yarl would drop the `?` of an empty query.
    """
    scheme, userinfo, authority, target = split_url(text)
    path = target if target.startswith("/") else f"/{target}"
    if status_path.startswith("?"):
        path += status_path if "?" not in path else f"&{status_path[1:]}"
    elif status_path:
        path = status_path
    url = URL.build(scheme=scheme, authority=authority, path=path, encoded=True)
    if not userinfo:
        return url, None
    return url, unquote(userinfo if ":" in userinfo else f"{userinfo}:")  # RFC 7617 requires the colon


def _endpoint_headers(
    configured: Mapping[str, str], url: URL, *, has_body: bool, is_cacheable: bool
) -> CIMultiDict[str]:
    """Return the endpoint's headers on top of the defaults, without those the worker sets itself. Raises Unsendable."""
    headers = CIMultiDict({"Content-Type": "application/json; charset=utf-8"} if has_body else {})
    if is_cacheable:  # a cached response would report a webhook that never arrived, or a remote job's old status
        headers["Cache-Control"] = "no-cache"
    headers["User-Agent"] = _DISCORD_USER_AGENT if host_matches(url.raw_host or "", _DISCORD_HOSTS) else "Fencepost"
    for name, value in configured.items():
        check_header(name, value)
        headers[name] = value
    for name in RESERVED_HEADERS:
        headers.popall(name, None)
    return headers


def _contract_headers(claim: Claim, now_ms: int) -> dict[str, str]:
    """Return the standard headers of every delivery: idempotency key, run identity and timestamp."""
    headers = {
        "Accept-Encoding": "identity",
        "X-Idempotency-Key": claim.idempotency_key,
        "X-Schedule-Id": claim.binding.schedule_id,
        "X-Run-Id": claim.binding.run_id,
        "X-Attempt": str(claim.binding.attempt),
        "X-Scheduled-For": claim.scheduled_for,
        "webhook-id": claim.idempotency_key,
        "webhook-timestamp": str(now_ms // 1000),
    }
    if local_time := scheduled_local_time(claim):
        headers["X-Scheduled-For-Local"] = local_time.isoformat()
    if claim.shifted_to:
        headers["X-Shifted-To"] = claim.shifted_to
    return headers


def _signature_header(key: str, body: bytes, signing: Mapping[str, str], now_ms: int) -> str:
    """Return one signature per signing secret, space-separated, newest first."""
    signed_at = datetime.fromtimestamp(now_ms // 1000, UTC)
    signers = [Webhook(_decode_signing_key(value, name)) for name, value in signing.items()]
    return " ".join(each.sign(key, signed_at, body) for each in signers)


def _decode_signing_key(text: str, name: str) -> bytes:
    """Decode a base64 key with an optional `whsec_` prefix; raise Refused if it is invalid or too short."""
    encoded = text.removeprefix("whsec_").rstrip("=")
    try:
        key = b64decode(encoded + "=" * (-len(encoded) % 4), validate=True)
    except binascii.Error, ValueError:
        key = b""
    if len(key) < _MIN_KEY_BYTES:
        expected = f"whsec_ and the base64 of at least {_MIN_KEY_BYTES} random bytes"
        raise Refused(f"invalid signing secret {name}: expected {expected}")
    return key


def _strings_to_redact(secret: list[str], path: str) -> frozenset[str]:
    """Return the strings to redact: each secret and the path, whole and in parts, as an error page might echo them.

    Short lower-case words in the path are exempt, because they help to diagnose errors.
    """
    pieces = {path, *(piece for part in secret for piece in (part, *_SEPARATORS.split(part)))}
    pieces |= {piece for piece in _SEPARATORS.split(path) if _PLAIN_WORD.fullmatch(piece) is None}
    written = {form for piece in pieces for form in (piece, unquote(piece), piece.replace("/", "\\/"))}
    return frozenset(word for word in written if len(word) >= _MIN_REDACTED_CHARS)
