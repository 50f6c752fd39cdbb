"""Test CAs and certificates. They use the system clock because OpenSSL validates against it."""

import ssl
import time
from datetime import timedelta

from fencepost.tls.authority import LIFETIME, Authority, Role, new_key_and_csr
from fencepost.tls.contexts import TlsContexts

YEAR_MS = 365 * 86_400_000


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class ClusterCA:
    """A cluster's certificate authority."""

    def __init__(self) -> None:
        self.ca, self.key = Authority.create("a-cluster", now_ms=now_ms())

    def issue_pem(self, name: str, role: Role = "voter", *, later_ms: int = 0, lifetime: timedelta = LIFETIME) -> bytes:
        """Return a PEM certificate and key, issued `later_ms` from now."""
        key, request = new_key_and_csr()
        made = Authority(self.ca, self.key).issue(
            request, name=name, role=role, hosts=["127.0.0.1"], now_ms=now_ms() + later_ms, lifetime=lifetime
        )
        return made + key

    def contexts(
        self, name: str, role: Role = "voter", *, by: ClusterCA | None = None, later_ms: int = 0
    ) -> TlsContexts:
        """Return TLS contexts that trust this CA and present a certificate issued by `by` (default: this CA)."""
        made = TlsContexts(self.ca)
        made.load_certificate((by or self).issue_pem(name, role, later_ms=later_ms), b"")
        return made


def complete_handshake(client: ssl.SSLContext, server: ssl.SSLContext, server_hostname: str) -> None:
    """Complete a TLS handshake in memory, raising either side's error."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [
        client.wrap_bio(down, up, server_hostname=server_hostname),
        server.wrap_bio(up, down, server_side=True),
    ]
    for _ in range(4):
        for end in ends:
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue
    assert all(end.getpeercert() for end in ends)
