"""What a failed TLS connection means for people: which of the two hosts to look at, and what to do there."""

import errno
import ssl
from collections.abc import Iterator, Mapping
from types import MappingProxyType
from typing import Final

import aiohttp

_CLOCK: Final = "look at `date` on both hosts"
_FOREIGN: Final = "its certificate is of another authority: both hosts need the ca.pem that one `fencepost init` made"

_VERIFY: Final[Mapping[int, str]] = MappingProxyType(
    {  # OpenSSL's X509_V_ERR_…
        9: f"its certificate is not valid yet: {_CLOCK}",
        10: f"its certificate has ended: {_CLOCK}; a worker that was off for most of a year needs a new one (docs/how-to/tls.md)",
        18: _FOREIGN,
        19: _FOREIGN,
        20: _FOREIGN,
        21: _FOREIGN,
        7: _FOREIGN,
        26: "its certificate is for a caller, and this host dialled it: that is no voter's address",
    }
)
_REASONS: Final[Mapping[str, str]] = MappingProxyType(
    {
        "HTTP_REQUEST": "it speaks plain HTTP where TLS is spoken: where this address is told to it, write https://, and give it [tls]",
        "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it shows no certificate: give it [tls]",
        "WRONG_VERSION_NUMBER": "it speaks no TLS there: give it [tls], or write http:// where its address is told to this host",
        "UNSUPPORTED_PROTOCOL": "it speaks an older TLS than 1.3",
    }
)


def words_for(fault: BaseException) -> str | None:
    """Return what is wrong between this host and the other one, which "it" is; None if it cannot be TLS."""
    if isinstance(fault, aiohttp.ServerDisconnectedError | ConnectionResetError) or _is_reset(fault):
        return "it hung up without an answer: if it runs, its log says why"
    found = [each for each in _causes(fault) if isinstance(each, ssl.SSLError)]
    if not found:
        return None
    error = found[-1]  # those before it are wrappers of a library
    if isinstance(error, ssl.SSLCertVerificationError):
        why = error.verify_message or "no reason given"
        return _VERIFY.get(error.verify_code, f"its certificate is not accepted ({why.rstrip('.')})")
    reason = error.reason or "no reason given"
    if "ALERT" in reason:
        return f"it does not accept the certificate of this host ({reason.lower().replace('_', ' ')}); its log says why"
    return _REASONS.get(reason, f"TLS failed ({reason.lower().replace('_', ' ')})")


def _is_reset(fault: BaseException) -> bool:
    return isinstance(fault, aiohttp.ClientOSError) and fault.errno in {errno.ECONNRESET, errno.EPIPE}


def _causes(fault: BaseException | None) -> Iterator[BaseException]:
    while fault is not None:
        yield fault
        fault = fault.__cause__
