"""A process's TLS contexts. They share one certificate, which can be replaced at any time."""

import os
import platform
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, override

from fencepost import linux
from fencepost.tls.authority import CertificateError

_APPLICATION_VERIFICATION: Final = 50  # OpenSSL's X509_V_ERR_APPLICATION_VERIFICATION


class TlsContexts:
    """TLS 1.3 contexts for each kind of connection.

    Attributes:
        client: for clients; verifies the server's certificate and name, and that it is not a console.
        anonymous_client: the same, but it presents no certificate.
        for_voters: for a listener that requires a client certificate in the handshake.
        for_workers: verifies optional client certificates; the listener then decides who needs one.
        without_client_auth: for a listener that requests no client certificate.
    """

    def __init__(self, trusted: bytes) -> None:
        """Trust the CAs in PEM data, or raise `CertificateError` if it has none. `load_certificate` sets our own certificate."""
        self.client = _create_context(ssl.PROTOCOL_TLS_CLIENT, trusted, ssl.CERT_REQUIRED)
        self.anonymous_client = _create_context(ssl.PROTOCOL_TLS_CLIENT, trusted, ssl.CERT_REQUIRED)
        self.for_voters = _create_context(ssl.PROTOCOL_TLS_SERVER, trusted, ssl.CERT_REQUIRED)
        self.for_workers = _create_context(ssl.PROTOCOL_TLS_SERVER, trusted, ssl.CERT_OPTIONAL)
        self.without_client_auth = _create_context(ssl.PROTOCOL_TLS_SERVER, trusted, ssl.CERT_NONE)

    def load_certificate(self, certificate: bytes, key: bytes) -> None:
        """Use a certificate for new connections. Open connections are unaffected.

        Raises:
            CertificateError: the certificate or key is invalid, or they do not match. The contexts are unchanged.
        """
        trial = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)  # a failed load destroys a context's previous key
        try:
            with _private_file(certificate + key) as path:  # OpenSSL loads keys only from files
                for each in (trial, self.client, self.for_voters, self.for_workers, self.without_client_auth):
                    each.load_cert_chain(path)
        except ssl.SSLError as error:
            raise CertificateError(
                f"the certificate and its key cannot be used ({error.reason or 'unreadable'})"
            ) from None


@contextmanager
def _private_file(content: bytes) -> Iterator[str]:
    """Yield the path of a file that only this user can read. On Linux, it exists only in memory."""
    if platform.system() == "Linux":
        with os.fdopen(linux.memfd_create("certificate"), "wb") as stream:
            stream.write(content)
            stream.flush()
            yield f"/proc/self/fd/{stream.fileno()}"
    else:
        with TemporaryDirectory() as folder:
            (path := Path(folder, "certificate.pem")).write_bytes(content)
            yield str(path)


class _ObjectToVoter(ssl.SSLObject):
    """The client's end of an asyncio connection."""

    @override
    def do_handshake(self) -> None:
        super().do_handshake()
        _reject_console(self.getpeercert())


class _SocketToVoter(ssl.SSLSocket):
    """The client's end of a blocking connection."""

    @override
    def do_handshake(self, block: bool = False) -> None:
        super().do_handshake(block)
        _reject_console(self.getpeercert())


def _reject_console(certificate: Mapping[str, Any] | None) -> None:
    """Fail the handshake, before any token is sent, if the server is a console. It has its voter's CA and address."""
    subject = (certificate or {}).get("subject", ())
    if any(("organizationalUnitName", "console") in part for part in subject):
        message = "it belongs to a console, not to a voter"
        error = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, message)
        error.verify_code = _APPLICATION_VERIFICATION
        error.verify_message = message
        raise error


def _create_context(protocol: int, trusted: bytes, verify: ssl.VerifyMode) -> ssl.SSLContext:
    """Return a TLS 1.3 context that trusts only the given PEM certificates; raise `CertificateError` if unreadable."""
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.verify_mode = verify
    context.set_ecdh_curve("prime256v1")  # otherwise a client could choose a group that costs ten times as much
    if protocol == ssl.PROTOCOL_TLS_SERVER:
        context.num_tickets = 0  # our clients never resume sessions
    else:
        context.sslobject_class = _ObjectToVoter
        context.sslsocket_class = _SocketToVoter
    try:
        context.load_verify_locations(cadata=trusted.decode("ascii"))
    except ssl.SSLError, ValueError:
        raise CertificateError("there is no readable PEM certificate") from None
    return context
