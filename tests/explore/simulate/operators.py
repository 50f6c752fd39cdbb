"""Simulated operators and recovery staff, who call random voters from the host `desk` and retry."""

import asyncio
import json
from random import Random
from typing import TYPE_CHECKING, Any

from fencepost.cluster.http.listener import Reply
from fencepost.runner.ids import uuid7
from tests.explore.simulate.adoption.plans import elsewhere_file, has_pods
from tests.explore.simulate.bursts.plans import BURST, burst_file
from tests.explore.simulate.loop import Lifetime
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
CLOCK_REPORT_S = 3.0  # time for the owner to receive all current clock readings
MAX_QUEUED = 6  # Pending runs that `settle` does not cancel
OPEN = frozenset({"Pending", "Active", "Unknown", "Cancelling"})
UNANSWERED = frozenset({401, 503, 429})
FRESH = "fresh"
"""The schedule that demonstrates progress after recovery."""
UNCERTAIN = frozenset({"Unknown", "Cancelling"})
VERIFIED_STATEMENT = {"attester": "Ada", "statement": "nothing of it is alive", "evidence": "I looked at the host"}
UNVERIFIED_STATEMENT = {"attester": "Bob", "statement": "nothing of it is alive", "evidence": "it must be done by now"}
ENDED = frozenset({"Succeeded", "Failed", "Cancelled", "Quiesced"})


