"""How `doctor` speaks TLS with voters, as the processes of its host do, and how long their certificates last."""

import asyncio
import ssl
from collections.abc import Callable, Mapping

from fencepost.cluster.errors import Unfit
from fencepost.config.files import NodeConfig, WorkerConfig
from fencepost.config.tls import read_pem
from fencepost.process.certificates import load_voter_tls

DAY_MS = 86_400_000

TlsFacts = tuple[ssl.SSLContext | None, Mapping[str, int]]
"""The context for https, None for plain HTTP; and how many days each certificate lasts, by whom it names."""


def voter_tls(config: NodeConfig, now_ms: Callable[[], int]) -> TlsFacts:
    """Return what a voter has; raises Unfit if its files cannot be used."""
    tls = asyncio.run(load_voter_tls(config, now_ms))
    if tls is None:
        return None, {}
    return tls.contexts.calling, {"the authority": (tls.ends_ms()["authority"] - now_ms()) // DAY_MS}


def worker_tls(config: WorkerConfig, now_ms: Callable[[], int]) -> TlsFacts:
    """Return what a worker has; raises Unfit if its files cannot be used."""
    if config.tls is None:
        return None, {}
    from fencepost.tls.authority import Unusable, certificates_in  # noqa: PLC0415 - only where there is TLS
    from fencepost.tls.contexts import Contexts  # noqa: PLC0415 - the same

    try:
        contexts = Contexts(config.tls.ca)
        if config.tls.certificate is None:
            return contexts.calling, {}
        own = read_pem(config.tls.certificate, secret=True)
        contexts.present(own, b"")
        certificate = certificates_in(own)[0]
    except Unusable as fault:
        raise Unfit(f"tls of {config.name}: {fault}; take its files from where `fencepost init` ran") from None
    return contexts.calling, {certificate.name: (certificate.ends_ms - now_ms()) // DAY_MS}
