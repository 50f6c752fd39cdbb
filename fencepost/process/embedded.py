"""Wires a task-only worker that runs inside an application, without changing its process-wide settings."""

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from secrets import SystemRandom
from typing import Final

from fencepost.cluster.errors import Unfit
from fencepost.config.files import WorkerConfig
from fencepost.config.packaged import refuse_root_by_hand
from fencepost.config.secret_source import process_variables, withhold_secrets
from fencepost.config.worker_variables import configure_worker
from fencepost.log import ROOT, get_logger
from fencepost.process.accounts import root_warnings
from fencepost.process.adopted_workers import AdoptedWorkers
from fencepost.process.certificates import open_admission
from fencepost.process.client_secret_file import share_client_secret
from fencepost.process.host_identity import identify_host
from fencepost.process.host_shutdown import SHELL_WARNING, is_behind_shell, stop_scope
from fencepost.process.other_systems import supported_tasks
from fencepost.process.system import SystemClock
from fencepost.process.task_engines import task_engines
from fencepost.worker import errors
from fencepost.worker.engine.code_version import code_version
from fencepost.worker.engine.isolated_tasks import check_importable, isolated_names
from fencepost.worker.engine.signature import Signature, signatures
from fencepost.worker.engine.task_result import EscapingFormatter
from fencepost.worker.engine.tasks import TaskEngine
from fencepost.worker.ledger.copies import open_instance
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.output_log import OutputLog
from fencepost.worker.output_retention import OutputRetention
from fencepost.worker.protocol.kinds import Kind
from fencepost.worker.shutdown_plan import Stopping
from fencepost.worker.task import registered
from fencepost.worker.unused_instances import UnusedInstances
from fencepost.worker.unused_output import UnusedOutput
from fencepost.worker.worker import Worker

KINDS: Final[tuple[Kind, ...]] = ("task",)

_log = get_logger("fencepost.embedded")


@asynccontextmanager
async def run_embedded(
    config: str | Path | None, on_failure: Callable[[BaseException], None], hands_over: Callable[[], bool]
) -> AsyncIterator[None]:
    """Run a worker on the current event loop, and drain it when the block exits.

    Opens a ledger, which stays locked if tasks outlive the drain, adds a log handler if there is none, and moves
    Fencepost's secrets out of the environment. Calls `on_failure` if the worker stops unexpectedly.
    `hands_over` is asked when the block exits.

    Raises:
        fencepost.errors.InputError: the configuration is invalid.
        fencepost.cluster.errors.Unfit: there is no task, a task is invalid, or the data directory is unusable.
    """
    _add_fallback_handler()
    settings, scope = _load_settings(None if config is None else Path(config)), stop_scope(hands_over=False)
    clock, randomness, host = SystemClock(), SystemRandom(), identify_host()
    with _as_startup_error():
        tasks = _find_tasks()
        ledger, folder = await _open_ledger(settings, clock, randomness)
    engine, unused_output = TaskEngine(tasks, clock, folder), UnusedOutput(folder, ledger, clock, randomness)
    try:
        share_client_secret(folder)
        async with (
            task_engines(tasks, engine, clock, folder) as engines,
            open_admission(settings, folder.name, clock) as admission,
        ):
            worker = Worker(
                places=settings.slots,
                ledger=ledger,
                engine=engines,
                admission=admission,
                clock=clock,
                randomness=randomness,
                timing=settings.timing,
                pools=settings.pools,
                serves=KINDS,
                tasks=[each.form for each in tasks.values()],
                isolated_tasks=isolated_names(tasks),
                code_version=code_version(),
                host_id=settings.host_id,
                host=host,
                output_log=OutputLog(folder, ledger, clock) if settings.log_output else None,
                output_retention=OutputRetention(folder, ledger, settings.output_limits, clock, unused=unused_output),
                unused=UnusedInstances(folder, ledger, admission.as_instance, clock, randomness, settings.timing),
                siblings=AdoptedWorkers(settings, admission, host, clock, randomness).beside(folder, ledger),
            )
            _log_start(settings, ledger.worker, tasks, scope)
            worker_task, stop_requested = asyncio.get_running_loop().create_task(worker.run()), asyncio.Event()
            worker_task.add_done_callback(partial(_report_failure, stop_requested, on_failure))
            try:
                yield
            finally:
                stop_requested.set()
                worker.drain(_stopping(scope, hands_over=hands_over()), hands_over=hands_over())
                await _wait_drained(worker_task)
    finally:
        if engine.calls:
            _log.warning("tasks_still_run", worker=ledger.worker, attempts=sorted(map(str, engine.calls)))
        await ledger.aclose(keep_lock=bool(engine.calls))  # while they run, no successor may report them stopped


