"""A voter's file-based credentials, reloaded on SIGHUP."""

import asyncio
import signal
import sys
from collections.abc import Callable
from dataclasses import replace
from typing import Final

import structlog

from fencepost.cluster.api.relay import RelayClient
from fencepost.cluster.errors import Unfit
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.transport.websocket import PeerLinks
from fencepost.config.files import NodeConfig
from fencepost.errors import InputError

VOTER: Final = Principal(name="cluster", role="cluster")

_log = structlog.get_logger("fencepost.runner")


class FileCredentials:
    """The tokens that a voter accepts, and the one it sends to other voters.

    Attributes:
        callers: tokens of users and workers.
        voters: cluster tokens.
        cluster_tokens: the same as last loaded; the first is the one sent.
        principals: the callers in the files as last loaded, with their tokens.
    """

    def __init__(
        self, config: NodeConfig, load: Callable[[], NodeConfig], relay: RelayClient, peers: PeerLinks
    ) -> None:
        """Start with the credentials in `config`. A reload calls `load`, and updates the token of `relay` and `peers`."""
        self._config, self._load, self._relay, self._peers = config, load, relay, peers
        self.principals, self.cluster_tokens = config.principals, config.cluster_tokens
        self.callers = Authenticator(config.principals)
        self.voters = Authenticator((VOTER, token) for token in config.cluster_tokens)

    def reload_on_sighup(self) -> None:
        """Install the SIGHUP handler; call this in the event loop.

        Skipped at a terminal, where SIGHUP means that the terminal has closed and the voter should exit.
        """
        if sys.stdin is None or not sys.stdin.isatty():
            asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, self.reload)

    def reload(self) -> None:
        """Reload the configuration's credentials, replacing the accepted tokens and the one sent to other voters.

        If the files are invalid, log the error and keep the current credentials.
        """
        try:
            config = self._load()
            self.callers.set_local(config.principals)
        except (InputError, Unfit) as error:
            _log.error("credential reload failed; keeping the current credentials", why=str(error))
            return
        self.principals, self.cluster_tokens = config.principals, config.cluster_tokens
        self.voters.set_local((VOTER, token) for token in config.cluster_tokens)
        self._relay.token = self._peers.token = config.cluster_tokens[0]
        others = replace(config, principals=self._config.principals, cluster_tokens=self._config.cluster_tokens)
        names = sorted({principal.name for principal, _ in config.principals})
        _log.info("credentials reloaded", names=names, needs_restart=others != self._config)
