"""Operators and recovery staff at a desk of their own: they ask any voter, and repeat what was not answered."""

import asyncio
import json
from random import Random
from typing import TYPE_CHECKING, Any

from fencepost.cluster.http.listener import Reply
from fencepost.runner.ids import uuid7
from tests.explore.simulate.loop import Incarnation
from tests.explore.simulate.network import Call, NoConnection, ResponseLost
from tests.explore.simulate.schedule_files import (
    DELIVERY,
    DEPENDENCY_CHAIN,
    OVERLAPPING,
    delivery_file,
    dependency_file,
    neighbours_file,
    overlapping_schedule,
    schedule_file,
)
from tests.explore.simulate.tenants import HOME

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

REPLY_S = 2.0
TRIES = 6
PERSISTENT_TRIES = 60
CLOCK_REPORT_S = 3.0  # by then the owner has heard all clocks as they stand now
MAX_QUEUED = 6  # runs that may still wait in line at the end
OPEN = frozenset({"Pending", "Active", "Unknown", "Cancelling"})
UNANSWERED = frozenset({401, 503, 429})
FRESH = "fresh"
"""The schedule that shows, at the end, that things go on."""
UNCERTAIN = frozenset({"Unknown", "Cancelling"})
VERIFIED_STATEMENT = {"attester": "Ada", "statement": "nothing of it is alive", "evidence": "I looked at the host"}
UNVERIFIED_STATEMENT = {"attester": "Bob", "statement": "nothing of it is alive", "evidence": "it must be done by now"}
ENDED = frozenset({"Succeeded", "Failed", "Cancelled", "Quiesced"})


