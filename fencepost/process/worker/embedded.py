"""Wires a task-only worker that runs inside an application."""

import asyncio
import logging
import os
import subprocess
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import cache, partial, wraps
from pathlib import Path
from secrets import SystemRandom
from typing import Any, Final

from fencepost.cluster.errors import Unfit
from fencepost.config.files import WorkerConfig
from fencepost.config.packaged import refuse_root_by_hand
from fencepost.config.secret_source import process_variables
from fencepost.config.worker_variables import configure_worker
from fencepost.log import ROOT, get_logger
from fencepost.manual import cite
from fencepost.process.system import SystemClock
from fencepost.process.worker.accounts import as_application_worker
from fencepost.process.worker.host_identity import identify_host
from fencepost.process.worker.host_shutdown import stop_scope
from fencepost.process.worker.other_systems import supported_tasks
from fencepost.process.worker.worker_startup import WorkerSetup, open_worker
from fencepost.worker import errors
from fencepost.worker.engine.isolation.isolated_tasks import check_importable
from fencepost.worker.engine.python_tasks.escaping import EscapingFormatter
from fencepost.worker.engine.python_tasks.lifespans import Lifespans
from fencepost.worker.engine.python_tasks.signature import Signature, signatures
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from fencepost.worker.engine.tracked_work.sentinel import Sentinels
from fencepost.worker.ledger.copies import open_instance
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.shutdown_plan import Stopping
from fencepost.worker.task import CURRENT_RUN, registered
from fencepost.worker.withheld_secrets import WITHHELD

_USE_AN_INIT: Final = (
    "this process is PID 1, so it adopts every orphan, and a task can mistake one for its own child; run the application"
    f" under an init, such as `docker run --init` or tini (see {cite('docs/reference/task-isolation.md#running-as-pid-1')})"
)

_log = get_logger("fencepost.embedded")
_CHILD_MARKERS: Final = ("RUN_MAIN", "WERKZEUG_RUN_MAIN")
"""The variables by which the reloaders of Django and Flask mark their child."""


@asynccontextmanager
async def run_embedded(
    config: str | Path | None, on_failure: Callable[[BaseException], None], hands_over: Callable[[], bool]
) -> AsyncIterator[None]:
    """Run a worker on the current event loop, and drain it when the block exits.

    Opens a ledger, which stays locked if tasks outlive the drain, adds a log handler if there is none, and prepares
    the process as `open_worker` does. Calls `on_failure` if the worker stops unexpectedly.
    `hands_over` is asked when the block exits.

    Raises:
        fencepost.errors.InputError: the configuration is invalid.
        fencepost.cluster.errors.Unfit: there is no task, a task is invalid, or the data directory is unusable.
        LifespanFailed: one of the application's lifespans raised on entry.
    """
    _add_fallback_handler()
    settings, scope = _load_settings(None if config is None else Path(config)), stop_scope(hands_over=False)
    clock, randomness, host = SystemClock(), SystemRandom(), identify_host()
    with _as_startup_error():
        tasks = _find_tasks()
        ledger, folder = await _open_ledger(settings, clock, randomness)
    setup = WorkerSetup(settings, tasks, ledger, folder, host, clock, _stopping(scope, hands_over=False))
    sentinels = Sentinels()
    engine = TaskEngine(tasks, clock, folder, sentinels)
    try:
        async with open_worker(setup, engine, others={}) as worker:
            if WITHHELD.variables:
                pass_secrets_to_reloaders()
            _log_start(settings, ledger.worker, tasks)
            worker_task, stop_requested = asyncio.get_running_loop().create_task(worker.run()), asyncio.Event()
            worker_task.add_done_callback(partial(_report_failure, stop_requested, setup.lifespans, on_failure))
            try:
                yield
            finally:
                stop_requested.set()
                worker.drain(_stopping(scope, hands_over=hands_over()), hands_over=hands_over())
                await _wait_drained(worker_task)
    finally:
        sentinels.close()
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


def _log_start(settings: WorkerConfig, worker: str, tasks: Iterable[str]) -> None:
    cluster = " ".join(settings.admission_urls)
    _log.info("serving tasks", worker=worker, host=settings.host_id, tasks=sorted(tasks), cluster=cluster)
    if os.getpid() == 1:
        _log.warning("runs_as_pid_1", why=_USE_AN_INIT)


def _load_settings(path: Path | None) -> WorkerConfig:
    """Load the configuration. Raises as `run_embedded`."""
    settings = as_application_worker(configure_worker(path, process_variables()), os.geteuid())
    refuse_root_by_hand("worker", settings.name, settings.data_dir)
    return settings


async def _wait_drained(worker_task: asyncio.Task[None]) -> None:
    """Wait for the worker to drain. Cancelling this, as a second Ctrl-C does, abandons its tasks like a crash."""
    try:
        await asyncio.wait([worker_task])
    except asyncio.CancelledError:
        worker_task.cancel()
        await asyncio.wait([worker_task])
        raise


def _report_failure(
    stop_requested: asyncio.Event,
    lifespans: Lifespans,
    on_failure: Callable[[BaseException], None],
    worker_task: asyncio.Task[None],
) -> None:
    """If the finished worker task failed, or stopped without a request, log that and call `on_failure`."""
    error = None if worker_task.cancelled() else worker_task.exception()
    if error is None and not stop_requested.is_set():
        error = lifespans.failure or RuntimeError(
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


@cache
def pass_secrets_to_reloaders() -> None:
    """Wrap `subprocess.Popen` once, to give the withheld secrets to the child of a development server's reloader.

    A reloader copies the environment after the application has started its worker.
    """
    start = subprocess.Popen.__init__

    @wraps(start)
    def start_with_secrets(*args: Any, **options: Any) -> None:  # noqa: ANN401 - forwarded
        if _is_reloader_child(options.get("env") or {}):
            options["env"] = {**WITHHELD.variables, **options["env"]}
        start(*args, **options)

    subprocess.Popen.__init__ = start_with_secrets  # type: ignore[method-assign]  # reloaders have no hook for this


def _is_reloader_child(env: Mapping[str, str]) -> bool:
    if CURRENT_RUN.get() is not None:
        return False
    names = set(env)  # `os.environb` refuses to look up a string
    return any(marker in names and marker not in os.environ for marker in _CHILD_MARKERS)
