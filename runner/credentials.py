"""Keeps a voter's listeners in sync with the replicated credentials in its checkpoint."""

import asyncio
import contextlib
import sqlite3
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, NoReturn

from fencepost.cluster.http.auth import INVITED, Authenticator, Principal
from fencepost.cluster.ports import Clock
from fencepost.runner.checkpoint.credential_record import Credential
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import credentials
from fencepost.runner.ports import CredentialHook, Node, wait_until_applied

CATCH_UP_EVERY_S: Final = 0.02
CATCH_UP_TIMEOUT_S: Final = 3.0
MAX_EXPIRY_CHECK_S: Final = 60.0
"""Maximum delay in noticing a token's expiry after this host's clock steps forward."""


class CredentialSync:
    """Updates the listeners' credentials whenever they change or a rotated token expires."""

    def __init__(
        self,
        *,
        node: Node,
        memory: CredentialHook,
        clock: Clock,
        bearers: Authenticator,
        leader_last_index: Callable[[], Awaitable[int | None]],
    ) -> None:
        """Install the hooks `memory.on_credentials` and `bearers.refresh_replicated`. `run` fills `bearers`."""
        self._node, self._clock, self._bearers = node, clock, bearers
        self._leader_last_index = leader_last_index
        self._is_current = False
        self._current_as_leader_in: int | None = None  # a term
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

    async def catch_up(self) -> bool:
        """Load every credential that was acknowledged before this call; return False if that cannot be confirmed.

        Unauthenticated requests trigger this, so it writes nothing, is rate-limited, and concurrent callers share it.
        """
        status = self._node.status()
        leading_term = status.term if status.role == "leader" else None
        if leading_term is not None and leading_term == self._current_as_leader_in:
            await self._reload_if_changed()  # a leader applies each change before it acknowledges it
            return True
        arrived_s = self._clock.mono_s()
        async with self._catching_up:
            if self._caught_up_s <= arrived_s:
                await asyncio.sleep(max(0.0, self._caught_up_s + CATCH_UP_EVERY_S - self._clock.mono_s()))
                started_s = self._clock.mono_s()
                self._is_current = await self._apply_leader_log()
                await self._reload_if_changed()
                self._caught_up_s = started_s
                self._current_as_leader_in = leading_term if self._is_current else None
            return self._is_current

    async def _apply_leader_log(self) -> bool:
        """Apply all that the leader's log has now, and return whether that succeeded in time."""
        try:
            async with asyncio.timeout(CATCH_UP_TIMEOUT_S):
                index = await self._leader_last_index()
                await wait_until_applied(self._node, index or 0)  # without a leader, the entries known to be committed
        except TimeoutError:
            return False
        return index is not None

    async def _reload_if_changed(self) -> None:
        if self._changed.is_set():
            await self._reload()

    async def _reload(self) -> float | None:
        """Clear the change flag and publish the stored credentials; return seconds until an expiry check, or None."""

        def query(db: sqlite3.Connection) -> tuple[Iterable[Credential], int]:
            self._changed.clear()  # not before: while a read waits, `catch_up` must still see the change
            return credentials.list_all(db), queries.head(db).now_ms

        rows, checkpoint_ms = await self._node.read(query)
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
