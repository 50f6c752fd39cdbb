"""Creates gated pods and reattaches to them. A gated pod cannot run, so creating one is always safe to repeat."""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from math import inf
from pathlib import Path
from typing import Any, Final, Self

from fencepost.log import get_logger
from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import Liveness, OutcomeUnknown, Refused, TemporarilyRefused, WorkRef
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.engine.pods.api import ApiError, PodApi
from fencepost.worker.engine.pods.cache import PodCache, retry_delays
from fencepost.worker.engine.pods.evidence import Unproven, assess, is_running
from fencepost.worker.engine.pods.job import PodContext, PodJob
from fencepost.worker.engine.pods.log_copy import LogCopy
from fencepost.worker.engine.pods.logs import LogBudget, PodLog
from fencepost.worker.engine.pods.manifest import build_manifest, unsafe_mutation, worker_label
from fencepost.worker.engine.pods.model import AttemptKey, Pod
from fencepost.worker.engine.pods.settings import AllowRule, choose_identity
from fencepost.worker.engine.pods.status_text import describe
from fencepost.worker.engine.pods.waits import WaitMonitor
from fencepost.worker.outcome import Outcome
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import Claim, PodTarget
from fencepost.worker.protocol.pod_rules import first_violation
from fencepost.worker.timing import Timing

_CREATE_TIMEOUT_S: Final = 30.0  # half of a permit's lifetime; the rest is for lifting the gate
_MAX_CREATIONS: Final = 8
_NODE_INTERVAL_S: Final = 5.0
_NODES_REJECTED_S: Final = 300.0

_log = get_logger("worker.pods")


class NodeMonitor:
    """Sets `is_node_out_of_service` on cached pods. It reads a node only if a pod on it is `Unproven`.

    The `out-of-service` taint is evidence only: anyone can set it.
    """

    def __init__(self, api: PodApi, cache: PodCache) -> None:
        self._api, self._cache = api, cache
        self._was_rejected = False

    async def run(self) -> None:
        """Call `step` periodically until cancelled, and rarely while the worker may not read nodes."""
        while True:
            await asyncio.sleep(_NODE_INTERVAL_S)
            try:
                await self.step()
            except ApiError as error:
                if error.is_rejection:
                    if not self._was_rejected:
                        _log.warning("pod_nodes_unreadable", why=str(error))
                    self._was_rejected = True
                    await asyncio.sleep(_NODES_REJECTED_S)

    async def step(self) -> None:
        """Read the node of each pod whose state proves nothing, once per node. Raises ApiError."""
        by_node = defaultdict[str, list[AttemptKey]](list)
        for key, pod in self._cache.pods.items():
            if not pod.is_node_out_of_service and isinstance(assess(pod), Unproven):
                by_node[pod.spec.node_name].append(key)
        for name, keys in by_node.items():
            node = await self._api.get_node(name)
            if node is not None and node.is_out_of_service:
                for key in keys:
                    self._cache.mark_node_out_of_service(key)


