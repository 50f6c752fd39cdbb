"""The certificate that a worker was given, which it has the voters renew."""

import os
import tempfile
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from fencepost.log import get_logger
from fencepost.tls.contexts import Contexts
from fencepost.tls.renewal import Renewal

_log = get_logger("fencepost.tls")


def renewal_of(
    path: Path,
    content: bytes,
    contexts: Contexts,
    issue: Callable[[bytes], Awaitable[bytes]],
    now_ms: Callable[[], int],
) -> Renewal:
    """Show a worker's certificate, and return what renews it.

    Args:
        path: the file of the certificate and its key, which a renewed one replaces.
        content: what it holds.
        contexts: show it.
        issue: asks a voter, or raises NotIssued.
        now_ms: this host's wall clock, milliseconds since the epoch.

    Raises:
        Unusable: the file holds no certificate with its key.
    """
    renewal = Renewal(contexts, issue, now_ms=now_ms, keep=partial(keep, path))
    renewal.show(content, b"")
    return renewal


def keep(path: Path, content: bytes) -> None:
    """Replace a certificate with its key, whole or not at all; where that cannot be, the new one lives as long as we do."""
    try:
        file, draft = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)  # for its owner alone
        try:
            with os.fdopen(file, "wb") as written:
                written.write(content)
                written.flush()
                os.fsync(file)
            Path(draft).rename(path)
        except OSError:
            Path(draft).unlink(missing_ok=True)
            raise
    except OSError as fault:
        todo = "the next start begins with the old one: let this process write there, or renew the file yourself"
        _log.warning("certificate not written", file=str(path), why=fault.strerror, todo=todo)