@contextmanager
def _as_startup_error() -> Iterator[None]:
    try:
        yield
    except errors.Unfit as error:
        raise Unfit(str(error)) from error


def _find_tasks() -> Mapping[str, Signature]:
    if not (tasks := signatures(registered())):
        raise Unfit("no tasks are registered: import the modules that use `@task` first")
    check_importable(supported := supported_tasks(tasks))
    return supported


def _stopping(scope: Stopping, *, hands_over: bool) -> Stopping:
    if hands_over:
        return Stopping.PROCESS
    return Stopping.APPLICATION if scope is Stopping.PROCESS else scope


async def _open_ledger(settings: WorkerConfig, clock: SystemClock, randomness: SystemRandom) -> tuple[Ledger, Path]:
    """Call `open_instance` in a thread, because it syncs. If cancelled, close the ledger once it is open."""
    open_it = partial(open_instance, settings.data_dir, credential=settings.name, clock=clock, randomness=randomness)
    opening = asyncio.get_running_loop().run_in_executor(None, open_it)
    try:
        return await asyncio.shield(opening)
    except asyncio.CancelledError:
        with suppress(errors.Unfit):
            await (await opening)[0].aclose()
        raise


def _log_start(settings: WorkerConfig, worker: str, tasks: Iterable[str], scope: Stopping) -> None:
    if scope is Stopping.CONTAINER and is_behind_shell():
        _log.warning("sigterm_not_forwarded", why=SHELL_WARNING)
    cluster = " ".join(settings.admission_urls)
    _log.info("serving tasks", worker=worker, host=settings.host_id, tasks=sorted(tasks), cluster=cluster)


def _load_settings(path: Path | None) -> WorkerConfig:
    """Load the configuration, and warn if the tasks would run as root. Raises as `run_embedded`."""
    settings = replace(configure_worker(path, process_variables()), serves=KINDS)
    withhold_secrets()
    refuse_root_by_hand("worker", settings.name, settings.data_dir)
    for warning in root_warnings(settings, os.geteuid(), has_tasks=True):
        _log.warning("runs_as_root", why=warning)
    return settings


async def _wait_drained(worker_task: "asyncio.Task[None]") -> None:
    """Wait for the worker to drain. Cancelling this, as a second Ctrl-C does, abandons its tasks like a crash."""
    try:
        await asyncio.wait([worker_task])
    except asyncio.CancelledError:
        worker_task.cancel()
        await asyncio.wait([worker_task])
        raise


def _report_failure(
    stop_requested: asyncio.Event, on_failure: Callable[[BaseException], None], worker_task: "asyncio.Task[None]"
) -> None:
    """If the finished worker task failed, or stopped without a request, log that and call `on_failure`."""
    error = None if worker_task.cancelled() else worker_task.exception()
    if error is None and not stop_requested.is_set():
        error = RuntimeError(
            "the worker was cancelled" if worker_task.cancelled() else "its incarnation was attested as lost"
        )
    if error is not None:
        why = f"{type(error).__name__}: {error}"
        _log.critical("worker_ended", why=why, todo="restart the application to run tasks again", exc_info=error)
        on_failure(error)


def _add_fallback_handler() -> None:
    """If no handler receives Fencepost's log, add one for standard error and default the level to INFO.

    The handler goes silent once the application configures the root logger.
    """
    logger = logging.getLogger(ROOT)
    if not logger.hasHandlers():
        handler = logging.StreamHandler()
        handler.setFormatter(EscapingFormatter())
        handler.addFilter(lambda _: not logging.root.handlers)
        logger.addHandler(handler)
        if logger.level == logging.NOTSET:
            logger.setLevel(logging.INFO)