class Operators:
    """All people of one tenant; some look before they say something, others do not."""

    def __init__(self, world: "World", life: Incarnation, namespace: str = HOME) -> None:
        self._world, self.random = world, Random(f"{world.plan.seed} {'operators' if namespace == HOME else namespace}")
        self._namespace = namespace
        self._operator, self._recovery = (
            role if namespace == HOME else f"{namespace}-{role}" for role in ("operator", "recovery")
        )
        self._life = life
        self._has_overlap_schedule = self._has_dependencies = False

    # ---- what they do

    async def apply(self, variant: int) -> None:
        """Apply the schedule file in one of its forms."""
        drawn = schedule_file if self._namespace == HOME else neighbours_file
        await self.change("/v1/apply", drawn(self._world.plan.seed, variant))

    async def trigger(self, name: str) -> None:
        """Trigger a schedule by hand."""
        await self.change("/v1/trigger", {"namespace": self._namespace, "name": name})

    async def apply_overlap(self, variant: int) -> None:
        """Apply a schedule whose runs meet, in one of its forms."""
        self._has_overlap_schedule = True
        await self.change("/v1/apply", {"schedules": [overlapping_schedule(self._world.plan.seed, variant)]})

    async def apply_dependencies(self, variant: int) -> None:
        """Apply schedules that run after each other, in one of their forms."""
        self._has_dependencies = True
        await self.change("/v1/apply", dependency_file(self._world.plan.seed, variant))

    async def trigger_concurrent(self, name: str) -> None:
        """Trigger a schedule by hand, to run whatever else of it is open."""
        await self.change("/v1/trigger", {"namespace": self._namespace, "name": name, "overlap": "allow"})

    async def set_enabled(self, name: str, enabled: bool) -> None:
        """Enable or disable a schedule."""
        await self.change("/v1/enable" if enabled else "/v1/disable", {"namespace": self._namespace, "name": name})

    async def cancel(self, index: int) -> None:
        """Cancel one of the newest open runs."""
        runs = [run for run in await self.read("/v1/runs") or () if run["run_id"] and run["state"] in OPEN]
        if runs:
            await self.change("/v1/cancel", {"run_id": runs[index % len(runs)]["run_id"]})

    async def show(self, index: int) -> None:
        """Look at one of the newest runs."""
        runs = [run for run in await self.read("/v1/runs") or () if run["run_id"]]
        if runs:
            await self.read(f"/v1/runs/{runs[index % len(runs)]['run_id']}")

    async def read_next(self, name: str) -> None:
        """Ask when a schedule runs next."""
        await self.read(f"/v1/next?namespace={self._namespace}&name={name}&n=4")

    async def attest(self, index: int) -> None:
        """Attest one uncertain attempt, if the hosts show that nothing of it is or can come alive."""
        runs = [
            run
            for state in ("Unknown", "Cancelling")
            for run in await self.read(f"/v1/runs?state={state}", self._recovery) or ()
        ]
        if not runs:
            return
        run_id = runs[index % len(runs)]["run_id"]
        shown = await self.read(f"/v1/runs/{run_id}", self._recovery)
        for attempt in () if shown is None else shown["attempts"]:
            lost = attempt["state"] == "Unknown" or attempt["unresolved"]
            if lost and self._world.has_stopped((run_id, attempt["n"]), attempt["incarnation"]):
                about = {"run_id": run_id, "attempt": attempt["n"], "row_revision": attempt["row_revision"]}
                await self.change("/v1/attest", {**about, **VERIFIED_STATEMENT}, self._recovery)

    async def attest_host(self, worker: str) -> None:
        """Attest all that one lost life of a worker left uncertain, in one statement, after a look at its host."""
        await self._attest_incarnations(worker, verify=True, override=False)

    async def attest_unverified(self, index: int, after_s: float, override: bool) -> None:
        """Attest an attempt by a page that may be old, without a look at any host; some go on against what is heard."""
        runs = [run for run in await self.read("/v1/runs?limit=1000", self._recovery) or () if run["run_id"]]
        doubtful = [run for run in runs if run["state"] in UNCERTAIN] or [run for run in runs if run["state"] in OPEN]
        if not doubtful:
            return
        shown = await self.read(f"/v1/runs/{doubtful[index % len(doubtful)]['run_id']}", self._recovery)
        await asyncio.sleep(after_s)
        for attempt in () if shown is None else shown["attempts"][-1:]:
            about = {"run_id": shown["run_id"], "attempt": attempt["n"], "row_revision": attempt["row_revision"]}
            await self._change_with_override(
                "/v1/attest", {**about, **UNVERIFIED_STATEMENT}, self._recovery, override=override
            )

    async def attest_host_unverified(self, worker: str, override: bool) -> None:
        """The same without a look."""
        await self._attest_incarnations(worker, verify=False, override=override)

    async def _attest_incarnations(self, worker: str, *, verify: bool, override: bool) -> None:
        unknown = await self.read(f"/v1/unknown?worker={worker}", self._recovery) or ()
        for incarnation in sorted({each["incarnation"] for each in unknown}):
            of_it = [each for each in unknown if each["incarnation"] == incarnation]
            keys = [(each["run_id"], each["attempt"]) for each in of_it]
            if verify and not all(self._world.has_stopped(key, incarnation) for key in keys):
                continue
            named = [{key: each[key] for key in ("run_id", "attempt", "row_revision")} for each in of_it]
            body = {
                "worker": worker,
                "incarnation": incarnation,
                "attempts": named,
                **(VERIFIED_STATEMENT if verify else UNVERIFIED_STATEMENT),
            }
            await self._change_with_override("/v1/attest/incarnation", body, self._recovery, override=override)

    async def rerun(self, index: int, succeeded: bool, override: bool) -> None:
        """Run an occurrence that has ended once more, also one that nobody should."""
        runs = [run for run in await self.read("/v1/runs?limit=1000") or () if run["run_id"] and run["state"] in ENDED]
        if runs:
            body = {"run_id": runs[index % len(runs)]["run_id"], "succeeded": succeeded}
            await self._change_with_override("/v1/rerun", body, self._operator, override=override)

    async def _change_with_override(self, path: str, body: dict[str, Any], who: str, *, override: bool) -> None:
        """Say that something is quiet, and once more despite the evidence that the refusal named, if they insist."""
        reply = await self.change(path, body, who)
        if override and reply is not None and json.loads(reply.body).get("reason") == "still_alive":
            await self.change(path, {**body, "despite_evidence": "it cannot be"}, who)

    async def access_other_tenant(self, what: str, index: int) -> None:
        """Ask for something that is another tenant's, by the name or id that somebody let slip."""
        rows = self._world.checker.rows
        run_id = sorted(rows.runs)[index % len(rows.runs)] if rows.runs else "0"
        if what == "show":
            await self.read(f"/v1/runs/{run_id}")
        elif what == "attest":
            revision = rows.attempts.get((run_id, 1), {}).get("revision", 0)
            about = {"run_id": run_id, "attempt": 1, "row_revision": revision}
            await self.change("/v1/attest", {**about, **UNVERIFIED_STATEMENT}, self._recovery)
        elif what in {"cancel", "rerun"}:
            await self.change(f"/v1/{what}", {"run_id": run_id})
        elif what == "freeze":
            await self.change("/v1/freeze", {})
        else:
            await self.change(f"/v1/{what}", {"namespace": HOME, "name": "abc"[index % 3]})

    async def freeze_for(self, duration_s: float) -> None:
        """Freeze everything, and end that later."""
        await self.change("/v1/freeze", {})
        await asyncio.sleep(duration_s)
        await self.change("/v1/unfreeze", {}, tries=PERSISTENT_TRIES)

    async def delete(self, name: str) -> None:
        """Delete a schedule; some apply may bring it back."""
        await self.change("/v1/delete", {"namespace": self._namespace, "name": name})

    async def restore(self) -> None:
        """Have a backup restored, and ask for some changes once more that were asked for before."""
        world = self._world
        for key in world.generations.restore():
            asked = world.checker.answers.mutation(key)
            for _ in range(TRIES):
                voter, raw = self.random.choice(world.voters), json.dumps(asked.body).encode()
                reply = await self._request(voter, "POST", asked.path, raw, asked.who, key)
                world.checker.answers.record_response(asked, voter, reply)
                if reply is not None and reply.status not in UNANSWERED:
                    break
                await asyncio.sleep(0.5)

    async def backup(self) -> None:
        """Take a backup from any voter, whatever it has heard lately, and say so."""
        reply = await self._request(
            self.random.choice(self._world.voters), "GET", "/v1/backup", b"", self._operator, None
        )
        if reply is not None and reply.file is not None:
            origin = self._world.backups.save_and_check(reply)
            await self.change("/v1/backup", {"voter": origin.voter, "applied_index": origin.applied_index})

    async def apply_webhooks(self) -> None:
        """Apply a schedule of deliveries, and the endpoint that they go to."""
        await self.change("/v1/apply", delivery_file(self._world.plan.seed))

    async def redeliver(self, index: int) -> None:
        """Send a delivery once more that has ended, whatever came of it."""
        runs = [run for run in await self.read("/v1/runs") or () if run["schedule"] == DELIVERY]
        ended = [run["run_id"] for run in runs if run["state"] not in OPEN and run["run_id"]]
        if ended:
            run_id = ended[index % len(ended)]
            await self.change("/v1/redeliver", {"run_id": run_id, "delivered": True})

    async def settle(self) -> None:
        """Disable everything, so that nothing new falls due, and shorten long lines."""
        names: tuple[str, ...] = (*"ab",)
        if self._namespace == HOME:
            await asyncio.sleep(CLOCK_REPORT_S)
            await self.change("/v1/clock/accept", {}, tries=PERSISTENT_TRIES)
            await self.change("/v1/unfreeze", {}, tries=PERSISTENT_TRIES)
            names = (
                *"abcd",
                DELIVERY,
                *(OVERLAPPING if self._has_overlap_schedule else ()),
                *(DEPENDENCY_CHAIN if self._has_dependencies else ()),
            )
            await self.enable_endpoints()
        for name in names:
            await self.change("/v1/disable", {"namespace": self._namespace, "name": name}, tries=PERSISTENT_TRIES)
        waiting = await self.read("/v1/runs?state=Pending&limit=1000") or ()
        for run in waiting[MAX_QUEUED:]:
            await self.change("/v1/cancel", {"run_id": run["run_id"]})

    async def enable_endpoints(self) -> None:
        """Have webhooks sent again to what said that it was gone."""
        for each in await self.read("/v1/endpoints") or ():
            if each["state"] == "off":
                name = {"namespace": each["namespace"], "name": each["name"]}
                await self.change("/v1/endpoints/enable", name, tries=PERSISTENT_TRIES)

    async def cancel_active_runs(self) -> None:
        """Cancel what still runs: some work would never end by itself. What was on its way may have switched one off."""
        await self.enable_endpoints()
        for run in await self.read("/v1/runs?state=Active&limit=1000") or ():
            await self.change("/v1/cancel", {"run_id": run["run_id"]}, tries=PERSISTENT_TRIES)

    async def trigger_fresh_run(self) -> None:
        """Apply and trigger a schedule of its own."""
        body = {"namespace": self._namespace, "name": FRESH, "every_s": 3600, "command": {"argv": ["true"]}}
        await self.change("/v1/apply", {"schedules": [body]}, tries=PERSISTENT_TRIES)
        await self.change("/v1/trigger", {"namespace": self._namespace, "name": FRESH}, tries=PERSISTENT_TRIES)

    # ---- how they ask

    async def change(
        self,
        path: str,
        body: dict[str, Any],
        who: str | None = None,
        tries: int = TRIES,
    ) -> Reply | None:
        """Send a change under one key, again and again until it is answered or patience ends; None if it never was."""
        world, who = self._world, who or self._operator
        key = uuid7(world.clocks["desk"].wall_ms(), self.random)
        raw = json.dumps(body).encode()
        if body.get("overlap") == "allow":
            world.checker.rows.overlaps.apart.add(key)
        asked = world.checker.answers.record_request(who, path, key, body)
        for _ in range(tries):
            voter = self.random.choice(world.voters)
            reply = await self._request(voter, "POST", path, raw, who, key)
            world.checker.answers.record_response(asked, voter, reply)
            final = reply is not None and reply.status not in UNANSWERED
            if self.random.random() < (0.85 if final else 0.03 if tries == TRIES else 0.0):
                return reply
            await asyncio.sleep(0.3 * self.random.random())
        return None

    async def read(self, path: str, who: str | None = None) -> Any:
        """Read something of any voter; None if nobody answers."""
        who = who or self._operator
        for _ in range(TRIES):
            voter = self.random.choice(self._world.voters)
            called_s = self._world.loop.now_s
            reply = await self._request(voter, "GET", path, b"", who, None)
            if reply is not None and reply.status == 200:
                form = reply.body.decode() if path == "/metrics" else json.loads(reply.body)
                self._world.checker.answers.record_read(who, path, form, called_s, reply)
                return form
            await asyncio.sleep(0.3 * self.random.random())
        return None

    async def _request(
        self, voter: str, method: str, path: str, body: bytes, who: str, key: str | None
    ) -> Reply | None:
        headers = {"authorization": f"Bearer {self._world.tokens[who].decode()}"}
        if key is not None:
            headers["idempotency-key"] = key
        call = Call("desk", "management", method, path, headers, body)
        try:
            return await self._world.network.call(voter, call, REPLY_S)
        except NoConnection:
            return Reply(503, b'{"certainty": "not_done"}')
        except ResponseLost:
            return None
