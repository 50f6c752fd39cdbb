"""Sets up TLS for voters and workers. The cryptography modules are imported only if TLS is configured."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from fencepost.cluster.errors import Unfit
from fencepost.cluster.ports import Clock
from fencepost.config.files import NodeConfig, WorkerConfig
from fencepost.config.tls import WorkerTls, read_pem
from fencepost.worker.admission.client import NotAnswered
from fencepost.worker.admission.http_client import HttpAdmission

if TYPE_CHECKING:
    from fencepost.tls.voter import VoterTls


async def load_voter_tls(config: NodeConfig, now_ms: Callable[[], int]) -> "VoterTls | None":
    """Issue the voter's certificate and return its TLS state; None without `[tls]`.

    Raises:
        Unfit: the CA files are unusable.
    """
    if config.tls is None:
        return None
    from fencepost.tls.authority import Unusable  # noqa: PLC0415 - costs each start a tenth of a second
    from fencepost.tls.voter import VoterTls  # noqa: PLC0415 - the same

    urls = (config.voters[config.name], *config.admission_urls)
    hosts = [host for url in urls if (host := urlsplit(url).hostname)]
    try:
        tls = VoterTls(config.tls.ca, config.tls.key, name=config.name, hosts=hosts, now_ms=now_ms)
        await tls.renewal.renew()
    except Unusable as fault:
        raise Unfit(f"[tls] of {config.name}: {fault}; copy ca.pem and ca.key from another voter") from None
    return tls


def open_admission(config: WorkerConfig, copy: str, clock: Clock) -> AbstractAsyncContextManager[HttpAdmission]:
    """Return a context manager for a worker's admission client, which renews the worker's certificate while open.

    Entering it raises Unfit if the TLS files are unusable.

    Args:
        copy: the instance name among workers that share a credential; "" for a single worker.
    """
    if config.tls is None:
        return HttpAdmission(config.admission_urls, config.token, copy, config.current_token)
    return _open_tls_admission(config, config.tls, copy, clock)


@asynccontextmanager
async def _open_tls_admission(
    config: WorkerConfig, tls: WorkerTls, copy: str, clock: Clock
) -> AsyncIterator[HttpAdmission]:
    """Open a TLS admission client, renewing the worker's certificate (if any) in the background until exit."""
    from fencepost.tls.authority import Unusable  # noqa: PLC0415 - as above
    from fencepost.tls.contexts import Contexts  # noqa: PLC0415 - the same
    from fencepost.tls.renewal import NotIssued  # noqa: PLC0415 - the same
    from fencepost.tls.worker import renewal_of  # noqa: PLC0415 - the same

    async def issue(request: bytes) -> bytes:
        """Ask a voter to sign the certificate request; raise NotIssued if the call fails."""
        try:
            return await admission.certificate(request)
        except NotAnswered as fault:
            raise NotIssued(str(fault)) from fault

    try:
        contexts = Contexts(tls.ca)
        admission = HttpAdmission(config.admission_urls, config.token, copy, config.current_token, tls=contexts.calling)
        renewal = None
        if tls.certificate is not None:
            content = read_pem(tls.certificate, secret=True)
            renewal = renewal_of(tls.certificate, content, contexts, issue, clock.wall_ms)
    except Unusable as fault:
        raise Unfit(f"tls of {config.name}: {fault}; copy its files from where `fencepost init` ran") from None
    async with admission:
        renewing = None if renewal is None else asyncio.get_running_loop().create_task(renewal.run())
        try:
            yield admission
        finally:
            if renewing is not None:
                renewing.cancel()
                await asyncio.wait([renewing])
