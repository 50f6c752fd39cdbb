"""What a worker leaves out on macOS, where it cannot supervise processes. That is for development only."""

import platform
from collections.abc import Mapping
from dataclasses import replace

from fencepost.config.files import WorkerConfig
from fencepost.dev_link import link_to_dev
from fencepost.log import get_logger
from fencepost.worker.engine.isolation.isolated_tasks import isolated_names
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.python_tasks.signature import Signature
from fencepost.worker.protocol.kinds import DEFAULT_KINDS
from fencepost.worker.protocol.left_out import MAX_TASKS, LeftOut
from fencepost.worker.task import drop_isolation, isolated_modules

_log = get_logger("fencepost.worker")


def with_supported_kinds(config: WorkerConfig) -> WorkerConfig:
    """Return the configuration, which outside Linux serves no commands."""
    if host.IS_LINUX:
        return config
    kinds = DEFAULT_KINDS if config.serves is None else config.serves
    return replace(config, serves=tuple(each for each in kinds if each != "command"))


def supported_tasks(tasks: Mapping[str, Signature]) -> Mapping[str, Signature]:
    """Return the tasks to serve. Outside Linux, isolated ones run in process under `dev`, and are otherwise left out."""
    if host.IS_LINUX:
        return tasks
    if link_to_dev() is not None:  # `dev` prints the warning, once for all reloads
        drop_isolation()
        return tasks
    isolated = isolated_names(tasks)
    why = "this system is supported for development only; commands and isolated tasks need Linux"
    _log.warning("not_linux", why=why, tasks_left_out=sorted(isolated))
    return {name: each for name, each in tasks.items() if name not in isolated}


def left_out() -> LeftOut | None:
    """Return what this worker cannot run, so that the cluster can give the reason; None on Linux."""
    if host.IS_LINUX:
        return None
    system = platform.system()
    return LeftOut("macOS" if system == "Darwin" else system, tuple(sorted(isolated_modules())[:MAX_TASKS]))
