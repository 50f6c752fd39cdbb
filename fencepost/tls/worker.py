"""A worker's certificate file, renewed by the voters."""

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from fencepost.fsync import replace_private_file
from fencepost.log import get_logger
from fencepost.tls.contexts import TlsContexts
from fencepost.tls.renewal import Renewal

_log = get_logger("fencepost.tls")


def install_worker_certificate(
    path: Path | None,
    content: bytes,
    contexts: TlsContexts,
    issue: Callable[[bytes], Awaitable[bytes]],
    now_ms: Callable[[], int],
    issue_by_proof: Callable[[bytes], Awaitable[bytes]] | None = None,
) -> Renewal:
    """Install a worker's certificate and return its `Renewal`.

    Args:
        path: the certificate and key file, overwritten on renewal; None for a secret, which cannot be rewritten.
        content: the current certificate and key.
        issue: asks a voter to sign a request, or raises `NotIssued`.
        issue_by_proof: as for `Renewal`.

    Raises:
        CertificateError: the file lacks a matching certificate and key.
    """
    save = None if path is None else partial(save_certificate, path)
    renewal = Renewal(contexts, issue, now_ms=now_ms, save=save, issue_by_proof=issue_by_proof)
    renewal.install(content, b"")
    return renewal


def save_certificate(path: Path, content: bytes) -> bool:
    """Atomically replace the certificate file. On failure, log it and return False; the certificate then lasts until exit."""
    try:
        replace_private_file(path, content)
    except OSError as error:
        todo = "each start will renew the old certificate again; make the directory writable to keep the new one"
        _log.warning("certificate not written", file=str(path), why=error.strerror, todo=todo)
        return False
    return True
