"""The engines of a worker that also runs pods and remote jobs, which outlive its host."""

from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import WorkRef
from fencepost.worker.engine.engines import Engines
from fencepost.worker.engine.pods import engine as pod_engine
from fencepost.worker.engine.pods.job import PodJob
from fencepost.worker.engine.pods.settings import AllowRule
from fencepost.worker.protocol import Claim
from tests.explore.simulate.adoption.kubernetes import SimulatedPodApi
from tests.explore.simulate.engine import Behaviour, SimulatedEngine

if TYPE_CHECKING:
    from tests.explore.simulate.worker_process import WorkerProcess


class NoLog:
    """Stands in for `PodLog`."""

    size, loss, tail = 0, "", ""

    def __init__(self, *_: object) -> None:
        pass

    def _ignore(self, *_: object) -> None:
        pass

    async def _download(self, *_: object) -> None:
        pass

    close = warn_if_empty = track = _ignore
    update = save_before_deletion = _download


class CheckedPodEngine(pod_engine.PodEngine):
    """The real pod engine without logs. It notifies the checker of submissions."""

    def __init__(self, process: WorkerProcess) -> None:
        self._process, world = process, process.world
        super().__init__(
            SimulatedPodApi(world.kubernetes, process.lifetime, process.random),
            [AllowRule("*", "jobs", ["default"])],
            ledger_id=process.ledger.id,
            data_dir=process.folder,
            clock=world.clocks[process.host_name],
            timing=world.timing.worker,
        )

    async def submit(self, capability: LaunchCapability, claim: Claim) -> PodJob:
        process, key = self._process, (claim.binding.run_id, claim.binding.attempt)
        process.world.checker.submitted(process.host_name, claim, process.ledger.row(*key).token)
        process.world.kubernetes.claims[key] = claim, process.lifetime
        return await super().submit(capability, claim)

    def _register_job(self, *args: Any) -> PodJob:
        with patch.object(pod_engine, "PodLog", NoLog):
            return super()._register_job(*args)


class SimulatedService(SimulatedEngine):
    """An engine for remote jobs: every worker can address them, and they always stop when asked."""

    def _behaviour_of(self, claim: Claim) -> Behaviour:
        drawn = super()._behaviour_of(claim)
        return Behaviour(
            accepts=drawn.accepts,
            submit_s=drawn.submit_s,
            lasts_s=min(5 * drawn.lasts_s, 6.0),
            exit_code=drawn.exit_code,
            addressable=True,
        )

    async def locate(self, ref: WorkRef) -> str | None:
        work = self._machine.works.get((ref.run_id, ref.attempt))
        return None if work is None else work.execution_id


def engines_with_pods(process: WorkerProcess) -> tuple[Engines, CheckedPodEngine]:
    world, pods = process.world, CheckedPodEngine(process)
    remote = SimulatedService(world, world.kubernetes.machine, process.lifetime)
    local = SimulatedEngine(world, process.machine, process.lifetime)
    return Engines(local, {"webhook": local, "pod": pods, "remote": remote}), pods
