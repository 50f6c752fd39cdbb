"""Checks whether a console serves, as an application would find it. No credential is sent."""

import http.client
import ssl
from contextlib import closing
from typing import Final
from urllib.parse import urlsplit

from msgspec.structs import replace

from fencepost.conditions.health import CERTIFICATE_WARNING_DAYS
from fencepost.models.status.consoles import ConsoleForm
from fencepost.process.local_address import has_only_ipv6
from fencepost.tls.authority import CertificateError, parse_certificates

TIMEOUT_S: Final = 4.0
DAY_MS: Final = 86_400_000
WARNING_DIVISOR: Final = 6
"""Certbot and cert-manager renew with a third of the lifetime left, so only half of that shows a fault."""


def probe_context(ca: str | None) -> ssl.SSLContext:
    """Return a context that trusts `ca`. Without one it accepts any certificate, whose CA and name only clients know."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if ca is None:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    else:
        context.load_verify_locations(cadata=ca)
    return context


def probe_console(console: ConsoleForm, tls: ssl.SSLContext, now_ms: int) -> ConsoleForm:
    """Request the readiness check, and return `console` with the result. Blocks."""
    try:
        with closing(_connection(console.url, tls)) as connection:
            connection.connect()
            if isinstance(connection.sock, ssl.SSLSocket):
                console = _with_expiry(console, connection.sock.getpeercert(binary_form=True) or b"", now_ms)
            connection.request("GET", "/readyz")
            status = connection.getresponse().status
    except (OSError, http.client.HTTPException, CertificateError, UnicodeError) as error:
        return replace(console, is_serving=False, problem=_describe(error, console.url))
    if console.certificate_days is not None and console.certificate_days < 0:
        return replace(console, is_serving=False, problem="its certificate has expired")
    if status != http.client.OK:
        return replace(console, is_serving=False, problem=f"/readyz returned {status}")
    return replace(console, is_serving=True)


def _connection(url: str, tls: ssl.SSLContext) -> http.client.HTTPConnection:
    parts = urlsplit(url)
    if parts.scheme == "https":
        return http.client.HTTPSConnection(parts.netloc, timeout=TIMEOUT_S, context=tls)
    return http.client.HTTPConnection(parts.netloc, timeout=TIMEOUT_S)


def _with_expiry(console: ConsoleForm, der: bytes, now_ms: int) -> ConsoleForm:
    (certificate,) = parse_certificates(ssl.DER_cert_to_PEM_cert(der).encode("ascii"))
    left_ms = certificate.ends_ms - now_ms
    lifetime_ms = certificate.ends_ms - certificate.begins_ms
    warning_ms = min(CERTIFICATE_WARNING_DAYS * DAY_MS, lifetime_ms // WARNING_DIVISOR)
    return replace(console, certificate_days=left_ms // DAY_MS, is_expiring=left_ms < warning_ms)


def _describe(error: Exception, url: str) -> str:
    """Return a reason without any text from the peer, because it goes into notifications."""
    match error:
        case ssl.SSLCertVerificationError():
            return f"its certificate is rejected: {error.verify_message.rstrip('.')}"
        case TimeoutError():
            return f"no response within {TIMEOUT_S:g} s"
        case ssl.SSLError():
            return "the TLS handshake failed"
        case ConnectionRefusedError() if has_only_ipv6(urlsplit(url).hostname or ""):
            return "connection refused; its host has only IPv6 addresses, so if it runs, make it listen on [::]"
        case OSError() if error.strerror:
            return error.strerror.lower()
        case _:
            return "no valid response"
