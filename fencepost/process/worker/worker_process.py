"""`fencepost worker`: assembles and runs a worker."""

import asyncio
import os
import signal
import traceback
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path
from secrets import SystemRandom
from typing import Final, NoReturn

from fencepost.cluster.errors import Unfit
from fencepost.config.files import WorkerConfig
from fencepost.config.packaged import refuse_root_by_hand
from fencepost.config.secret_source import SecretSource
from fencepost.config.worker_variables import MEMORY_VARIABLE, restart_variables
from fencepost.log import get_logger
from fencepost.process.dev.dev_worker import (
    await_predecessor,
    exit_soon_under_dev,
    is_reload_requested,
    run_until_reload,
)
from fencepost.process.host_limits import ensure_limits
from fencepost.process.legacy.ledger_upgrade import await_migrated_voters
from fencepost.process.shutdown import exit_after, exit_now, exit_on, log_failures
from fencepost.process.stuck_tasks import LastReport, end_stuck_tasks
from fencepost.process.system import SystemClock, raise_gc_threshold
from fencepost.process.task_modules import discover_tasks, warn_if_django_is_not_set_up
from fencepost.process.worker.accounts import check_accounts
from fencepost.process.worker.crash_dumps import enable_crash_dumps, report_freezes
from fencepost.process.worker.event_loops import EventLoops, StopSignals, open_loops
from fencepost.process.worker.green_threads import refusing_late_patches
from fencepost.process.worker.hangup import application_handles_sighup, count_hangups, handle_sighup
from fencepost.process.worker.host_identity import identify_host
from fencepost.process.worker.host_shutdown import drain_for_signal, notify_systemd, stop_scope
from fencepost.process.worker.orphans import adopt_orphans
from fencepost.process.worker.other_systems import supported_tasks, with_supported_kinds
from fencepost.process.worker.pod_engine import check_kubernetes_client, open_pod_engine
from fencepost.process.worker.remote_engine import open_remote_engine
from fencepost.process.worker.task_labels import label_standard_streams
from fencepost.process.worker.worker_health import resident_mib
from fencepost.process.worker.worker_logging import configure_worker_logging
from fencepost.process.worker.worker_probes import WorkerProbes
from fencepost.process.worker.worker_startup import WorkerSetup, open_worker
from fencepost.startup_signal import record_sigterm, remember_sigterm, seconds_since_sigterm
from fencepost.worker import errors
from fencepost.worker.engine.base import Engine
from fencepost.worker.engine.http.webhook import WebhookEngine
from fencepost.worker.engine.isolation.isolated_tasks import check_importable
from fencepost.worker.engine.linux import cgroup
from fencepost.worker.engine.python_tasks.lifespans import LifespanFailed
from fencepost.worker.engine.python_tasks.task_result import describe_exception
from fencepost.worker.engine.python_tasks.tasks import Call, TaskEngine
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.engine.tracked_work import forks
from fencepost.worker.engine.tracked_work.sentinel import Sentinels
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger.copies import open_instance
from fencepost.worker.ledger.disk_thread import DiskThread
from fencepost.worker.ledger.file import legacy_lineage
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.recovery import stuck_tasks
from fencepost.worker.protocol.kinds import DEFAULT_KINDS
from fencepost.worker.worker import Worker

_EXIT_S: Final = 10.0
"""How long the application's exit handlers may delay a restart."""

_log = get_logger("fencepost.worker")


