"""The start-up that all workers share once the application is imported: standalone, `dev`, Django and embedded."""

import asyncio
import io
import os
import socket
import sys
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence, Sized
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from secrets import SystemRandom

from fencepost.client.application.declared_schedules import declared_names
from fencepost.cluster.errors import Unfit
from fencepost.config.files import WorkerConfig
from fencepost.config.worker_variables import DATA_VARIABLE
from fencepost.log import get_logger
from fencepost.manual.kubernetes import is_in_pod
from fencepost.process.certificates import open_admission
from fencepost.process.system import SystemClock
from fencepost.process.worker.accounts import allowed_users, root_warnings, user_to_switch_to
from fencepost.process.worker.adopted_workers import AdoptedWorkers
from fencepost.process.worker.host_shutdown import SHELL_WARNING, has_temporary_ledger, is_behind_shell
from fencepost.process.worker.other_systems import left_out
from fencepost.process.worker.worker_health import HealthMonitor
from fencepost.schedules.task_settings import invalid_setting_notes
from fencepost.worker.admission.http_client import HttpAdmission
from fencepost.worker.engine.base import Engine, HostEngine
from fencepost.worker.engine.code_version import code_version
from fencepost.worker.engine.commands.command import CommandEngine
from fencepost.worker.engine.commands.pipefail import PipefailShell, find_pipefail_shell
from fencepost.worker.engine.engines import ISOLATED_TASK, Engines
from fencepost.worker.engine.isolation.isolated_tasks import IsolatedTaskEngine, isolated_names
from fencepost.worker.engine.linux.oom_kills import find_counter, kills_whole_cgroup
from fencepost.worker.engine.linux.own_pod import find_own_pod
from fencepost.worker.engine.linux.pid_namespace import sidecars_prevent_proof
from fencepost.worker.engine.pods.engine import PodEngine
from fencepost.worker.engine.python_tasks.lifespans import LifespanFailed, Lifespans
from fencepost.worker.engine.python_tasks.loops import call_on, run_on
from fencepost.worker.engine.python_tasks.signature import Signature
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.ledger.file import LOCK
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.recovery import stuck_tasks
from fencepost.worker.output.output_log import OutputLog
from fencepost.worker.output.output_retention import OutputRetention
from fencepost.worker.output.unused_output import UnusedOutput
from fencepost.worker.protocol.declarations import Declarations
from fencepost.worker.restart_limits import RestartLimits
from fencepost.worker.shutdown_plan import Stopping, plan_shutdown
from fencepost.worker.unused_instances import UnusedInstances
from fencepost.worker.withheld_secrets import WITHHELD, delete_secret_files
from fencepost.worker.worker import Worker

_log = get_logger("fencepost.worker")


@dataclass(frozen=True, slots=True)
class WorkerSetup:
    """What a worker is assembled from.

    Attributes:
        folder: the ledger's directory.
        scope: what stops together with this process.
        hands_over: at a shutdown, leave the work that survives it to the next incarnation.
        restart: drains the worker, for a given reason, and then exits its process; None for an embedded worker.
        modules: those that `--tasks` or the configuration names.
    """

    config: WorkerConfig
    tasks: Mapping[str, Signature]
    ledger: Ledger
    folder: Path
    host: Host
    clock: SystemClock
    scope: Stopping
    hands_over: bool = False
    restart: Callable[[Worker, str], None] | None = None
    lifespans: Lifespans = field(default_factory=Lifespans)
    modules: Sequence[str] = ()


