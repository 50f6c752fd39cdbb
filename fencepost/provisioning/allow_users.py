"""`fencepost worker allow-users`: lets the packaged worker run jobs as other users.

Only root can switch users, and a root worker without `default_user` runs every other job as root. This sets both, the
default first, so that no interruption leaves the service in that state.
"""

import json
import os
import pwd
import shutil
import subprocess
from collections.abc import Collection
from pathlib import Path
from typing import Final

from fencepost.config import packaged
from fencepost.config.files import WorkerConfig, load_worker
from fencepost.config.nearest import quoted
from fencepost.config.toml_file import TomlFile
from fencepost.errors import Failure, InputError
from fencepost.manual import cite
from fencepost.provisioning.atomic_files import replace_file
from fencepost.worker.engine.commands.keeper_pool import read_record
from fencepost.worker.engine.linux import host

DROP_IN: Final = Path(f"/etc/systemd/system/{packaged.WORKER_UNIT}.service.d/users.conf")
JOB_HOME: Final = Path("/var/lib/fencepost-jobs")
_DROP_IN_TEXT: Final = """\
# Written by `fencepost worker allow-users`. Jobs that name no user run as `default_user` of worker.toml.
[Service]
User=root
"""


def allow_users(users: Collection[str]) -> str:
    """Add users to the packaged worker, make its service run as root and restart it if it runs. Return a report.

    Raises:
        InputError: a user does not exist; nothing was changed.
        Failure: the package's worker is missing or busy, or a step failed. It is safe to repeat.
    """
    path = packaged.STATE_DIRECTORIES["worker"] / "worker.toml"
    _check_preconditions(path, users)
    config = load_worker(path)
    allowed, default_user = sorted({*config.users, *users}), config.default_user or packaged.WORKER_ACCOUNT
    text = with_accounts(TomlFile.read(path), allowed, default_user)
    state = _run("systemctl", "show", "--value", "--property=ActiveState", packaged.WORKER_UNIT)
    becomes_root = packaged.service_user(packaged.WORKER_UNIT) != "root"
    if becomes_root:
        _require_idle(config)  # so that a refusal does not restart the worker
    _run("systemctl", "stop", packaged.WORKER_UNIT)
    try:
        if becomes_root:
            _require_idle(config)  # a job may have started meanwhile
        notes = _move_home_out_of(path.parent)
        replace_file(path, text, 0o644)
        DROP_IN.parent.mkdir(parents=True, exist_ok=True)
        replace_file(DROP_IN, _DROP_IN_TEXT, 0o644)
        _run("systemctl", "daemon-reload")
    except OSError as error:
        raise Failure(f"{error.filename}: cannot be written: {error.strerror}; fix that and repeat this") from error
    finally:
        if state != "inactive":
            _run("systemctl", "start", packaged.WORKER_UNIT)
    if (account := packaged.service_user(packaged.WORKER_UNIT)) != "root":
        raise Failure(f"another drop-in sets User={account}; find it with `systemctl cat {packaged.WORKER_UNIT}`")
    if state == "inactive":
        notes.append(f"next: {packaged.start_command('worker', path)}")
    summary = f"{config.name} may run jobs as {', '.join(allowed)}. Jobs that name no user run as {default_user}."
    return "\n".join([summary, *notes])


def with_accounts(file: TomlFile, users: list[str], default_user: str) -> str:
    """Return the text of `worker.toml` with these settings. New keys go after `name`, which precedes any table."""
    values = {"name": file.table["name"], "users": users, "default_user": default_user}
    lines = {key: f"{key} = {json.dumps(value, ensure_ascii=False)}" for key, value in values.items()}
    if added := [lines.pop(key) for key in values if key not in file.table]:
        lines["name"] = "\n".join([lines["name"], *added])
    return file.with_lines({(key,): line for key, line in lines.items()})


def _check_preconditions(path: Path, users: Collection[str]) -> None:
    for user in users:
        try:
            pwd.getpwnam(user)
        except KeyError, ValueError:
            raise InputError(f"there is no user {quoted(user)} on this host; create it first") from None
    if packaged.service_of("worker", path) is None:
        raise Failure(
            "this command configures the Debian package's worker, which is not installed here; for any other worker,"
            f" set `users` and `default_user` in worker.toml (see {cite('docs/jobs/run-as-user.md')})"
        )
    if os.geteuid() != 0:
        raise Failure("this command changes a systemd service: run it as root")
    if not path.exists():
        raise Failure(f"{path} does not exist; first run `fencepost worker add NAME | fencepost join {path.parent}`")


def _require_idle(config: WorkerConfig) -> None:
    """Raise Failure if jobs are running: once systemd gives the directory to root, they cannot store their output."""
    records = filter(None, map(read_record, config.data_dir.glob("keepers/*")))
    if any(not each.is_final and host.is_alive(each.keeper) for each in records):
        raise Failure(
            f"nothing was changed, because running jobs would lose their output; run `fencepost drain {config.name}"
            f" --wait`, repeat this command, and then run `fencepost undrain {config.name}`"
        )


def _move_home_out_of(state: Path) -> list[str]:
    """Give the package's account a new home if an earlier release put it in `state`, which root will own; say so."""
    if Path(pwd.getpwnam(packaged.WORKER_ACCOUNT).pw_dir) != state:
        return []
    JOB_HOME.mkdir(mode=0o700, exist_ok=True)
    shutil.chown(JOB_HOME, packaged.WORKER_ACCOUNT, packaged.WORKER_ACCOUNT)
    _run("usermod", "--home", str(JOB_HOME), packaged.WORKER_ACCOUNT)
    return [f"The home of {packaged.WORKER_ACCOUNT} is now {JOB_HOME}. Move any files that its jobs kept in {state}."]


def _run(*argv: str) -> str:
    """Run a system command and return its output. Raises Failure."""
    try:
        done = subprocess.run(argv, capture_output=True, text=True, check=False)  # noqa: S603 -- fixed commands
    except OSError as error:
        raise Failure(f"{argv[0]} cannot be run: {error.strerror}") from error
    if done.returncode != 0:
        raise Failure(f"`{' '.join(argv)}` failed: {done.stderr.strip()}; fix that and repeat this command")
    return done.stdout.strip()
