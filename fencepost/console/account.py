"""What the holder of one credential is told, and may ask for.

However many pages that person has open, a question goes to the voters once in `FRESH_S`. If they give no answer, the
last one stays, and says how old it is: a page never shows "none" for "not asked".
"""

import asyncio
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final
from urllib.parse import urlencode

from fencepost.client.aio import AsyncClient
from fencepost.client.calls import Change, Read, Result
from fencepost.errors import Failure, Forbidden, Unrecognised

FRESH_S: Final = 0.9
"""A little less than the pause between two messages of a live page."""
PAGE_WAIT_S: Final = 2.0
"""A page waits so long for an answer, then shows what it has; the question goes on."""
IMPATIENCE_S: Final = 0.1
"""The same while answers are late already: a page asks several questions, one after the other."""
VOTER_TIMEOUT_S: Final = 5.0
"""So long each voter has for a page's question, before the next one is asked."""
LATE: Final = "The voters have not answered yet."
KEPT_S: Final = 600.0
"""A question that nobody repeats is forgotten, with its answer, after so long."""


@dataclass(frozen=True, slots=True)
class Fetched:
    """An answer, or why there is none.

    Attributes:
        content: of the newest answer; None if there never was one.
        at_ms: when it was asked for, milliseconds since the epoch; None likewise.
        trouble: why there is no newer one, in words; None if there is no need for one.
        forbidden: the role may not ask this.
        next_page: of a list that may go on: what to ask for next.
        stale: one voter answered from its own checkpoint, since it reached no owner.
    """

    content: Any = None
    at_ms: int | None = None
    trouble: str | None = None
    forbidden: bool = False
    next_page: str | None = None
    stale: bool = False

    @property
    def rows(self) -> list[Any]:
        """The rows of a list; none if there was no answer, so ask for `trouble` first."""
        return self.content if isinstance(self.content, list) else []


@dataclass(slots=True)
class _Question:
    """What was asked, when it was asked last, and what is being asked now."""

    heard: Fetched = field(default_factory=Fetched)
    asked_s: float = float("-inf")
    wanted_s: float = 0.0
    since: object = None
    under_way: "asyncio.Task[Fetched] | None" = None


@dataclass(slots=True, eq=False)
class Account:
    """One credential, in memory alone, and what was asked with it."""

    voters: AsyncClient
    token: bytes = field(repr=False)
    wall_ms: Callable[[], int]
    _questions: dict[str, _Question] = field(default_factory=dict, repr=False)
    _is_late: bool = False

    async def read(
        self, path: str, query: Mapping[str, str] | None = None, *, fresh_s: float = FRESH_S, since: object = None
    ) -> Fetched:
        """Return what the voters say, at most `fresh_s` old if they answer soon.

        Args:
            since: what the answer goes with, such as a count; they are asked anew as soon as that is another one.

        Raises:
            Unrecognised: the credential is not valid any more.
        """
        target, now_s = _target(path, query), self.voters.mono_s()
        self._forget(now_s)
        question = self._questions.setdefault(target, _Question())
        question.wanted_s = now_s
        is_old = now_s - question.asked_s >= fresh_s or since != question.since
        if question.under_way is None and is_old:
            question.since = since
            question.under_way = asyncio.ensure_future(self._heard(target, question))
        if (task := question.under_way) is None:
            return question.heard
        done, _ = await asyncio.wait({task}, timeout=IMPATIENCE_S if self._is_late else PAGE_WAIT_S)
        if done:
            return task.result()
        self._is_late = True
        return replace(question.heard, trouble=question.heard.trouble or LATE)

    async def ask(self, path: str, query: Mapping[str, str] | None = None, answer_s: float | None = None) -> Fetched:
        """Return what the voters say now, and keep nothing of it: for what is long, and never asked again.

        Args:
            answer_s: how long each voter has for its answer; None for what may take its time.

        Raises:
            Unrecognised: the credential is not valid any more.
        """
        return await self._answered(_target(path, query), Fetched(), answer_s=answer_s)

    async def rehearse(self, path: str, body: Mapping[str, object]) -> Fetched:
        """Return what a change would do, of a path that can say that; nothing is changed.

        Raises:
            Unrecognised: the credential is not valid any more.
        """
        return await self._answered(path, Fetched(), json.dumps({**body, "dry_run": True}).encode())

    async def change(self, path: str, body: Mapping[str, object], key: str, because: str) -> Result[object]:
        """Ask for a change under a key; `because` goes into the trail, if it says something.

        Raises:
            Failure: certainly not done.
            Uncertain: it may be done now, later or never; a repeat with the same key is the same change.
        """
        return await self.voters.change(
            Change(path, object, body=json.dumps(body).encode()), self.token, key, because or None
        )

    async def _heard(self, target: str, question: _Question) -> Fetched:
        asked_s = self.voters.mono_s()
        try:
            question.heard = await self._answered(target, question.heard, answer_s=VOTER_TIMEOUT_S)
        finally:
            question.asked_s, question.under_way = asked_s, None
        return question.heard

    async def _answered(
        self, target: str, before: Fetched, body: bytes = b"", answer_s: float | None = None
    ) -> Fetched:
        """Ask; if there is no answer, return the one from before, and why there is no newer one."""
        asked_ms = self.wall_ms()
        try:
            answer = await self.voters.read(Read(target, object, body=body), self.token, answer_s)
        except Unrecognised:
            raise
        except Forbidden as fault:
            return Fetched(trouble=str(fault), forbidden=True)
        except Failure as fault:
            return replace(before, trouble=str(fault))
        self._is_late = False
        return Fetched(answer.json, asked_ms, next_page=answer.next_page, stale=answer.stale_index is not None)

    def _forget(self, now_s: float) -> None:
        for target in [each for each, found in self._questions.items() if now_s - found.wanted_s > KEPT_S]:
            del self._questions[target]


def _target(path: str, query: Mapping[str, str] | None) -> str:
    return f"{path}?{urlencode(query)}" if query else path
