"""Explains TLS failures to operators: which host is at fault, and the fix."""

import errno
import ssl
from collections.abc import Iterator

import aiohttp

from fencepost.tls.ssl_errors import describe_ssl_error


def describe_tls_error(error: BaseException, *, cluster_ca: bool = True) -> str | None:
    """Describe a connection failure, with "it" meaning the other host; None if TLS cannot be the cause.

    Args:
        cluster_ca: the other host's certificate should be from the cluster's CA. A console's or a proxy's is not.
    """
    if isinstance(error, aiohttp.ServerDisconnectedError | ConnectionResetError) or _is_reset(error):
        return "it closed the connection without responding: if it is running, see its log"
    ssl_errors = [each for each in cause_chain(error) if isinstance(each, ssl.SSLError)]
    if not ssl_errors:
        return None
    return describe_ssl_error(ssl_errors[-1], cluster_ca=cluster_ca)  # the earlier ones are library wrappers


def _is_reset(error: BaseException) -> bool:
    """Return whether `error` is aiohttp's error for a connection reset or a broken pipe."""
    return isinstance(error, aiohttp.ClientOSError) and error.errno in {errno.ECONNRESET, errno.EPIPE}


def cause_chain(error: BaseException | None) -> Iterator[BaseException]:
    """Yield the exception itself, then its chain of explicit causes."""
    while error is not None:
        yield error
        error = error.__cause__
