"""`fencepost console`. It is a separate process, so rendering never delays a voter."""

import asyncio
import os
import secrets
import signal
import socket as sockets
from contextlib import AbstractContextManager, suppress
from secrets import SystemRandom
from typing import Final

import structlog

from fencepost.client.aio import async_client
from fencepost.cluster.http.listener import bind_socket
from fencepost.cluster.http.waiters import WaiterQuota
from fencepost.config.address import bracketed
from fencepost.config.console_file import ConsoleConfig
from fencepost.console.access.links import SignInLinks
from fencepost.console.access.sessions import Sessions
from fencepost.console.access.sign_in import Authenticator
from fencepost.console.api_proxy import MAX_CONNECTIONS as MAX_PROXIED
from fencepost.console.api_proxy import ApiProxy
from fencepost.console.dialogs.form_keys import FormKeys
from fencepost.console.listener import MAX_CONNECTIONS, ConsoleListener
from fencepost.console.rendering import Renderer
from fencepost.console.site import Site
from fencepost.dev_link import CONSOLE_SOCKET_VARIABLE
from fencepost.failover.selector import VoterSelector
from fencepost.process.host_limits import reserve_connections
from fencepost.process.shutdown import on_signal
from fencepost.process.system import SystemClock, log_to_stderr
from fencepost.runner.ids import uuid7
from fencepost.tls.certificate_files import RELOAD_INTERVAL_S, CertificateFiles

_FILES_PER_CONNECTION: Final = 3  # its own, and two for its requests to the voters

_log = structlog.get_logger("fencepost.console")


def run(config: ConsoleConfig) -> int:
    """Serve until SIGTERM or SIGINT; returns the exit code.

    Also configures the process's logging and limit on open files.

    Raises:
        Unfit: the address cannot be bound.
    """
    log_to_stderr(console=config.cluster)
    asyncio.run(_serve(config))
    return 0


async def _serve(config: ConsoleConfig) -> None:
    """Bind the listener, log its address and serve the console until a shutdown signal."""
    clock, randomness, stopping = SystemClock(), SystemRandom(), asyncio.Event()
    with _open_socket(config) as socket:
        port = socket.getsockname()[1]
        selector = VoterSelector(config.management_urls, clock.mono_s)
        async with async_client(selector) as voters, async_client(selector, MAX_PROXIED) as proxied:
            encrypted = config.encrypted or config.tls is not None
            stores = Sessions(clock.mono_s, secrets.token_hex), SignInLinks(clock.mono_s, secrets.token_hex)
            max_connections = min(MAX_CONNECTIONS, reserve_connections() // _FILES_PER_CONNECTION)
            site = Site(
                config=config,
                auth=Authenticator(voters, *stores, clock.wall_ms, f"fencepost-{port}", encrypted, config.token_header),
                renderer=Renderer({"cluster": config.cluster, "stage": config.stage, "colour": config.colour}),
                wall_ms=clock.wall_ms,
                keys=FormKeys(lambda: uuid7(clock.wall_ms(), randomness)),
                proxy=ApiProxy(proxied, WaiterQuota(min(max_connections, MAX_PROXIED) // 2)) if config.api else None,
            )
            async with ConsoleListener(site.app(), max_connections).serving(
                socket, None if config.tls is None else config.tls.context
            ):
                on_signal(stopping.set, second_sigterm_exits=True)
                _log.info("serving", address=local_url(config, port), max_connections=max_connections)
                await _reload_until(stopping, config.tls)


def _open_socket(config: ConsoleConfig) -> AbstractContextManager[sockets.socket]:
    """Take over the socket on which `up` has listened, or bind one. Raises Unfit."""
    if inherited := os.environ.get(CONSOLE_SOCKET_VARIABLE):
        return sockets.socket(fileno=int(inherited))
    return bind_socket("console", config.listen.host, config.listen.port)


async def _reload_until(stopping: asyncio.Event, tls: CertificateFiles | None) -> None:
    """Check for a renewed certificate periodically and on SIGHUP, until `stopping` is set."""

    def reload() -> None:
        if tls is not None:
            tls.reload(_log)

    asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, reload)
    while not stopping.is_set():
        with suppress(TimeoutError):
            await asyncio.wait_for(stopping.wait(), RELOAD_INTERVAL_S)
        reload()


def local_url(config: ConsoleConfig, port: int) -> str:
    """Return the console's URL on this host."""
    return f"{'http' if config.tls is None else 'https'}://{bracketed(config.listen.host)}:{port}/"
