"""Checks the OS accounts that a worker runs jobs as, at startup and for `doctor`."""

import pwd
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from fencepost.cluster.errors import Unfit
from fencepost.config.files import WorkerConfig
from fencepost.manual import cite
from fencepost.worker.protocol.targets import UNPRIVILEGED

_GUIDE: Final = cite("docs/jobs/run-as-user.md")


def check_accounts(config: WorkerConfig, worker_uid: int) -> None:
    """Check that a worker with this user ID can start commands as each configured user.

    Raises:
        Unfit: a user does not exist, the worker cannot switch users, or its default user could take it over.
    """
    for user in sorted(config.users):
        _uid_of(user, f"users lists {user}")
    if config.users and worker_uid != 0:
        raise _root_required(f"users lists {', '.join(sorted(config.users))}")
    if config.default_user is None:
        return
    setting = f"default_user is {config.default_user}"
    if (uid := _uid_of(config.default_user, setting)) == worker_uid:
        return
    if worker_uid != 0:
        raise _root_required(setting)
    for path in (config.data_dir, config.credential):
        with suppress(OSError):  # reported when the worker opens it
            if isinstance(path, Path) and path.stat().st_uid == uid:
                raise Unfit(
                    f"{setting}, who owns {path}, so its jobs could control this root worker;"
                    " run `chown -R root` on the worker's configuration and data"
                )


def user_to_switch_to(config: WorkerConfig, worker_uid: int) -> str | None:
    """Return the user for commands that name none; None if they keep the worker's. Requires `check_accounts`."""
    user = config.default_user
    return None if user is None or pwd.getpwnam(user).pw_uid == worker_uid else user


def allowed_users(config: WorkerConfig, worker_uid: int) -> frozenset[str]:
    """Return the values of `command.user` that a worker accepts. Requires `check_accounts`."""
    default_uid = worker_uid if config.default_user is None else pwd.getpwnam(config.default_user).pw_uid
    return config.users if default_uid == 0 else config.users | {UNPRIVILEGED}


def root_warnings(config: WorkerConfig, worker_uid: int, *, has_tasks: bool) -> list[str]:
    """Describe the work that would run as root although the configuration never names root."""
    if worker_uid != 0 or "root" in {*config.users, config.default_user}:
        return []
    warnings = []
    if config.default_user is None and (config.serves is None or "command" in config.serves):
        warnings.append(
            "jobs and notification commands without command.user run as root, although `users` omits it:"
            f" set `default_user` to an unprivileged account (see {_GUIDE})"
        )
    if has_tasks:
        warnings.append(
            "Python tasks and their hooks run as root, although `users` omits it: serve them from an unprivileged worker"
        )
    return warnings


def _uid_of(user: str, setting: str) -> int:
    try:
        return pwd.getpwnam(user).pw_uid
    except KeyError, ValueError:
        raise Unfit(f"{setting}, but there is no such user on this host; create or remove it") from None


def _root_required(setting: str) -> Unfit:
    return Unfit(
        f"{setting}, but only a worker that runs as root can switch users; its systemd unit needs User=root,"
        f" which `fencepost worker allow-users USER,...` sets safely for the Debian package (see {_GUIDE})"
    )


def as_application_worker(config: WorkerConfig, uid: int) -> WorkerConfig:
    """Return the configuration for one of an application's workers, which runs only tasks, as its own user."""
    users = config.users & {"root"} if uid == 0 else frozenset[str]()  # only affects the root warning
    return replace(config, serves=("task",), copies=True, users=users, default_user=None)
