"""Keeps a voter's listeners in sync with the replicated credentials in its checkpoint."""

import asyncio
import contextlib
from collections.abc import Iterable
from typing import Final, NoReturn

from fencepost.cluster.http.auth import INVITED, Authenticator, Principal
from fencepost.cluster.ports import Clock
from fencepost.runner.checkpoint.credential_record import Credential
from fencepost.runner.checkpoint.tables import credentials, queries
from fencepost.runner.ports import CredentialHook, Node

CATCH_UP_EVERY_S: Final = 0.02
MAX_EXPIRY_CHECK_S: Final = 60.0
"""Maximum delay in noticing a token's expiry after this host's clock steps forward."""


class CredentialSync:
    """Updates the listeners' credentials whenever they change or a rotated token expires."""

    def __init__(self, *, node: Node, memory: CredentialHook, clock: Clock, bearers: Authenticator) -> None:
        """Install the hooks `memory.on_credentials` and `bearers.refresh_replicated`. `run` fills `bearers`."""
        self._node, self._clock, self._bearers = node, clock, bearers
        self._changed = asyncio.Event()
        self._caught_up_s = -CATCH_UP_EVERY_S
        self._catching_up = asyncio.Lock()
        self.loaded = asyncio.Event()
        memory.on_credentials = self._changed.set
        bearers.refresh_replicated = self.catch_up

    async def run(self) -> NoReturn:
        """Reload the credentials on every change or token expiry, until cancelled; set `loaded` after the first load."""
        while True:
            timeout_s = await self._reload()
            self.loaded.set()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._changed.wait()

    async def catch_up(self) -> None:
        """Apply committed entries and reload the credentials. Concurrent callers share one refresh.

        Unauthenticated requests trigger this, so it is rate-limited, and skipped on the leader, which is up to date.
        """
        if self._node.status().role == "leader":
            return
        arrived_s = self._clock.mono_s()
        async with self._catching_up:
            if self._caught_up_s > arrived_s:
                return
            await asyncio.sleep(max(0.0, self._caught_up_s + CATCH_UP_EVERY_S - self._clock.mono_s()))
            self._caught_up_s = self._clock.mono_s()
            await self._node.read(lambda _: None)
            if self._changed.is_set():
                await self._reload()

    async def _reload(self) -> float | None:
        """Clear the change flag and publish the stored credentials; return seconds until an expiry check, or None."""
        self._changed.clear()
        rows, checkpoint_ms = await self._node.read(lambda db: (credentials.list_all(db), queries.head(db).now_ms))
        now_ms = max(self._clock.wall_ms(), checkpoint_ms)  # a backward clock step must not revive an expired token
        self._bearers.set_replicated(principals_by_digest(rows, now_ms))
        expiries_ms = [
            row.older_until_ms for row in rows if row.older_until_ms is not None and now_ms < row.older_until_ms
        ]
        return min((min(expiries_ms) - now_ms) / 1000, MAX_EXPIRY_CHECK_S) if expiries_ms else None


def principals_by_digest(rows: Iterable[Credential], now_ms: int) -> dict[bytes, Principal]:
    """Map the digests of valid tokens and of invitations to principals.

    Expired invitations are included, so that their rejection can give the reason.
    """
    principals = {}
    for row in rows:
        principal = Principal(
            name=row.name,
            role=row.role,
            namespaces=None if row.namespaces is None else frozenset(row.namespaces),
            pools=None if row.pools is None else frozenset(row.pools),
            targets=row.targets,
            rate_limit=row.rate_limit,
        )
        principals[bytes.fromhex(row.invitation)] = Principal(row.name, INVITED)
        if row.older is not None and row.older_until_ms is not None and now_ms < row.older_until_ms:
            principals[bytes.fromhex(row.older)] = principal
        if row.digest is not None:
            principals[bytes.fromhex(row.digest)] = principal
    return principals
