"""Finds out which account a worker runs as, and whether it loads tasks. `doctor` itself often runs as root."""

import os
import pwd
from contextlib import suppress
from importlib.metadata import entry_points
from pathlib import Path

from fencepost.cluster.errors import Unfit
from fencepost.cluster.storage.disk_identity import lock_holder
from fencepost.config.files import WorkerConfig
from fencepost.config.packaged import service_of, service_user
from fencepost.process.accounts import check_accounts, root_warnings
from fencepost.process.task_modules import GROUP


def account_problems(file: Path, config: WorkerConfig) -> tuple[str | None, tuple[str, ...]]:
    """Return the error and the warnings that the worker would report about its accounts at startup."""
    uid, arguments = _running_worker(config) or (_expected_uid(file, config), [])
    try:
        check_accounts(config, uid)
    except Unfit as error:
        return str(error), ()
    has_modules = any(each.startswith(b"--tasks") for each in arguments) or bool(entry_points(group=GROUP))
    has_tasks = config.copies or has_modules if config.serves is None else "task" in config.serves
    return None, tuple(root_warnings(config, uid, has_tasks=has_tasks))


def _running_worker(config: WorkerConfig) -> tuple[int, list[bytes]] | None:
    """Return the user ID and command line of the process that holds the data directory, if it is visible."""
    with suppress(OSError):
        if pid := lock_holder(config.data_dir):
            process = Path("/proc", str(pid))
            return process.stat().st_uid, (process / "cmdline").read_bytes().split(b"\0")
    return None


def _expected_uid(file: Path, config: WorkerConfig) -> int:
    """Return the user ID of the worker's packaged service, else of its data directory's owner, else of this process."""
    if (unit := service_of("worker", file)) is not None and (user := service_user(unit)) is not None:
        with suppress(KeyError):
            return int(user) if user.isdecimal() else pwd.getpwnam(user).pw_uid
    with suppress(OSError):
        return config.data_dir.stat().st_uid
    return os.geteuid()
