"""A process's TLS contexts. They share one certificate, which can be replaced at any time."""

import os
import ssl

from fencepost import linux
from fencepost.tls.authority import Unusable


class Contexts:
    """TLS 1.3 contexts for each kind of connection.

    Attributes:
        calling: for clients; verifies the server's certificate and name.
        for_voters: for a listener that requires a client certificate in the handshake.
        for_workers: verifies optional client certificates; the listener then decides who needs one.
        for_anybody: for a listener that requests no client certificate.
    """

    def __init__(self, trusted: bytes) -> None:
        """Trust the CAs in PEM data, or raise `Unusable` if it has none. `present` sets our own certificate."""
        self.calling = _context(ssl.PROTOCOL_TLS_CLIENT, trusted, ssl.CERT_REQUIRED)
        self.for_voters = _context(ssl.PROTOCOL_TLS_SERVER, trusted, ssl.CERT_REQUIRED)
        self.for_workers = _context(ssl.PROTOCOL_TLS_SERVER, trusted, ssl.CERT_OPTIONAL)
        self.for_anybody = _context(ssl.PROTOCOL_TLS_SERVER, trusted, ssl.CERT_NONE)

    def present(self, certificate: bytes, key: bytes) -> None:
        """Use a certificate for new connections. Open connections are unaffected.

        Raises:
            Unusable: the certificate or key is invalid, or they do not match. The contexts are unchanged.
        """
        # OpenSSL loads keys only from files, so use a private in-memory one.
        file = linux.memfd_create("certificate")
        try:
            with open(file, "wb", closefd=False) as written:
                written.write(certificate + key)
            trial = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)  # a failed load destroys a context's previous key
            for each in (trial, self.calling, self.for_voters, self.for_workers, self.for_anybody):
                each.load_cert_chain(f"/proc/self/fd/{file}")
        except ssl.SSLError as fault:
            raise Unusable(f"the certificate and its key cannot be used ({fault.reason or 'unreadable'})") from None
        finally:
            os.close(file)


def _context(purpose: int, trusted: bytes, verify: ssl.VerifyMode) -> ssl.SSLContext:
    """Return a TLS 1.3 context that trusts only the given PEM certificates; raise `Unusable` if unreadable."""
    made = ssl.SSLContext(purpose)
    made.minimum_version = ssl.TLSVersion.TLSv1_3
    made.verify_mode = verify
    made.set_ecdh_curve("prime256v1")  # otherwise a client could choose a group that costs ten times as much
    if purpose == ssl.PROTOCOL_TLS_SERVER:
        made.num_tickets = 0  # our clients never resume sessions
    try:
        made.load_verify_locations(cadata=trusted.decode("ascii"))
    except (ssl.SSLError, ValueError):
        raise Unusable("there is no readable PEM certificate") from None
    return made
