"""Sets up TLS for voters and workers. The cryptography modules are imported only if TLS is configured."""

import asyncio
import os
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from fencepost.cluster.errors import Unfit
from fencepost.cluster.ports import Clock
from fencepost.config.files import NodeConfig, WorkerConfig
from fencepost.config.tls import WorkerTls, read_pem
from fencepost.config.voter_addresses import open_url_order
from fencepost.worker.admission.client import RequestFailed
from fencepost.worker.admission.http_client import HttpAdmission
from fencepost.worker.protocol.resources import Resources

if TYPE_CHECKING:
    from fencepost.tls.voter import VoterTls

MAX_INODES: Final = 1 << 40
_FIRST_RENEWAL_S: Final = 3.0


async def load_voter_tls(config: NodeConfig, now_ms: Callable[[], int]) -> VoterTls | None:
    """Issue the voter's certificate and return its TLS state; None without `[tls]`.

    Raises:
        Unfit: the CA files are unusable.
    """
    if config.tls is None:
        return None
    from fencepost.tls.authority import CertificateError  # noqa: PLC0415 - costs each start a tenth of a second
    from fencepost.tls.voter import VoterTls  # noqa: PLC0415 - the same

    urls = (config.voters[config.name], *config.admission_urls, config.balancer_url or "")
    hosts = [host for url in urls if (host := urlsplit(url).hostname)]
    try:
        tls = VoterTls(config.tls.ca, config.tls.key, name=config.name, hosts=hosts, now_ms=now_ms)
    except CertificateError as error:
        raise Unfit(f"[tls] of {config.name}: {error}; copy ca.pem and ca.key from another voter") from None
    try:
        await tls.renewal.renew()
    except CertificateError as error:
        raise Unfit(f"[tls] of {config.name}: {error}") from None
    return tls


def open_admission(config: WorkerConfig, instance: str, clock: Clock) -> AbstractAsyncContextManager[HttpAdmission]:
    """Return a context manager for a worker's admission client, which renews the worker's certificate while open.

    Entering it raises Unfit if the TLS files are unusable.

    Args:
        instance: the instance name among workers that share a credential; "" for a single worker.
    """
    if config.tls is None:
        resources = partial(measure_resources, config.data_dir, None)
        return HttpAdmission(open_url_order(config), config.token, instance, config.current_token, resources=resources)
    return _open_tls_admission(config, config.tls, instance, clock)


def measure_resources(folder: Path, certificate_ends_ms: int | None) -> Resources:
    """Measure a worker's data directory. Some file systems have no limit on inodes, and report a total of zero."""
    try:
        disk = os.statvfs(folder)
    except OSError:
        return Resources(certificate_ends_ms=certificate_ends_ms)
    inodes = min(disk.f_favail, MAX_INODES) if disk.f_files > 0 and disk.f_favail >= 0 else None
    return Resources(disk.f_bavail * disk.f_frsize >> 20, inodes, certificate_ends_ms)


@asynccontextmanager
async def _open_tls_admission(
    config: WorkerConfig, tls: WorkerTls, instance: str, clock: Clock
) -> AsyncIterator[HttpAdmission]:
    """Open a TLS admission client, renewing the worker's certificate (if any) in the background until exit."""
    from fencepost.tls.authority import CertificateError  # noqa: PLC0415 - as above
    from fencepost.tls.contexts import TlsContexts  # noqa: PLC0415 - the same
    from fencepost.tls.renewal import NotIssued  # noqa: PLC0415 - the same
    from fencepost.tls.worker import install_worker_certificate  # noqa: PLC0415 - the same

    async def issue(request: bytes, context: ssl.SSLContext | None = None) -> bytes:
        """Ask a voter to sign the certificate request; raise NotIssued if the call fails."""
        try:
            return await admission.certificate(request, context)
        except RequestFailed as error:
            raise NotIssued(str(error)) from error

    def resources() -> Resources:
        return measure_resources(config.data_dir, None if renewal is None else renewal.restart_ends_ms)

    renewal = None
    try:
        contexts = TlsContexts(tls.ca)
        admission = HttpAdmission(
            open_url_order(config),
            config.token,
            instance,
            config.current_token,
            tls=contexts.client,
            resources=resources,
        )
        content = tls.pem if tls.certificate is None else read_pem(tls.certificate, secret=True)
        if content is not None:
            by_proof = partial(issue, context=contexts.anonymous_client)
            renewal = install_worker_certificate(tls.certificate, content, contexts, issue, clock.wall_ms, by_proof)
    except CertificateError as error:
        fix = "copy its files from where `fencepost init` ran" if tls.pem is None else "rotate its credential"
        raise Unfit(f"[tls] of {config.name}: {error}; {fix}") from None
    async with admission:
        if renewal is not None and renewal.is_invalid:  # the first poll would fail
            with suppress(TimeoutError):
                async with asyncio.timeout(_FIRST_RENEWAL_S):
                    await renewal.renew_if_due()
        renewal_task = None if renewal is None else asyncio.get_running_loop().create_task(renewal.run())
        try:
            yield admission
        finally:
            if renewal_task is not None:
                renewal_task.cancel()
                await asyncio.wait([renewal_task])