@asynccontextmanager
async def open_worker(
    setup: WorkerSetup,
    in_process: TaskEngine,
    others: Mapping[str, Engine],
    pods: PodEngine | None = None,
    is_stopping: Callable[[], bool] = lambda: False,
) -> AsyncIterator[Worker]:
    """Prepare this process for jobs, and yield a worker that is ready to run.

    Args:
        others: the engines, by kind, for anything but tasks and commands. An embedded worker has none.
        is_stopping: the caller will drain the worker at once, so a lifespan that is slow to start is given up.

    Raises:
        Unfit: the ledger's directory is not writable.
        LifespanFailed: one of the application's lifespans raised on entry.
    """
    _log_warnings(setup)
    _flush_printed_lines()
    instance = setup.folder.name if setup.config.copies else ""
    serves_commands = setup.config.serves is None or "command" in setup.config.serves
    shell = find_pipefail_shell(os.environ.get("PATH")) if serves_commands else None
    with _withhold_secrets(setup, in_process.calls), _open_engines(setup, in_process, others, shell) as engine:
        async with open_admission(setup.config, instance, setup.clock) as admission:
            worker = _assemble(setup, engine, admission, pods, no_pipefail=serves_commands and shell is None)
            in_process.calls.is_worker_stopping = lambda: worker.is_draining
            in_process.calls.report_leftovers = worker.report_leftovers
            in_process.withhold_tasks = worker.withhold_tasks
            loop = asyncio.get_running_loop()
            setup.lifespans.on_crash = lambda failure: call_on(loop, _stop_after_crash, setup, worker, failure)
            if setup.tasks:
                await run_on(in_process.task_loop, setup.lifespans.enter(is_stopping))
                in_process.process_lock.acquire()
            oom_kills = in_process.oom_kills if setup.tasks else None
            monitor = HealthMonitor(worker, setup.config, setup.folder, in_process.calls, oom_kills)
            monitoring = loop.create_task(monitor.run(setup.restart))
            try:
                yield worker
            finally:
                if not stuck_tasks((*setup.ledger.unanswered(), *setup.ledger.lost()), worker.incarnation):
                    in_process.process_lock.release()  # otherwise a successor would take this process for gone
                monitoring.cancel()
                await asyncio.wait([monitoring])
                leaving = run_on(in_process.task_loop, setup.lifespans.leave(in_process.calls))
                if not (in_process.calls and asyncio.isfuture(leaving)):  # a call may block that other loop for ever
                    await leaving


def _stop_after_crash(setup: WorkerSetup, worker: Worker, failure: LifespanFailed) -> None:
    """Take no more work, because the resources of its tasks are closed."""
    if setup.restart is None:
        worker.drain(setup.scope)
    else:
        setup.restart(worker, str(failure))


def _log_warnings(setup: WorkerSetup) -> None:
    for warning in root_warnings(setup.config, os.geteuid(), has_tasks=bool(setup.tasks)):
        _log.warning("runs_as_root", why=warning)
    for note in invalid_setting_notes(setup.tasks):
        _log.warning("invalid_task_setting", why=note)
    if setup.scope is Stopping.CONTAINER and is_behind_shell():
        _log.warning("sigterm_not_forwarded", why=SHELL_WARNING)
    if setup.host.container is not None and sidecars_prevent_proof(setup.host.container):
        why = 'jobs could enter the other containers of this pod, so a sidecar prevents on_unknown = "prove"'
        fix = "drop the container's capability SYS_ADMIN, or the pod's shareProcessNamespace"
        _log.warning("sidecars_prevent_proof", why=why, fix=fix)
    if isolated_names(setup.tasks) and kills_whole_cgroup(find_counter()):
        why = "memory.oom.group is set, so an isolated task that runs out of memory kills this worker and all its jobs"
        setting = "the kubelet's singleProcessOOMKill" if is_in_pod() else "OOMPolicy=continue in the systemd unit"
        fix = f"give tasks that use much memory their own pool and workers, or set {setting}"
        _log.warning("oom_kills_whole_worker", why=why, fix=fix)
    if has_temporary_ledger(os.environ, setup.folder):
        why = "a reboot can delete this ledger, and with it unreported results and the proof that jobs have stopped"
        fix = f"add StateDirectory=NAME and Environment={DATA_VARIABLE}=%S/NAME to the systemd unit"
        _log.warning("temporary_ledger", folder=str(setup.folder), why=why, fix=fix)
    if setup.restart is None and setup.config.restart_limits != RestartLimits():
        why = "an embedded worker never exits its application, so it ignores exit_when_stuck and max_memory_mib"
        _log.warning("restart_limits_ignored", why=why, fix="run a separate worker")