def run(
    config: WorkerConfig,
    *,
    config_file: Path | None = None,
    modules: Sequence[str] = (),
    hands_over: bool = False,
    own_cgroup: bool = False,
) -> int:
    """Run a worker until SIGTERM, SIGINT or the closing of its terminal, drain it, and return the exit code.

    Configures logging, raises the soft open file limit, and waits for migrated voters if the ledger is a legacy one.

    Args:
        config_file: where `config` was read from, unless that was a worker secret.
        modules: modules with tasks, in addition to installed entry points.
        hands_over: leave running commands to the next incarnation instead of waiting. In a container's main process,
            this applies only to pods and remote jobs.
        own_cgroup: run the worker and its commands in a new child cgroup.

    Raises:
        InputError: a module cannot be imported.
        Unfit: the data folder, a task or the probes' address is unusable, resource limits are too low, or the cgroup is
            not delegated; nothing on disk was changed.
    """
    remember_sigterm()
    await_predecessor()
    handle_sighup()
    notify_systemd(os.environ, b"READY=1")  # for units with Type=notify: the signal is no longer fatal
    scope = stop_scope(hands_over=hands_over)
    file_to_reload = _file_to_reload(config, config_file)
    forks.reset_signals_in_children()
    configure_worker_logging(config.name)
    label_standard_streams()
    enable_crash_dumps()
    config = with_supported_kinds(config)
    refuse_root_by_hand("worker", config.name, config.data_dir)
    ensure_limits(config.slots, DEFAULT_KINDS if config.serves is None else config.serves)
    check_accounts(config, os.geteuid())
    this_host = identify_host(_enter_own_cgroup() if own_cgroup else None)
    clock, randomness = SystemClock(), SystemRandom()
    probes = WorkerProbes()
    with probes.listening(config.probes):
        if config.kubernetes is not None:
            asyncio.run(check_kubernetes_client(config.kubernetes, clock))
        try:
            with refusing_late_patches():
                tasks = (
                    supported_tasks(discover_tasks(modules)) if config.serves is None or "task" in config.serves else {}
                )
            _check_memory_limit(config)
            if not _await_ledger_upgrade(config, clock):
                return 0
            check_importable(tasks)
            ledger, folder = _open_ledger(config, clock, randomness)
        except errors.Unfit as error:
            raise Unfit(str(error)) from error
        warn_if_django_is_not_set_up()
        if not tasks:  # user code may rely on the collector to close connections and files
            raise_gc_threshold()
        setup = WorkerSetup(config, tasks, ledger, folder, this_host, clock, scope, hands_over, modules=modules)
        return _serve(setup, file_to_reload, probes)


def _serve(setup: WorkerSetup, file_to_reload: str | None, probes: WorkerProbes) -> int:
    """Run the worker, close its ledger and return the exit code."""
    is_restarting = False

    def restart(worker: Worker | None, why: str) -> None:
        nonlocal is_restarting
        is_restarting = True
        _log.error("exiting_for_restart", why=why)
        if worker is None:
            record_sigterm()
        else:
            worker.drain(setup.scope)

    def restart_after_escape(fault: BaseException) -> None:
        """Stop gracefully, because the tasks' loop may have lost the callback that the exception interrupted."""
        if not is_restarting:  # a timer may raise it again and again
            traceback.print_exception(fault)
            restart(probes.worker, f"the application's code stopped the event loop: {describe_exception(fault)}")

    try:
        with open_loops(has_tasks=bool(setup.tasks)) as loops:
            loops.run(_run_worker(replace(setup, restart=restart), loops, file_to_reload, probes), restart_after_escape)
        signal.signal(signal.SIGTERM, signal.SIG_IGN)  # closing the event loop made a repeated signal fatal
    except BaseExceptionGroup as error_group:
        log_failures(error_group)
        return 1
    except LifespanFailed as failure:  # not a usage error: a supervisor should try again once the database is up
        traceback.print_exception(failure.__cause__ or failure)
        _log.critical("lifespan_failed", why=str(failure))
        exit_after(_EXIT_S, status=1)
        return 1
    finally:
        setup.ledger.close()
    if is_restarting:
        exit_after(_EXIT_S, status=1)  # no supervisor is about to kill this process
        return 1  # some supervisors restart only after a failure
    return 0


def _check_memory_limit(config: WorkerConfig) -> None:
    """Raise Unfit for a limit that would restart the worker as soon as it had taken jobs."""
    if why := config.restart_limits.exceeded(blocked_pools=(), memory_mib=resident_mib()):
        raise Unfit(f"before its first job, {why}; raise max_memory_mib or {MEMORY_VARIABLE}")


def _file_to_reload(config: WorkerConfig, config_file: Path | None) -> str | None:
    """Return the configuration with which `stuck_tasks` can report: "" for a worker secret, and None if it cannot."""
    if isinstance(config.credential, SecretSource):
        return ""
    return None if config_file is None else str(config_file.absolute())


def _await_ledger_upgrade(config: WorkerConfig, clock: SystemClock) -> bool:
    """Wait until a legacy ledger may be converted; return False if a stop signal comes first."""
    lineage = None if config.copies else legacy_lineage(config.data_dir)
    if lineage is None:
        return True
    may_convert = seconds_since_sigterm() is None and asyncio.run(await_migrated_voters(config, lineage, clock))
    remember_sigterm()  # closing that event loop removed the handler
    return may_convert


def _enter_own_cgroup() -> str | None:
    """Move this process into a new child cgroup and return its path; None, with a warning, if unsupported.

    Raises Unfit for any other OS error, such as a cgroup that is not delegated.
    """
    try:
        return cgroup.enter_new_cgroup()
    except cgroup.CgroupsUnsupported as error:
        _log.warning("own_cgroup_unavailable", why=str(error), effect="an empty cgroup cannot resolve Unknown runs")
        return None
    except OSError as error:
        raise Unfit(f"--own-cgroup: {error}; add Delegate=yes to its systemd unit, or leave the option out") from error


