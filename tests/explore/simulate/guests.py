"""Exercises the life cycle of replicated credentials: invitation, join, rotation and revocation."""

import asyncio
from hashlib import sha256
from random import Random
from typing import TYPE_CHECKING

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Reply
from tests.explore.simulate.tenants import HOME

if TYPE_CHECKING:
    from tests.explore.simulate.operators import Operators
    from tests.explore.simulate.world import World

OK = 200
UNAUTHORIZED = 401
REVOKE = "/v1/credentials/revoke"
RETRYABLE = frozenset({503, 429})


class Guests:
    """Simulates temporary operators and the administration of their credentials."""

    def __init__(self, world: World, operators: Operators) -> None:
        self._world, self._operators = world, operators
        self._random = Random(f"{world.plan.seed} guests at work")

    async def visit(self, number: int, rotates: bool, stay_s: float) -> None:
        """Add, use, optionally rotate, and revoke a credential; then check that its tokens are refused."""
        world, name = self._world, f"guest{number}"
        world.principals[name] = Principal(name, "operator")
        invited = {"name": name, "role": "operator", "invitation": _digest(f"invitation of {name}")}
        if not _is_done(await self._operators.change("/v1/credentials/add", invited)):
            return
        if not await self._join(name, f"invitation of {name}", f"first-value-of-{name}"):
            return
        await self._trigger_as(name)
        if rotates:
            again = {"name": name, "invitation": _digest(f"renewal of {name}")}
            if _is_done(await self._operators.change("/v1/credentials/rotate", again)):
                await self._join(name, f"renewal of {name}", f"second-value-of-{name}")
        await asyncio.sleep(stay_s)
        await self._trigger_as(name)
        if _is_done(await self._operators.change(REVOKE, {"name": name})):
            for value in (f"first-value-of-{name}", f"second-value-of-{name}"):
                world.tokens[name] = value.encode()
                reply = await self._trigger_as(name)
                refused = reply is None or reply.status in {UNAUTHORIZED, *RETRYABLE}
                is_in_order = refused or self._has_restore_lost_revocation(name)
                world.checker.expect(is_in_order, f"{name} was revoked and is answered {reply}")

    def _has_restore_lost_revocation(self, name: str) -> bool:
        """Credentials revert to the backup (docs/incidents/disaster-recovery.md)."""
        answers = self._world.checker.answers
        revocations = [each for each in answers.changes if each.path == REVOKE and each.body["name"] == name]
        return revocations[-1].key in answers.spent

    async def _join(self, name: str, invitation: str, value: str) -> bool:
        """Redeem an invitation for the token `value`, check that it cannot be reused, and return whether it worked."""
        world = self._world
        world.tokens[name] = invitation.replace(" ", "-").encode()
        reply = await self._operators.change("/v1/join", {"digest": _digest(value), "host": name}, name)
        joined = _is_done(reply)
        if joined:
            late = await self._operators.change("/v1/join", {"digest": _digest("x"), "host": "thief"}, name)
            world.checker.expect(not _is_done(late), f"two hosts took the invitation of {name} up")
        world.tokens[name] = value.encode()
        return joined

    async def _trigger_as(self, name: str) -> Reply | None:
        """Trigger a random schedule with the named guest's token."""
        body = {"namespace": HOME, "name": self._random.choice("ab")}
        return await self._operators.change("/v1/trigger", body, name)


def _is_done(reply: Reply | None) -> bool:
    return reply is not None and reply.status == OK


def _digest(text: str) -> str:
    """Return the SHA-256 of the token formed by replacing the spaces in `text` with hyphens."""
    return sha256(text.replace(" ", "-").encode()).hexdigest()
