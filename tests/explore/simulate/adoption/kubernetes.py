"""A simulated API server and node, for the real pod engine. Workers reach it even while they cannot reach a voter."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import replace as with_fields
from random import Random
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from fencepost.worker.engine.outcome_table import StopCause
from fencepost.worker.engine.pods.api import ApiError
from fencepost.worker.engine.pods.manifest import attempt_of
from fencepost.worker.engine.pods.model import ContainerState, ContainerStatus, Pod, StateDetail, Status
from fencepost.worker.protocol import Claim
from tests.explore.simulate.engine import Key, Machine, Work
from tests.explore.simulate.loop import Lifetime
from tests.promises import ENDED

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

ELSEWHERE = "elsewhere"
"""The host of pods and remote jobs. It never fails."""
NODE = "node-a"


class Kubernetes:
    """Holds the pods, runs those without a gate, and checks what workers do to them.

    Attributes:
        claims: the claim and the incarnation of each submitted attempt.
    """

    def __init__(self, world: World, machine: Machine) -> None:
        self._world, self.machine = world, machine
        self.pods: dict[str, Pod] = {}
        self.events: list[tuple[str, Pod]] = []
        self.changed = asyncio.Event()
        self.claims: dict[Key, tuple[Claim, Lifetime]] = {}
        machine.on_exit = self._on_exit

    def _store(self, pod: Pod, event: str = "MODIFIED", **metadata: Any) -> Pod:
        version = str(len(self.events) + 1)
        pod = self.pods[pod.metadata.name] = replace(
            pod, metadata=replace(pod.metadata, resource_version=version, **metadata)
        )
        if event == "DELETED":
            del self.pods[pod.metadata.name]
        self.events.append((event, pod))
        self.changed.set()
        self.changed = asyncio.Event()
        return pod

    def _current(self, pod: Pod) -> Pod:
        found = self.pods.get(pod.metadata.name)
        if found is None or found.metadata.uid != pod.metadata.uid:
            raise ApiError("not found", 404)
        return found

    def may_start(self, key: Key) -> bool:
        """Return whether an attempt has a gated pod that the incarnation with its permit could still release."""
        is_gated = any(attempt_of(pod) == key and pod.is_gated and not pod.is_deleted for pod in self.pods.values())
        return is_gated and self.claims[key][1].alive

    def create(self, pod: Pod) -> Pod:
        if pod.metadata.name in self.pods:
            raise ApiError("already exists", 409)
        return self._store(pod, "ADDED", uid=f"uid{len(self.events)}", generation=1)

    def lift_gate(self, pod: Pod, lifetime: Lifetime) -> None:
        """Start the job at once, unless the pod is deleted. Only the incarnation with the permit may ask."""
        pod, key = self._current(pod), attempt_of(pod)
        claim, creator = self.claims[key]
        self._world.checker.expect(
            lifetime is creator, f"invariant 2: {key} is released by a worker without its permit"
        )
        if pod.is_gated and not pod.is_deleted:
            self._world.checker.expect(key not in self.machine.works, f"invariant 2: {key} gets a second pod")
            random = Random(f"{self._world.plan.seed} {claim.schedule} {claim.binding.occurrence} {key[1]}")
            drawn = self._world.behaviour_of(claim)
            behaviour = with_fields(
                drawn,
                lasts_s=random.choice((0.3, 2.0, 6.0)) * random.random(),
                stop_delay_s=random.choice((0.0, 0.05, 0.5)),
                dies_with_worker=False,
                addressable=True,
                is_pod=True,
                loses_result=False,
                is_evicted=False,
            )
            self.machine.start(claim, behaviour, creator).given_up = True  # it takes the slot of whoever follows it
            running = ContainerStatus("job", ContainerState(running=StateDetail()), container_id="c")
            spec = replace(pod.spec, scheduling_gates=(), node_name=NODE)
            self._store(replace(pod, spec=spec, status=Status("Running", container_statuses=(running,))))

    def delete_if_unchanged(self, seen: Pod) -> None:
        pod = self._current(seen)
        if pod.metadata.resource_version != seen.metadata.resource_version:
            raise ApiError("conflict", 409)
        self._store(pod, deletion_timestamp="now", deletion_grace_period_seconds=1, generation=2)
        if (work := self.machine.works.get(attempt_of(pod))) is not None:
            self.machine.stop(work)

    def delete_untracked(self, name: str) -> bool:
        """Delete a pod that `status` lists, as `kubectl delete` would; return False if that was already done."""
        pod, checker = self.pods.get(name), self._world.checker
        if pod is None or pod.is_deleted:
            return False
        key = attempt_of(pod)
        is_on_record = key in checker.rows.attempts and key[0] not in checker.rows.forgotten
        checker.expect(not is_on_record, f"invariant 25: the pod of {key} is called untracked, and is on record")
        self.delete_if_unchanged(pod)
        return True

    def purge(self, pod: Pod) -> None:
        """Remove a pod and kill its job. Unless it never started, the owner must no longer need its result."""
        pod, key, checker = self._current(pod), attempt_of(pod), self._world.checker
        row, (claim, _) = checker.rows.attempts.get(key), self.claims[key]
        is_needed = row is not None and row["state"] not in ENDED
        is_current = claim.binding.generation == checker.rows.head["generation"]
        checker.expect(not (is_needed and is_current), f"invariant 26: the pod of {key} is removed too early: {row}")
        self._store(pod, "DELETED")
        if (work := self.machine.works.get(key)) is not None and work.alive:
            work.cause = StopCause.CANCEL
            self.machine.end(work, None)

    def _on_exit(self, work: Work) -> None:
        for pod in [each for each in self.pods.values() if attempt_of(each) == work.key]:
            exited = ContainerState(terminated=StateDetail(exit_code=work.exit_code, container_id="c"))
            status = Status(
                "Failed" if work.exit_code else "Succeeded",
                observed_generation=pod.metadata.generation if work.cause else 1,
                container_statuses=(ContainerStatus("job", exited, container_id="c"),),
            )
            work.reported = True
            self._store(replace(pod, status=status))


class SimulatedPodApi:
    """One worker incarnation's `PodApi`. Each request and response takes a moment, in which others can act."""

    def __init__(self, kubernetes: Kubernetes, lifetime: Lifetime, random: Random) -> None:
        self._kubernetes, self._lifetime, self._random = kubernetes, lifetime, random

    async def _request(self, act: Callable[..., Any], *args: Any) -> Any:
        await asyncio.sleep(0.03 * self._random.random())
        result = act(*args)
        await asyncio.sleep(0.03 * self._random.random())
        return result

    async def create(self, manifest: Mapping[str, Any], *, dry_run: bool = False) -> Pod:
        pod = msgspec.convert(manifest, Pod)
        return pod if dry_run else await self._request(self._kubernetes.create, pod)

    async def get(self, _namespace: str, name: str) -> Pod | None:
        return await self._request(self._kubernetes.pods.get, name)

    async def lift_gate(self, pod: Pod) -> None:
        await self._request(self._kubernetes.lift_gate, pod, self._lifetime)

    async def delete_if_unchanged(self, pod: Pod) -> None:
        await self._request(self._kubernetes.delete_if_unchanged, pod)

    async def purge(self, pod: Pod) -> None:
        await self._request(self._kubernetes.purge, pod)

    async def list_pods(self, _namespace: str, _selector: str) -> tuple[list[Pod], str]:
        return await self._request(lambda: (list(self._kubernetes.pods.values()), str(len(self._kubernetes.events))))

    async def watch(self, _namespace: str, _selector: str, version: str) -> AsyncIterator[tuple[str, Pod]]:
        position, events = int(version), self._kubernetes.events
        while True:
            if position == len(events):
                await self._kubernetes.changed.wait()
                await asyncio.sleep(0.03 * self._random.random())
            yield events[position]
            position += 1

    async def get_node(self, _name: str) -> None:
        return None

    async def close(self) -> None:
        pass