def _open_ledger(config: WorkerConfig, clock: SystemClock, randomness: SystemRandom) -> tuple[Ledger, Path]:
    """Open or create the worker's ledger, and return it with its folder. Raises like `Ledger.open`.

    With `config.copies`, takes an unused instance folder under `data_dir`, or creates one.
    """
    if config.copies:
        return open_instance(config.data_dir, credential=config.name, clock=clock, randomness=randomness)
    ledger = Ledger.open(config.data_dir, worker=config.name, clock=clock, randomness=randomness, runner=DiskThread)
    return ledger, config.data_dir


async def _run_worker(setup: WorkerSetup, loops: EventLoops, file_to_reload: str | None, probes: WorkerProbes) -> None:
    """Run the worker until it is drained. Exit the process if the ledger breaks or tasks do not stop."""
    config, ledger, clock = setup.config, setup.ledger, setup.clock
    signals = StopSignals(loops)
    await signals.listen(record_sigterm)
    if (setup.tasks or os.getpid() == 1) and not adopt_orphans():
        file_to_reload = None  # the processes of stuck tasks could not be proved to have exited
    secrets = SecretFiles(config.secrets)
    task_engine = _create_task_engine(setup, loops.tasks)
    if setup.tasks:
        report_freezes(task_engine.calls.running_since)
    async with (
        WebhookEngine(secrets, networks=config.networks, proxy=config.proxy, clock=clock) as webhooks,
        open_remote_engine(config, secrets, clock) as remote,
        open_pod_engine(config, ledger.id, setup.folder, clock) as pods,
    ):
        others: dict[str, Engine] = {"webhook": webhooks, "remote": remote}
        if pods is not None:
            others["pod"] = pods
        async with open_worker(setup, task_engine, others, pods, is_stopping=_is_stop_requested) as worker:
            await _drain_on_signal(signals, worker, setup)
            probes.worker = worker
            _log.info("working", incarnation=worker.incarnation, host=config.host_id, slots=config.slots.total)
            await exit_on(run_until_reload(worker, task_engine.calls), LedgerBroken)
    exit_soon_under_dev()
    if task_engine.calls or stuck_tasks(ledger.unanswered(), worker.incarnation):
        _end_tasks(worker, setup, file_to_reload, task_engine.calls)


def _create_task_engine(setup: WorkerSetup, loop: asyncio.AbstractEventLoop) -> TaskEngine:
    """Create an engine that learns of each SIGHUP, because one to the process group kills the subprocesses of tasks."""
    needs_sentinel = application_handles_sighup()
    engine = TaskEngine(setup.tasks, setup.clock, setup.folder, Sentinels() if needs_sentinel else None, loop)
    engine.calls.count_hangups = count_hangups
    return engine


def _is_stop_requested() -> bool:
    """Return whether the worker, which is still starting, will drain as soon as it runs."""
    return seconds_since_sigterm() is not None or is_reload_requested()


async def _drain_on_signal(signals: StopSignals, worker: Worker, setup: WorkerSetup) -> None:
    """Replace any handlers that lifespans set. After a signal during startup, the worker only adopts its jobs and drains."""

    def drain() -> None:
        record_sigterm()
        drain_for_signal(worker, os.environ, setup.config.timing, setup.scope, seconds_since_sigterm() or 0.0)

    await signals.listen(drain)
    if seconds_since_sigterm() is not None:
        drain()


def _end_tasks(worker: Worker, setup: WorkerSetup, file: str | None, calls: Collection[Call]) -> NoReturn:
    """End this process's threads, for which the interpreter could wait forever, and report their tasks if possible."""
    why = f"killing tasks that did not stop: {', '.join(sorted(map(str, calls)))}"
    if file is None:
        exit_now(why)
    _log.error("tasks_did_not_stop", why=why)
    config, ledger, folder = setup.config, setup.ledger, setup.folder
    ledger.close(keep_lock=True)
    instance = folder.name if config.copies else ""
    results = {each.key: each.result for each in calls if each.result is not None}
    report = LastReport(
        *(file, str(folder.absolute()), ledger.worker, instance, worker.incarnation, worker.plan.flush_s),
        returned=tuple(key for key, result in results.items() if result.succeeded),
        raised=tuple(key for key, result in results.items() if not result.succeeded),
    )
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM, signal.SIGHUP])  # unlike a handler, this survives execve
    end_stuck_tasks(report, restart_variables(config))
