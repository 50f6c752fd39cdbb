"""A voter's part in remote access: it renews its own console's certificate, and checks every console."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, NoReturn

from fencepost.config.files import NodeConfig
from fencepost.config.secret import only_certificates
from fencepost.errors import Failure
from fencepost.log import get_logger
from fencepost.models.status.consoles import ConsoleForm
from fencepost.process.daemon_thread import DaemonThread

CHECK_INTERVAL_S: Final = 10.0
RECHECK_INTERVAL_S: Final = 2.0
"""While a console is down, so that `status` soon confirms a fix."""

_log = get_logger("fencepost.runner")


class ConsoleWatch:
    """Each voter checks for itself, so that any voter's status has the result and nothing is replicated.

    Attributes:
        ca: the CA certificates that the voter trusts; None without TLS.
    """

    def __init__(self, config: NodeConfig, voter_urls: Mapping[str, str], wall_ms: Callable[[], int]) -> None:
        """`voter_urls` is read at each use, because a voter can move."""
        self._config, self._voter_urls, self._wall_ms = config, voter_urls, wall_ms
        self._checked: dict[str, ConsoleForm] = {}
        self._failing: set[str] = set()
        self._threads: dict[str, DaemonThread] = defaultdict(partial(DaemonThread, "console-watch"))  # by voter
        self._last_failure = ""
        self.ca = None if config.tls is None else only_certificates(config.tls.ca.decode("ascii"))

    def consoles(self) -> list[ConsoleForm]:
        """Return the latest state of each console; none without remote access."""
        return [self._checked.get(each.url, each) for each in self._expected()]

    def _expected(self) -> list[ConsoleForm]:
        access = self._config.remote_access
        if access is None:
            return []
        by_url: dict[str, ConsoleForm] = {}  # voters on one host share a console
        for voter, voter_url in self._voter_urls.items():
            url = access.url_beside(voter_url)
            by_url.setdefault(url, ConsoleForm(voter, url, uses_cluster_ca=access.certificate is not None))
        return list(by_url.values())

    async def run(self) -> NoReturn:
        """Check until cancelled."""
        while True:
            await self._check()
            await asyncio.sleep(RECHECK_INTERVAL_S if self._failing else CHECK_INTERVAL_S)

    async def _check(self) -> None:
        """Renew and probe once, in threads of their own: a slow disk or name server must not delay the voter."""
        access = self._config.remote_access
        if access is None:
            return
        # These load the cryptography modules, which a voter without TLS does not need.
        from fencepost.process.voter.console_probe import probe_console, probe_context  # noqa: PLC0415 - see above
        from fencepost.provisioning.console_certificate import renew_if_due  # noqa: PLC0415 - see above

        now_ms = self._wall_ms()
        if access.certificate is not None:
            await self._renew(partial(renew_if_due, self._config, access.certificate, now_ms))
        tls = probe_context(None if access.certificate is None else self.ca)
        probes = [
            self._threads[each.voter].call(partial(probe_console, each, tls, now_ms)) for each in self._expected()
        ]
        self.record(await asyncio.gather(*probes))

    def record(self, results: Sequence[ConsoleForm]) -> None:
        """Store a round's results. A failure counts only when repeated: no console is ready during an election."""
        for each in results:
            if each.is_serving or each.url in self._failing:
                self._checked[each.url] = each
        self._failing = {each.url for each in results if not each.is_serving}

    async def _renew(self, renew: Callable[[], bool]) -> None:
        """Log a renewal, or each new reason for its failure."""
        try:
            if await self._threads[self._config.name].call(renew):
                _log.info("console certificate renewed")
            self._last_failure = ""
        except Failure as error:
            if str(error) != self._last_failure:
                _log.warning("console certificate not renewed", why=str(error))
            self._last_failure = str(error)