class PodEngine:
    """Runs attempts as Kubernetes pods. Implements `base.Engine` and `base.Locator`.

    As an async context manager, it watches the allowed namespaces and finally closes `api`. Pods keep running.
    """

    def __init__(
        self, api: PodApi, allow: Sequence[AllowRule], *, ledger_id: str, data_dir: Path, clock: Clock, timing: Timing
    ) -> None:
        """Prepare a cache of the pods in the allowed namespaces. Watches start in `__aenter__`."""
        self._allow, self._clock, self._worker = allow, clock, worker_label(ledger_id)
        self.api = api
        self.cache = PodCache(api, self._worker, (rule.kubernetes_namespace for rule in allow), self._wake_job)
        self._jobs: dict[AttemptKey, PodJob] = {}
        self._context = PodContext(api, self.cache, clock, timing, lambda key: self._jobs.pop(key, None))
        self._output = OutputFolder(data_dir / "output")
        self._creations, self._log_budget = asyncio.Semaphore(_MAX_CREATIONS), LogBudget()
        self._lost: dict[AttemptKey, asyncio.Task[Outcome | None]] = {}

    async def __aenter__(self) -> Self:
        """Start watching pods in each allowed Kubernetes namespace."""
        loop = asyncio.get_running_loop()
        self._watches = [loop.create_task(NodeMonitor(self.api, self.cache).run())]
        for namespace in self.cache.namespaces:
            waits = WaitMonitor(self.api, self.cache, self._clock, namespace)
            self._watches += [loop.create_task(self.cache.follow(namespace)), loop.create_task(waits.run())]
        return self

    async def __aexit__(self, *_: object) -> None:
        """Cancel background tasks, release all jobs and close the API client."""
        tasks = [*self._watches, *self._lost.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for job in list(self._jobs.values()):
            job.release()
        await self.api.close()

    def check_watches(self) -> None:
        """Re-raise the unexpected error that ended a watch, which would otherwise leave the cache stale."""
        for task in self._watches:
            if task.done():
                task.result()

    async def submit(self, capability: LaunchCapability, claim: Claim) -> PodJob:
        """Create a gated pod. `observe` lifts the gate, after the caller has stored the receipt (see `base.Engine`).

        Spends the capability. Raises Refused if the pod is invalid, not allowed or not created in time.
        """
        key, target = (claim.binding.run_id, claim.binding.attempt), claim.target
        token = capability.spend(*key)
        assert isinstance(target, PodTarget), "engines get targets of their kind"
        if (violation := first_violation(target)) is not None:
            raise Refused(f"invalid pod: {violation[1]}")
        namespace, account = choose_identity(self._allow, claim.binding.namespace, target)
        left_s = capability.expires_at_s - self._clock.mono_s()
        if left_s <= 0:
            raise TemporarilyRefused("the permit expired before the pod was created")
        manifest = build_manifest(claim, token, worker=self._worker, namespace=namespace, account=account)
        pod = await self._create(manifest, min(left_s, _CREATE_TIMEOUT_S))
        if pod.is_gated:  # otherwise it may be running already, and must be followed
            _refuse_if_unsafe(pod)
        return self._register_job(key, pod.execution_id, self._clock.wall_ms(), capability.expires_at_s)

    async def _create(self, manifest: Mapping[str, Any], timeout_s: float) -> Pod:
        """Create a pod once a dry run shows that it will stay gated, retrying transient errors.

        Raises:
            Refused: it was rejected or not confirmed in time. A pod that appears anyway stays gated.
        """
        namespace, name = manifest["metadata"]["namespace"], manifest["metadata"]["name"]
        delays, why, may_exist = retry_delays(), "the Kubernetes API is too slow", False
        try:
            async with asyncio.timeout(timeout_s):
                while True:
                    try:
                        async with self._creations:
                            self.cache.require_synced(namespace)
                            if may_exist and (pod := await self.api.get(namespace, name)) is not None:
                                return pod
                            _refuse_if_unsafe(await self.api.create(manifest, dry_run=True))
                            may_exist = True
                            return await self.api.create(manifest)
                    except ApiError as error:
                        if error.is_rejection:
                            raise Refused(f"the pod was rejected: {error}") from None
                        why = str(error)
                    await asyncio.sleep(next(delays))
        except TimeoutError:
            raise TemporarilyRefused(f"the pod could not be created: {why}") from None

    def reattach(self, ref: WorkRef) -> PodJob:
        """Follow the pod of an earlier incarnation or a lost worker. If it is still gated, it is deleted instead of started."""
        return self._register_job((ref.run_id, ref.attempt), ref.execution_id, ref.consumed_ms or self._clock.wall_ms())

    async def locate(self, ref: WorkRef) -> str | None:
        """Return the execution ID of an orphan's pod, if this worker can see it.

        Without a recorded UID, the pod must have lost its gate, because a worker lifts only one per attempt. A gated
        pod could be a duplicate, or its worker could create another after its deletion.
        """
        pod = self._cached_pod(ref)
        if pod is None or not self.cache.is_synced(pod.metadata.namespace):
            return None
        return None if ref.execution_id is None and pod.is_gated else pod.execution_id

    def late_outcome(self, ref: WorkRef) -> Outcome | None:
        """Return a lost pod's outcome once it is proven. Until then, enforce its timeout and stop in the background."""
        key = (ref.run_id, ref.attempt)
        if key in self._lost and self._lost[key].done():
            return self._lost.pop(key).result()
        if key not in self._jobs and (ref.execution_id is None or self._cached_pod(ref) is not None):
            self._lost[key] = asyncio.get_running_loop().create_task(_await_late_outcome(self.reattach(ref)))
        if ref.stop_requested and key in self._jobs:
            self._jobs[key].stop()
        return None

    def check_liveness(self, ref: WorkRef) -> Liveness:
        """Report whether Kubernetes currently shows the pod as running. Never proves that it has stopped."""
        pod = self._cached_pod(ref)
        if pod is None or not self.cache.is_synced(pod.metadata.namespace):
            return Liveness("the pod is missing or the Kubernetes API is unavailable", alive=False)
        return Liveness(describe(pod), alive=is_running(pod))

    async def refresh_log(self, key: AttemptKey) -> str:
        """Bring an unfinished pod's output files up to date, and return why they may be incomplete. Ignores others."""
        return await self._jobs[key].refresh_log() if key in self._jobs else ""

    def _cached_pod(self, ref: WorkRef) -> Pod | None:
        """Return the attempt's cached pod, unless its UID differs from the receipt's."""
        pod = self.cache.pods.get((ref.run_id, ref.attempt))
        return pod if pod is not None and ref.execution_id in {None, pod.execution_id} else None

    def _register_job(
        self, key: AttemptKey, execution_id: str | None, began_ms: int, lift_until_s: float = -inf
    ) -> PodJob:
        """Create a job with its log, and store it in `_jobs` so that pod changes wake it until it is released."""
        log = PodLog(self.api, LogCopy(self._output, key), self._log_budget)
        job = PodJob(self._context, key, log, execution_id=execution_id, began_ms=began_ms, lift_until_s=lift_until_s)
        self._jobs[key] = job
        return job

    def _wake_job(self, key: AttemptKey) -> None:
        """Make the attempt's job, if it is registered, examine its pod again."""
        if key in self._jobs:
            self._jobs[key].wake()


def _refuse_if_unsafe(pod: Pod) -> None:
    """Raise Refused if Kubernetes admission changed the pod so that it could run twice or without a permit."""
    if (change := unsafe_mutation(pod)) is not None:
        raise Refused(f"Kubernetes {change}; use version 1.30 or newer, and check its mutating admission webhooks")


async def _await_late_outcome(job: PodJob) -> Outcome | None:
    """Follow a lost pod and then release its job; return None if the pod disappears without a result."""
    try:
        return await job.observe(is_lost=True)
    except OutcomeUnknown:
        return None
    finally:
        job.release()
