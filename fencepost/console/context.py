"""The context of one page request."""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from typing import Final, Literal

from fencepost.client import api
from fencepost.client.paging import remaining_call
from fencepost.client.review import as_sentence
from fencepost.cluster.http.access import NamespaceScope
from fencepost.conditions import health
from fencepost.console.access.sessions import Session
from fencepost.console.account import FRESH_S, Fetched
from fencepost.console.times import Times
from fencepost.models.calls import Call, Read
from fencepost.models.outstanding.resolutions import RESOLVABLE, RESOLVE
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.authorization import MANAGEMENT

MAX_PAGES: Final = 10
SLOW_REFRESH_S: Final = 5.0
"""Cache lifetime for expensive queries."""


class BadRequest(Exception):
    """A request that the console cannot read. Its message is shown."""

    def __init__(self, message: str, status: int = 400) -> None:
        super().__init__(message)
        self.status = status


class MissingParameter(BadRequest, KeyError):
    """Its argument is the parameter's name."""

    def __str__(self) -> str:
        return f"The request lacks the field “{self.args[0]}”. Start again from the console’s own pages."


class Params(dict[str, str]):
    """The parameters of a request. A page that needs a missing one responds with 400."""

    def __missing__(self, name: str) -> str:
        raise MissingParameter(name)


async def fetch_schedule_zone(session: Session, params: Mapping[str, str]) -> str | None:
    """Return the zone of the schedule or run that a request is about, if the user has chosen to see times in it."""
    if session.zone != "own":
        return None
    read = partial(session.account.read, fresh_s=SLOW_REFRESH_S)
    if run_id := params.get("run_id") or params.get("run") or ("namespace" not in params and params.get("id")):
        run = (await read(api.run(run_id))).value
        return run.timezone if run else None
    name = f"{params.get('namespace')}/{params['name']}" if "name" in params else params.get("schedule")
    return next((row.timezone for row in (await read(api.schedules(schedule=name))).rows), None) if name else None


@dataclass(frozen=True, slots=True)
class PageContext:
    """The user, the untrusted path and query parameters, the time in UTC, the relative root URL and `fetch_schedule_zone`."""

    session: Session
    params: Mapping[str, str]
    now: datetime
    root: str = "./"
    schedule_zone: str | None = None

    @property
    def times(self) -> Times:
        """The time formatter for this user's zone."""
        return Times(self.now, self.session.zone, self.session.browser_zone, self.schedule_zone, self.root)

    async def read[T](self, call: Read[T], *, fresh_s: float = FRESH_S, version: object = None) -> Fetched[T]:
        """Query the API as this user, through the cache; see `Account.read`."""
        return await self.session.account.read(call, fresh_s=fresh_s, version=version)

    async def search[T](
        self,
        call: Read[list[T]],
        cursor: Literal["before", "after"] = "before",
        *,
        fresh_s: float = FRESH_S,
        version: object = None,
    ) -> Fetched[list[T]]:
        """Like `read`, but join short pages until the call's limit is filled. A remaining `next_page` must be shown.

        Later pages are refreshed less often, which bounds the cost of live updates.
        """
        found = await self.read(call, fresh_s=fresh_s, version=version)
        for n in range(1, MAX_PAGES):
            if (rest := remaining_call(call, cursor, len(found.rows), found.next_page)) is None:
                break
            more = await self.read(rest, fresh_s=max(fresh_s, n), version=version)
            if more.value is None:
                break
            found = replace(found, value=[*found.rows, *more.rows], next_page=more.next_page)
        return found

    async def fetch[T](self, call: Read[T], timeout_s: float | None = None) -> Fetched[T]:
        """Query the API as this user, without the cache."""
        return await self.session.account.fetch(call, timeout_s)

    async def count_unfinished(self, listing: Call[object] | None = None, *, only_jobs: bool = False) -> str:
        """Return the sentence that follows a list of outstanding work, on the required runs that it leaves out, if any."""
        found = await self.read(api.unfinished(listing, only_jobs=only_jobs), fresh_s=SLOW_REFRESH_S)
        if found.value is None or found.error is not None:
            return "Required runs that are unfinished or Unknown are not listed, and could not be counted."
        return as_sentence(found.value.summary) if found.value.count or found.value.is_capped else ""

    async def full_status(self) -> StatusForm | None:
        """Return the status with the owner's worker fields, as `health` needs it; None if it is unavailable."""
        status, workers = await asyncio.gather(
            self.read(api.status()), self.read(api.workers(), fresh_s=SLOW_REFRESH_S)
        )
        return status.value and health.with_workers(status.value, workers.value)

    async def frozen_since(self) -> str | None:
        """Fetch the time at which the cluster was frozen; None if it is not frozen or the status is unavailable."""
        status = (await self.fetch(api.status())).value
        return status.frozen.since if status and status.frozen else None

    def param(self, name: str) -> str | None:
        """Return a parameter without surrounding whitespace; None if it is missing or blank."""
        return self.params.get(name, "").strip() or None

    def may_call(self, method: str, path: str) -> bool:
        """Return whether the user may call a route. This only hides controls; the voters enforce access."""
        access = MANAGEMENT[method, path]
        return self.session.role in access.roles and not (
            access.scope is NamespaceScope.CLUSTER_WIDE and self.session.is_namespace_scoped
        )

    def may_resolve(self, state: str | None) -> bool:
        """Return whether the user may resolve a run in this state."""
        states = ("Quiesced",) if self.session.role == "recovery" else RESOLVABLE
        return state in states and self.may_call("POST", RESOLVE.path)
