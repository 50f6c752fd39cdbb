"""`fencepost worker`: assembles and runs a worker."""

import asyncio
import logging
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from secrets import SystemRandom

import structlog

from fencepost.cluster.errors import Unfit
from fencepost.config.files import WorkerConfig
from fencepost.config.packaged import refuse_root_by_hand
from fencepost.process.accounts import check_accounts, root_warnings, user_to_switch_to
from fencepost.process.certificates import open_admission
from fencepost.process.host_limits import ensure_limits
from fencepost.process.host_shutdown import drain_for_signal
from fencepost.process.ledger_upgrade import await_migrated_voters
from fencepost.process.pod_engine import check_kubernetes_client, open_pod_engine
from fencepost.process.shutdown import exit_now, exit_on, log_failures, on_signal
from fencepost.process.system import SystemClock, log_to_stderr, raise_gc_threshold
from fencepost.process.task_modules import discover_tasks
from fencepost.worker import errors
from fencepost.worker.engine import cgroup, forks, host
from fencepost.worker.engine.base import Engine
from fencepost.worker.engine.code_version import code_version
from fencepost.worker.engine.command import CommandEngine
from fencepost.worker.engine.engines import ISOLATED_TASK, Engines
from fencepost.worker.engine.isolated_tasks import IsolatedTaskEngine, check_importable
from fencepost.worker.engine.remote import PollSettings, RemoteEngine
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.engine.signature import Signature
from fencepost.worker.engine.task_result import EscapingFormatter
from fencepost.worker.engine.tasks import TaskEngine
from fencepost.worker.engine.webhook import WebhookEngine
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger.copies import open_instance
from fencepost.worker.ledger.file import LOCK, legacy_lineage
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.output_log import OutputLog
from fencepost.worker.protocol.kinds import DEFAULT_KINDS
from fencepost.worker.worker import Worker

_log = structlog.get_logger("fencepost.worker")


def run(
    config: WorkerConfig, *, modules: Sequence[str] = (), hands_over: bool = False, own_cgroup: bool = False
) -> int:
    """Run a worker until SIGTERM or SIGINT, drain it, and return the exit code.

    Configures logging, raises the soft open file limit, and waits for migrated voters if the ledger is a legacy one.

    Args:
        modules: modules with tasks, in addition to installed entry points.
        hands_over: leave running commands to the next incarnation instead of waiting. Ignored as PID 1, whose exit
            kills them.
        own_cgroup: run the worker and its commands in a new child cgroup.

    Raises:
        InputError: a module cannot be imported.
        Unfit: the data folder or a task is unusable, resource limits are too low, or the cgroup is not delegated;
            nothing on disk was changed.
    """
    if not structlog.is_configured():  # under manage.py, the project may have configured it
        log_to_stderr(worker=config.name)
    if logging.lastResort:  # prints task tracebacks unless a task module configures logging
        logging.lastResort.setFormatter(EscapingFormatter())
    refuse_root_by_hand("worker", config.name, config.data_dir)
    ensure_limits(config.slots, DEFAULT_KINDS if config.serves is None else config.serves)
    check_accounts(config, os.geteuid())
    this_host = Host(host.machine(), host.boot_id(), _enter_own_cgroup() if own_cgroup else None)
    clock, randomness = SystemClock(), SystemRandom()
    if config.kubernetes is not None:
        asyncio.run(check_kubernetes_client(config.kubernetes, clock))
    try:
        tasks = discover_tasks(modules) if config.serves is None or "task" in config.serves else {}
        lineage = None if config.copies else legacy_lineage(config.data_dir)
        if lineage is not None and not asyncio.run(await_migrated_voters(config, lineage, clock)):
            return 0
        check_importable(tasks)
        ledger, folder = _open_ledger(config, clock, randomness)
    except errors.Unfit as error:
        raise Unfit(str(error)) from error
    for warning in root_warnings(config, os.geteuid(), has_tasks=bool(tasks)):
        _log.warning("runs_as_root", why=warning)
    if not tasks:  # user code may rely on the collector to close connections and files
        raise_gc_threshold()
    forks.reset_signals_in_children()
    try:
        hands_over = hands_over and os.getpid() != 1
        asyncio.run(_run_worker(config, ledger, folder, tasks, this_host, clock, randomness, hands_over=hands_over))
    except BaseExceptionGroup as error_group:
        log_failures(error_group)
        return 1
    finally:
        ledger.close()
    return 0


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
    return Ledger.open(config.data_dir, worker=config.name, clock=clock, randomness=randomness), config.data_dir


def _command_engine(config: WorkerConfig, folder: Path, clock: SystemClock, secrets: SecretFiles) -> CommandEngine:
    default_user = user_to_switch_to(config, os.geteuid())
    return CommandEngine(
        folder, host_env=os.environ, clock=clock, secrets=secrets, users=config.users, default_user=default_user
    )


async def _run_worker(
    config: WorkerConfig,
    ledger: Ledger,
    folder: Path,
    tasks: Mapping[str, Signature],
    this_host: Host,
    clock: SystemClock,
    randomness: SystemRandom,
    *,
    hands_over: bool,
) -> None:
    """Run the worker until SIGTERM or SIGINT drains it. Exit the process if the ledger breaks or tasks do not stop."""
    secrets = SecretFiles(config.secrets)
    poll_settings = PollSettings(missing_s=config.timing.engine_missing_s, silent_s=config.timing.engine_silent_s)
    task_engine = TaskEngine(tasks, clock, folder)
    with _command_engine(config, folder, clock, secrets) as commands:
        async with (
            WebhookEngine(secrets, networks=config.networks, proxy=config.proxy, clock=clock) as webhooks,
            RemoteEngine(
                secrets, networks=config.networks, proxy=config.proxy, clock=clock, polling=poll_settings
            ) as remote,
            open_pod_engine(config, ledger.id, folder, clock) as pods,
            open_admission(config, folder.name if config.copies else "", clock) as admission,
        ):
            isolated = IsolatedTaskEngine(tasks, commands, clock, folder, folder / LOCK if config.copies else None)
            others: dict[str, Engine] = {
                "webhook": webhooks,
                "task": task_engine,
                "remote": remote,
                ISOLATED_TASK: isolated,
            }
            if pods is not None:
                others["pod"] = pods
            worker = Worker(
                places=config.slots,
                ledger=ledger,
                engine=Engines(commands, others, isolated.names),
                admission=admission,
                clock=clock,
                randomness=randomness,
                timing=config.timing,
                pools=config.pools,
                serves=config.serves,
                tasks=[each.form for each in tasks.values()],
                isolated_tasks=isolated.names,
                users=config.users,
                code_version=code_version() if tasks else "",
                host_id=config.host_id,
                hands_over=hands_over,
                host=this_host,
                pods=pods,
                output_log=OutputLog(folder, ledger, clock) if config.log_output else None,
            )
            on_signal(lambda: drain_for_signal(worker, os.environ, config.timing))
            _log.info("working", incarnation=worker.incarnation, host=config.host_id, slots=config.slots.total)
            await exit_on(worker.run(), LedgerBroken)
    if task_engine.calls:  # the loop would wait for their threads, possibly forever
        exit_now(f"killing tasks that did not stop: {', '.join(sorted(map(str, task_engine.calls)))}")