def _flush_printed_lines() -> None:
    """Write each printed line at once. After a crash, those lines show how far a task got."""
    for stream in (sys.stdout, sys.__stdout__):  # the application may have wrapped the original
        if isinstance(stream, io.TextIOWrapper):
            with suppress(OSError, ValueError):  # it is closed, or its reader is gone
                stream.reconfigure(line_buffering=True)


@contextmanager
def _withhold_secrets(setup: WorkerSetup, running_calls: Sized) -> Iterator[None]:
    folder = setup.folder.absolute()
    if not setup.ledger.unanswered_count:  # a task that release 0.5 handed over still reads its worker's file
        delete_secret_files(folder)
    try:
        WITHHELD.withhold(folder)
    except OSError as error:
        raise Unfit(f"{folder} cannot be written: {error.strerror}") from None
    try:
        yield
    finally:
        if not running_calls:  # a task that ignored the shutdown can still start a subprocess
            WITHHELD.restore(folder)


@contextmanager
def _open_engines(
    setup: WorkerSetup, in_process: TaskEngine, others: Mapping[str, Engine], shell: PipefailShell | None
) -> Iterator[HostEngine]:
    """Combine the engines. An embedded worker starts no supervisor unless it has, or may inherit, isolated tasks."""
    config, folder = setup.config, setup.folder
    if not (others or isolated_names(setup.tasks) or (folder / "keepers").exists()):
        yield in_process
        return
    with CommandEngine(
        folder,
        host_env=os.environ,
        clock=setup.clock,
        secrets=SecretFiles(config.secrets),
        users=allowed_users(config, os.geteuid()),
        default_user=user_to_switch_to(config, os.geteuid()),
        pipefail_shell=shell,
    ) as commands:
        lock = folder / LOCK if config.copies else None
        plan = plan_shutdown(config.timing, setup.scope, hands_over=setup.hands_over)
        isolated = IsolatedTaskEngine(
            *(setup.tasks, commands, setup.clock, folder, lock),
            drain_s=plan.drain_s or 0.0,
            reprieve_s=plan.reprieve_s,
            early_s=plan.early_s,
        )
        yield Engines(commands, {**others, "task": in_process, ISOLATED_TASK: isolated}, isolated.names)


def _assemble(
    setup: WorkerSetup, engine: HostEngine, admission: HttpAdmission, pods: PodEngine | None, *, no_pipefail: bool
) -> Worker:
    config, ledger, folder, clock = setup.config, setup.ledger, setup.folder, setup.clock
    randomness = SystemRandom()
    declared = declared_names()
    unused = unused_output = siblings = None
    if config.copies:
        unused = UnusedInstances(folder, ledger, admission.as_instance, clock, randomness, config.timing)
        unused_output = UnusedOutput(folder, ledger, clock, randomness)
        siblings = AdoptedWorkers(config, admission, setup.host, clock, randomness).beside(folder, ledger)
    return Worker(
        slots=config.slots,
        ledger=ledger,
        engine=engine,
        admission=admission,
        clock=clock,
        randomness=randomness,
        timing=config.timing,
        pools=config.pools,
        serves=config.serves,
        tasks=[each.form for each in setup.tasks.values()],
        isolated_tasks=isolated_names(setup.tasks),
        users=allowed_users(config, os.geteuid()),
        code_version=code_version() if setup.tasks else "",
        host_id=config.host_id,
        own_pod=find_own_pod(socket.gethostname()),
        left_out=left_out(),
        no_pipefail=no_pipefail,
        declared=Declarations.within_limits(declared, setup.modules) if declared else None,
        hands_over=setup.hands_over,
        host=setup.host,
        pods=pods,
        output_log=OutputLog(folder, ledger, clock) if config.log_output else None,
        output_retention=OutputRetention(folder, ledger, config.output_limits, clock, unused=unused_output),
        unused=unused,
        siblings=siblings,
    )
