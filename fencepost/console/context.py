"""One look at a page: who looks, and what they may ask."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from fencepost.cluster.http.access import Reach
from fencepost.console.account import FRESH_S, Fetched
from fencepost.console.sessions import Session
from fencepost.console.times import Times
from fencepost.runner.authorization import MANAGEMENT

SLOW_REFRESH_S: Final = 5.0
"""How old an answer may get that costs the voters more than a glance."""


@dataclass(frozen=True, slots=True)
class PageContext:
    """What a page is made of.

    Attributes:
        params: of the path and of the query, each as text from outside.
        now: the console's clock, UTC.
    """

    session: Session
    params: Mapping[str, str]
    now: datetime

    @property
    def times(self) -> Times:
        """How this person has instants written."""
        return Times(self.now, self.session.zone, self.session.own_zone)

    async def read(
        self, path: str, query: Mapping[str, str] | None = None, *, fresh_s: float = FRESH_S, since: object = None
    ) -> Fetched:
        """Ask the voters with this person's own credential; as `Account.read`."""
        return await self.session.account.read(path, query, fresh_s=fresh_s, since=since)

    async def ask(self, path: str, query: Mapping[str, str] | None = None, answer_s: float | None = None) -> Fetched:
        """Ask anew, and keep nothing of the answer; raises as `Account.ask`."""
        return await self.session.account.ask(path, query, answer_s)

    def may(self, method: str, path: str) -> bool:
        """Return whether this person's role may use a path of management.

        A page leaves out what the voters would refuse. They judge each request themselves, whatever a page shows.
        """
        access = MANAGEMENT[method, path]
        return self.session.role in access.roles and not (access.reach is Reach.NOTHING and self.session.bounded)
