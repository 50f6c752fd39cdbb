"""A voter's copy of the CA, and its self-issued certificate, which is kept only in memory."""

from collections.abc import Callable, Sequence

from fencepost.tls.authority import Authority
from fencepost.tls.contexts import TlsContexts
from fencepost.tls.renewal import Renewal


class VoterTls:
    """A voter's TLS contexts and certificate renewal. Also issues workers' certificates."""

    def __init__(self, ca: bytes, key: bytes, *, name: str, hosts: Sequence[str], now_ms: Callable[[], int]) -> None:
        """Load the CA; `renewal.renew` issues the first certificate.

        Args:
            ca: the trusted CA certificates.
            key: the CA's private key.
            hosts: the addresses and host names under which this voter is reached.

        Raises:
            CertificateError: the CA certificate or key is invalid.
        """
        self._authority = Authority(ca, key)
        self._name, self._hosts, self._now_ms = name, tuple(hosts), now_ms
        self.contexts = TlsContexts(ca)
        self.renewal = Renewal(self.contexts, self._issue_own_certificate, now_ms=now_ms)

    def issue_to_worker(self, name: str, request: bytes) -> bytes:
        """Sign a worker's request; raise `CertificateError` if it is invalid or the CA has expired."""
        return self._authority.issue(request, name=name, role="worker", now_ms=self._now_ms())

    def is_from_worker(self, name: str, request: bytes) -> bool:
        """Return whether a request proves that its sender has the key of an earlier certificate of that worker."""
        return self._authority.is_from_worker(request, name)

    def expiry_times_ms(self) -> dict[str, int]:
        """Return the CA's expiry under "authority", and that of this voter's certificate, if any, under its name."""
        certificate = self.renewal.certificate
        own = {} if certificate is None else {self._name: certificate.ends_ms}
        return {"authority": self._authority.ends_ms, **own}

    async def _issue_own_certificate(self, request: bytes) -> bytes:
        """Sign the request with the local CA key as this voter's certificate, without installing it."""
        return self._authority.issue(request, name=self._name, role="voter", hosts=self._hosts, now_ms=self._now_ms())
