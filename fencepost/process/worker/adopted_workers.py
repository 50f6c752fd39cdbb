"""Wires the workers that report for other instances' ledgers, in standalone and embedded workers alike."""

from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from fencepost.config.files import WorkerConfig
from fencepost.process.worker.pod_engine import open_pod_engine
from fencepost.process.worker.remote_engine import open_remote_engine
from fencepost.worker.admission.http_client import HttpAdmission
from fencepost.worker.adopted_ledgers import AdoptedLedgers
from fencepost.worker.engine.base import Engine, HostEngine
from fencepost.worker.engine.commands.command import CommandEngine
from fencepost.worker.engine.engines import ISOLATED_TASK, Engines
from fencepost.worker.engine.http.webhook import WebhookEngine
from fencepost.worker.engine.isolation.isolated_tasks import IsolatedTaskEngine
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.engine.linux.pid_namespace import proof_of_end
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.output.output_log import OutputLog
from fencepost.worker.output.output_retention import OutputRetention
from fencepost.worker.ports import Clock, Randomness
from fencepost.worker.worker import Worker


@dataclass(frozen=True, slots=True)
class AdoptedWorkers:
    """Implements `WorkerFactory`. Its engines have no tasks and start no process."""

    config: WorkerConfig
    admission: HttpAdmission
    host: Host
    clock: Clock
    randomness: Randomness

    def beside(self, folder: Path, ledger: Ledger) -> AdoptedLedgers:
        """Return the `siblings` of the instance that has this directory and ledger."""
        return AdoptedLedgers(folder, ledger, self, self.host, self.clock, self.randomness)

    @property
    def sees_pods(self) -> bool:
        return self.config.kubernetes is not None

    def host_engine(self, folder: Path) -> HostEngine:
        return self._engines(folder, {})

    def proof_of_container_end(self, earlier: Container, current: Container) -> str | None:
        return proof_of_end(earlier, current)

    def _engines(self, folder: Path, others: Mapping[str, Engine]) -> Engines:
        commands = CommandEngine(folder, host_env={}, clock=self.clock, secrets=SecretFiles(self.config.secrets))
        commands.load_records()
        isolated = IsolatedTaskEngine({}, commands, self.clock, folder)
        return Engines(commands, {"task": TaskEngine({}, self.clock, folder), ISOLATED_TASK: isolated, **others})

    @asynccontextmanager
    async def open_worker(self, ledger: Ledger, folder: Path) -> AsyncIterator[Worker]:
        """Yield a worker with only those network engines that the ledger's unreported rows need."""
        config, clock, secrets = self.config, self.clock, SecretFiles(self.config.secrets)
        kinds, others, pods = {row.kind for row in ledger.unanswered()}, dict[str, Engine](), None
        async with AsyncExitStack() as stack:
            enter = stack.enter_async_context
            if "webhook" in kinds:
                others["webhook"] = await enter(WebhookEngine(secrets, networks=config.networks, clock=clock))
            if "remote" in kinds:
                others["remote"] = await enter(open_remote_engine(config, secrets, clock))
            if "pod" in kinds and (pods := await enter(open_pod_engine(config, ledger.id, folder, clock))):
                others["pod"] = pods
            yield Worker(
                slots=config.slots,
                ledger=ledger,
                engine=self._engines(folder, others),
                admission=self.admission.as_instance(folder.name),
                clock=clock,
                randomness=self.randomness,
                timing=config.timing,
                pools=config.pools,
                serves=(),
                host_id=config.host_id,
                host=self.host,
                pods=pods,
                output_log=OutputLog(folder, ledger, clock) if config.log_output else None,
                output_retention=OutputRetention(folder, ledger, config.output_limits, clock),
            )
