"""Explains an error of OpenSSL to operators. Unlike `faults`, it needs no aiohttp, which is slow to import."""

import ssl
from collections.abc import Mapping
from typing import Final

from fencepost.manual import cite

_CLOCK: Final = "check `date` on both hosts"
_FOREIGN: Final = "its certificate is from another CA: both hosts need the ca.pem from the same `fencepost init`"
_UNTRUSTED: Final = (
    'its certificate is self-signed or from an untrusted CA: set tls = { ca = "FILE" } in the client configuration,'
    f" as `fencepost credential issue --ca FILE` does (see {cite('docs/operate/remote-access.md')})"
)
_UNKNOWN_ISSUER: Final = frozenset({7, 18, 19, 20, 21})  # OpenSSL's X509_V_ERR_…

_VERIFY: Final[Mapping[int, str]] = frozendict(
    {  # OpenSSL's X509_V_ERR_…
        9: f"its certificate is not valid yet: {_CLOCK}",
        10: f"its certificate has expired: {_CLOCK}; a worker that cannot renew its own needs a new one (see {cite('docs/operate/tls.md')})",
        26: "it presented a client-only certificate: this is not a voter's address",
    }
)
_REASONS: Final[Mapping[str, str]] = frozendict(
    {
        "HTTP_REQUEST": "it sent plain HTTP to a TLS listener: configure [tls] on that host and use https:// for this address",
        "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it presented no certificate: configure [tls] on that host",
        "WRONG_VERSION_NUMBER": "it does not use TLS: configure [tls] on that host, or use http:// for its address",
        "UNSUPPORTED_PROTOCOL": "it does not support TLS 1.3",
    }
)


def describe_ssl_error(ssl_error: ssl.SSLError, *, cluster_ca: bool) -> str:
    """Describe a failed handshake or read, in the terms of `faults.describe_tls_error`."""
    if isinstance(ssl_error, ssl.SSLCertVerificationError):
        if ssl_error.verify_code in _UNKNOWN_ISSUER:
            return _FOREIGN if cluster_ca else _UNTRUSTED
        detail = ssl_error.verify_message or "no reason given"
        return _VERIFY.get(ssl_error.verify_code, f"its certificate is not accepted ({detail.rstrip('.')})")
    reason = ssl_error.reason or "no reason given"
    if "ALERT" in reason:
        return f"it rejected this host's certificate ({reason.lower().replace('_', ' ')}); see its log"
    return _REASONS.get(reason, f"TLS failed ({reason.lower().replace('_', ' ')})")
