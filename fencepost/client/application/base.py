"""Construction and configuration, shared by both clients."""

import os
import secrets
import ssl
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final, Self

from fencepost.client.application.arguments import Duration, to_seconds
from fencepost.client.application.call_queue import CallQueues
from fencepost.client.application.errors import ConfigError
from fencepost.client.application.operations import Operations
from fencepost.client.application.retries import Retrier
from fencepost.client.application.unit_tests import current_test_cluster, refuse_in_test_task
from fencepost.cluster.errors import Unfit
from fencepost.config.address import BadAddress, parse_base_url
from fencepost.config.client_file import (
    LOCAL_CONFIG_VARIABLE,
    ClientConfig,
    ClientSource,
    client_context,
    find_client_source,
    load_client,
)
from fencepost.config.secret import ClientSecret
from fencepost.config.secret_source import process_variables
from fencepost.errors import InputError

DEFAULT_TIMEOUT_S: Final = 30.0
MAX_IDLE_S: Final = 30.0
"""Older idle connections are not reused, because a server or NAT may be about to drop them."""


class BaseClient[Pool](ABC):
    """A client's addresses, credential and connection pool."""

    def __init__(
        self,
        urls: str | Sequence[str],
        token: str,
        *,
        ca: str | os.PathLike[str] | ssl.SSLContext | None = None,
        timeout: Duration = DEFAULT_TIMEOUT_S,
    ) -> None:
        """Validate the settings, or raise `ConfigError`. Connections open on first use.

        Args:
            urls: base URLs of one cluster's web consoles, or of its voters' management API.
            ca: a PEM file or TLS context for https URLs; by default the system's CAs are trusted.
            timeout: how long each call is retried. Beyond 100 concurrent calls, the others wait in order. That wait
                counts toward the timeout only while the cluster is unavailable.
        """
        try:
            bases = tuple(map(parse_base_url, [urls] if isinstance(urls, str) else urls))
            tls = ca if ca is None or isinstance(ca, ssl.SSLContext) else client_context(Path(ca))
        except (BadAddress, Unfit) as error:
            raise ConfigError(f"invalid urls or ca: {error}") from None
        if not bases:
            raise ConfigError("urls is empty; pass at least one")
        if (timeout_s := to_seconds("timeout", timeout)) == 0:
            raise ConfigError("timeout must be positive")
        self._config = ClientConfig(management_urls=bases, token=_token_bytes(token), tls=tls)
        retrier = Retrier(bases, timeout_s, time.monotonic, secrets.SystemRandom().uniform, self._create_queues())
        retrier.before_change = partial(refuse_in_test_task, bases)
        self._operations = Operations(retrier)
        self._pool = self._create_pool()

    @classmethod
    def from_config(cls, path: str | os.PathLike[str], *, timeout: Duration = DEFAULT_TIMEOUT_S) -> Self:
        """Create a client from an app.toml or operator.toml and the files that it names, or raise `ConfigError`.

        The files are read once, so create a new client after rotating the token.
        """
        return cls._from_source(Path(path), timeout)

    @classmethod
    def from_env(cls, *, timeout: Duration = DEFAULT_TIMEOUT_S) -> Self:
        """Create a client from the environment, or raise `ConfigError`.

        It reads `FENCEPOST_CLIENT_SECRET`, or the file that `FENCEPOST_CLIENT_SECRET_FILE` or `FENCEPOST_CONFIG` names,
        once. If none is set, a task under `fencepost dev` or `up` gets a client for the cluster that runs it. A task
        that `fencepost.testing` runs always gets the test's cluster.
        """
        if (cluster := current_test_cluster()) is not None:
            return cluster.client_from_env(cls, timeout)
        variables = process_variables()
        try:
            source = find_client_source(variables)
        except InputError as error:
            raise ConfigError(str(error)) from None
        if source is None and (local := variables.get(LOCAL_CONFIG_VARIABLE)):
            source = Path(local)
        if source is None:
            raise ConfigError(
                f"{ClientSecret.VARIABLE} is not set; for `fencepost dev`, set FENCEPOST_CONFIG=.fencepost/operator.toml"
            )
        return cls._from_source(source, timeout)

    @classmethod
    def _from_source(cls, source: ClientSource, timeout: Duration) -> Self:
        try:
            config = load_client(source)
        except (InputError, Unfit) as error:
            raise ConfigError(str(error)) from None
        return cls(config.management_urls, config.token.decode("ascii"), ca=config.tls, timeout=timeout)

    @property
    def _serving(self) -> Self:
        """The client for the handles of new jobs. It differs for the client that a test's task gets from `from_env`."""
        return self

    @abstractmethod
    def _create_pool(self) -> Pool:
        """Return an empty connection pool."""

    @abstractmethod
    def _create_queues(self) -> CallQueues:
        """Return empty queues, with one for the calls that share connections."""

    def __repr__(self) -> str:
        """Show the class and the URLs, never the token."""
        return f"{type(self).__name__}({list(self._config.management_urls)})"


def _token_bytes(token: object) -> bytes:
    """Encode a token without surrounding whitespace; raise `ConfigError` if it cannot be sent in a header."""
    text = token.strip() if isinstance(token, str) else ""
    if not (text and text.isascii() and text.isprintable()):
        raise ConfigError("token must be a non-empty string of printable ASCII on one line")
    return text.encode("ascii")
