"""Loads the TLS settings of this host's processes, for probes and expiry checks."""

import asyncio
import ssl
from collections.abc import Callable, Mapping

from fencepost.cluster.errors import Unfit
from fencepost.config.files import NodeConfig, WorkerConfig
from fencepost.config.tls import read_pem
from fencepost.process.certificates import load_voter_tls

DAY_MS = 86_400_000

TlsFacts = tuple[ssl.SSLContext | None, Mapping[str, int]]
"""The client context, or None without TLS, and the days until each certificate expires, by holder."""


def voter_tls(config: NodeConfig, now_ms: Callable[[], int]) -> TlsFacts:
    """Return a voter's client TLS context and the days until its CA expires; raises Unfit for unusable files.

    Issues a certificate in memory, on its own event loop. Returns (None, {}) without TLS.
    """
    tls = asyncio.run(load_voter_tls(config, now_ms))
    if tls is None:
        return None, {}
    return tls.contexts.client, {"the CA": (tls.expiry_times_ms()["authority"] - now_ms()) // DAY_MS}


def worker_tls(config: WorkerConfig, now_ms: Callable[[], int]) -> TlsFacts:
    """Return a worker's client TLS context and its certificate's days left; raises Unfit for unusable files.

    A secret's certificate may expire, because each start renews it in memory. The context then presents none.
    """
    if config.tls is None:
        return None, {}
    from fencepost.tls.authority import CertificateError, parse_certificates  # noqa: PLC0415 - only where there is TLS
    from fencepost.tls.contexts import TlsContexts  # noqa: PLC0415 - the same

    try:
        contexts = TlsContexts(config.tls.ca)
        if config.tls.pem is not None and parse_certificates(config.tls.pem)[0].ends_ms > now_ms():
            contexts.load_certificate(config.tls.pem, b"")
        if config.tls.certificate is None:
            return contexts.client, {}
        own = read_pem(config.tls.certificate, secret=True)
        contexts.load_certificate(own, b"")
        certificate = parse_certificates(own)[0]
    except CertificateError as error:
        raise Unfit(f"[tls] of {config.name}: {error}; copy its files from where `fencepost init` ran") from None
    return contexts.client, {certificate.name: (certificate.ends_ms - now_ms()) // DAY_MS}