class Operators:
    """One tenant's management clients. An `index` argument selects among the candidates, modulo their number."""

    def __init__(self, world: World, lifetime: Lifetime, namespace: str = HOME) -> None:
        self._world, self.random = world, Random(f"{world.plan.seed} {'operators' if namespace == HOME else namespace}")
        self._namespace = namespace
        self._operator, self._recovery = (
            role if namespace == HOME else f"{namespace}-{role}" for role in ("operator", "recovery")
        )
        self._lifetime = lifetime
        self._has_overlap_schedule = self._has_dependencies = False

    # ---- actions

    async def apply(self, variant: int) -> None:
        """Apply a variant of this tenant's schedule file."""
        drawn = schedule_file if self._namespace == HOME else neighbours_file
        await self._apply_work(drawn(self._world.plan.seed, variant))

    async def apply_elsewhere(self) -> None:
        """Apply the schedules of pods and remote jobs."""
        await self._apply_work(elsewhere_file(self._world.plan.seed))

    async def _apply_work(self, body: dict[str, Any]) -> None:
        """Apply schedules. With a bank they declare `idempotent`."""
        await self.change("/v1/apply", self._world.bank.with_settings(body) if self._world.plan.bank else body)

    async def trigger(self, name: str) -> None:
        await self.change("/v1/trigger", {"namespace": self._namespace, "name": name})

    async def apply_overlap(self, variant: int) -> None:
        """Apply a variant of the schedule whose runs overlap."""
        self._has_overlap_schedule = True
        await self._apply_work({"schedules": [overlapping_schedule(self._world.plan.seed, variant)]})

    async def apply_dependencies(self, variant: int) -> None:
        """Apply a variant of the dependent schedules."""
        self._has_dependencies = True
        await self._apply_work(dependency_file(self._world.plan.seed, variant))

    async def trigger_concurrent(self, name: str) -> None:
        """Trigger a manual run that bypasses the overlap policy."""
        await self.change("/v1/trigger", {"namespace": self._namespace, "name": name, "overlap": "allow"})

    async def trigger_burst(self, runs: int) -> None:
        """Trigger many short runs at once."""
        await self._apply_work(burst_file(self._namespace))
        await asyncio.gather(*(self.trigger_concurrent(BURST) for _ in range(runs)))

    async def trigger_stream(self, runs: int, per_s: int) -> None:
        """Trigger short runs at a steady rate."""
        await self._apply_work(burst_file(self._namespace))
        async with asyncio.TaskGroup() as group:
            for _ in range(runs):
                group.create_task(self.trigger_concurrent(BURST))
                await asyncio.sleep(1 / per_s)

    async def set_enabled(self, name: str, enabled: bool) -> None:
        await self.change("/v1/enable" if enabled else "/v1/disable", {"namespace": self._namespace, "name": name})

    async def cancel(self, index: int) -> None:
        """Cancel one of the newest open runs."""
        runs = [run for run in await self.read("/v1/runs") or () if run["run_id"] and run["state"] in OPEN]
        if runs:
            await self.change("/v1/cancel", {"run_id": runs[index % len(runs)]["run_id"]})

    async def show(self, index: int) -> None:
        """Read one of the newest runs."""
        runs = [run for run in await self.read("/v1/runs") or () if run["run_id"]]
        if runs:
            await self.read(f"/v1/runs/{runs[index % len(runs)]['run_id']}")

    async def read_next(self, name: str) -> None:
        """Read a schedule's next four occurrences."""
        await self.read(f"/v1/next?namespace={self._namespace}&name={name}&n=4")

    async def attest(self, index: int) -> None:
        """Attest one run's Unknown or unresolved attempts, if their jobs have really stopped and cannot start."""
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
        """Attest the host, or else each incarnation, of a worker whose uncertain jobs have all really stopped."""
        await self._attest_groups(worker, verify=True, override=False)

    async def attest_unverified(self, index: int, after_s: float, override: bool) -> None:
        """Read a run and attest its last attempt `after_s` later, without checking whether its job has stopped."""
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
        """Attest a worker's incarnations without checking whether their jobs have stopped."""
        await self._attest_groups(worker, verify=False, override=override)

    async def _attest_groups(self, worker: str, *, verify: bool, override: bool) -> None:
        """Attest a worker's uncertain attempts by host or incarnation; with `verify`, only where all have stopped."""
        unknown = await self.read(f"/v1/unknown?worker={worker}", self._recovery) or ()
        groups = {
            ("incarnation", incarnation): [each for each in unknown if each["incarnation"] == incarnation]
            for incarnation in sorted({each["incarnation"] for each in unknown})
        }
        if (host := next((each["host"] for each in unknown if each["host"]), None)) is not None:
            groups = {("host", host): await self.read(f"/v1/unknown?host={host}", self._recovery) or (), **groups}
        for (form, name), rows in groups.items():
            stopped = (self._world.has_stopped((each["run_id"], each["attempt"]), each["incarnation"]) for each in rows)
            if verify and not all(stopped):
                continue
            body = {
                **({"host": name} if form == "host" else {"worker": worker, "incarnation": name}),
                "attempts": [{key: each[key] for key in ("run_id", "attempt", "row_revision")} for each in rows],
                **(VERIFIED_STATEMENT if verify else UNVERIFIED_STATEMENT),
            }
            await self._change_with_override(f"/v1/attest/{form}", body, self._recovery, override=override)

    async def rerun(self, index: int, succeeded: bool, override: bool) -> None:
        """Request a rerun of a finished run, whether or not that is safe."""
        runs = [run for run in await self.read("/v1/runs?limit=1000") or () if run["run_id"] and run["state"] in ENDED]
        if runs:
            body = {"run_id": runs[index % len(runs)]["run_id"], "succeeded": succeeded}
            await self._change_with_override("/v1/rerun", body, self._operator, override=override)

    async def _change_with_override(self, path: str, body: dict[str, Any], who: str, *, override: bool) -> None:
        """Send a mutation. With `override`, follow a `still_alive` refusal with `despite_evidence`."""
        reply = await self.change(path, body, who)
        if override and reply is not None and json.loads(reply.body).get("reason") == "still_alive":
            await self.change(path, {**body, "despite_evidence": "it cannot be"}, who)

    async def access_other_tenant(self, what: str, index: int) -> None:
        """Attempt the action `what` on an arbitrary run, the home tenant's schedule or the whole cluster."""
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
        """Freeze the cluster and unfreeze it after `duration_s`."""
        await self.change("/v1/freeze", {})
        await asyncio.sleep(duration_s)
        await self.change("/v1/unfreeze", {}, tries=PERSISTENT_TRIES)

    async def delete(self, name: str) -> None:
        """Delete a schedule. A later apply may recreate it."""
        await self.change("/v1/delete", {"namespace": self._namespace, "name": name})

    async def restore(self) -> None:
        """Restore a backup, and retry some earlier mutations with their original keys."""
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
        """Take and check a backup from a random, possibly stale voter, and record it in the cluster."""
        world = self._world
        began = world.backups.position()
        reply = await self._request(self.random.choice(world.voters), "GET", "/v1/backup", b"", self._operator, None)
        if reply is not None and reply.file is not None:
            origin = world.backups.save_and_check(reply, began)
            await self.change("/v1/backup", {"voter": origin.voter, "applied_index": origin.applied_index})

    async def apply_webhooks(self) -> None:
        """Apply the webhook schedule, the notification rule and their endpoints."""
        await self.change("/v1/apply", delivery_file(self._world.plan.seed))

    async def redeliver(self, index: int) -> None:
        """Redeliver a finished webhook run, even a successful one."""
        runs = [run for run in await self.read("/v1/runs") or () if run["schedule"] == DELIVERY]
        ended = [run["run_id"] for run in runs if run["state"] not in OPEN and run["run_id"]]
        if ended:
            run_id = ended[index % len(ended)]
            await self.change("/v1/redeliver", {"run_id": run_id, "delivered": True})

    async def settle(self) -> None:
        """Disable the tenant's schedules and cancel Pending runs beyond `MAX_QUEUED`.

        The home tenant first accepts the clock, unfreezes the cluster and enables the endpoints.
        """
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
                *("pqr" if has_pods(self._world.plan) else ()),
            )
            await self.enable_endpoints()
        for name in names:
            await self.change("/v1/disable", {"namespace": self._namespace, "name": name}, tries=PERSISTENT_TRIES)
        waiting = await self.read("/v1/runs?state=Pending&limit=1000") or ()
        for run in waiting[MAX_QUEUED:]:
            await self.change("/v1/cancel", {"run_id": run["run_id"]})

    async def enable_endpoints(self) -> None:
        """Enable every disabled endpoint."""
        for each in await self.read("/v1/endpoints") or ():
            if each["state"] == "off":
                name = {"namespace": each["namespace"], "name": each["name"]}
                await self.change("/v1/endpoints/enable", name, tries=PERSISTENT_TRIES)

    async def cancel_active_runs(self) -> None:
        """Enable any endpoints that in-flight deliveries disabled, and cancel all Active runs."""
        await self.enable_endpoints()
        for run in await self.read("/v1/runs?state=Active&limit=1000") or ():
            await self.change("/v1/cancel", {"run_id": run["run_id"]}, tries=PERSISTENT_TRIES)

    async def trigger_fresh_run(self) -> None:
        """Apply and trigger the schedule `FRESH`."""
        body = {"namespace": self._namespace, "name": FRESH, "every_s": 3600, "command": {"argv": ["true"]}}
        await self.change("/v1/apply", {"schedules": [body]}, tries=PERSISTENT_TRIES)
        await self.change("/v1/trigger", {"namespace": self._namespace, "name": FRESH}, tries=PERSISTENT_TRIES)

    # ---- requests

    async def change(
        self,
        path: str,
        body: dict[str, Any],
        who: str | None = None,
        tries: int = TRIES,
    ) -> Reply | None:
        """POST a mutation to random voters under one new idempotency key, recording each response for the checker.

        Sometimes repeats an answered request or gives up early. Returns the last reply, or None if it was lost or
        `tries` ran out.
        """
        world, who = self._world, who or self._operator
        key = uuid7(world.clocks["desk"].wall_ms(), self.random)
        raw = json.dumps(body).encode()
        if body.get("overlap") == "allow":
            world.checker.rows.overlaps.apart.add(key)
        asked = world.checker.answers.record_request(who, path, key, body)
        for _ in range(tries):
            voter = self.random.choice(world.voters)
            was_spent = key in world.checker.answers.spent
            reply = await self._request(voter, "POST", path, raw, who, key)
            world.checker.answers.record_response(asked, voter, reply, was_spent=was_spent)
            final = reply is not None and reply.status not in UNANSWERED
            if self.random.random() < (0.85 if final else 0.03 if tries == TRIES else 0.0):
                return reply
            await asyncio.sleep(0.3 * self.random.random())
        return None

    async def read(self, path: str, who: str | None = None) -> Any:
        """GET from random voters until one returns 200; check and return the parsed body, or None after `TRIES`."""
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
        """Send one request as `who`. Return None if the reply is lost, or a 503 if it was never sent."""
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
