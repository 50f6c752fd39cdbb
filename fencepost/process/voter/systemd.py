"""Starts and inspects the Debian package's services."""

import os
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from fencepost.cluster.storage.disk_identity import LOCK_NAME, lock_holder
from fencepost.config.console_file import load_console
from fencepost.config.files import load_node, load_worker
from fencepost.config.packaged import Process, service_of
from fencepost.errors import Failure, InputError
from fencepost.process.dev.one_machine import is_reachable

BOOTED: Final = Path("/run/systemd/system")
"""Exists if systemd is the service manager; see sd_booted(3)."""
START_TIMEOUT_S: Final = 60.0
_POLL_S: Final = 0.1


@dataclass(frozen=True, slots=True)
class Unit:
    """The state of an installed unit.

    Attributes:
        is_started: it runs, or systemd is trying to start it.
        is_enabled: it starts at boot.
        credentials: the names in its `LoadCredential=` lines.
    """

    name: str
    is_started: bool
    is_enabled: bool
    credentials: frozenset[str] = frozenset()


def read_unit(name: str) -> Unit | None:
    """Return a unit's state; None without systemd or without the unit."""
    state = _properties(name) if BOOTED.is_dir() else {}
    if state.get("LoadState") != "loaded":
        return None
    return Unit(
        name,
        is_started=state["ActiveState"] in {"active", "activating", "reloading"},
        is_enabled=state["UnitFileState"] == "enabled",
        credentials=loaded_credentials(_systemctl("cat", name).stdout),  # `show` cannot print them
    )


def loaded_credentials(unit_text: str) -> frozenset[str]:
    """Return the names of the credentials that a unit and its drop-ins load. An empty assignment resets the list."""
    names = set[str]()
    for line in unit_text.splitlines():
        key, _, value = (part.strip() for part in line.partition("="))
        if key in {"LoadCredential", "LoadCredentialEncrypted"}:
            names = {*names, value.partition(":")[0]} if value else set()
    return frozenset(names)


def require_startable(process: Process, config: Path) -> str:
    """Return the unit that `--start` would start for a file, which need not exist yet; raise InputError if it cannot."""
    unit = service_of(process, config)
    if unit is None or read_unit(unit) is None:
        folder = "/etc/fencepost-worker" if process == "worker" else "/etc/fencepost"
        raise InputError(
            f"--start needs systemd and the Debian package, whose service reads {folder}; no service reads"
            f" {config.parent}, so omit --start"
        )
    if os.geteuid() != 0:
        raise InputError("--start needs root; use sudo, or omit --start")
    return unit


def start(process: Process, config: Path) -> str:
    """Enable and start or restart the service of a configuration file, wait until it is up, and return its unit.

    Raises:
        InputError: see `require_startable`.
        Failure: it did not start. The message says that the files are in place, since callers write them first.
    """
    unit = require_startable(process, config)
    advice = f"Its files are in place: read `journalctl -u {unit}`, fix the cause and run `systemctl restart {unit}`"
    for verb in ("enable", "restart"):
        if (done := _systemctl(verb, unit)).returncode != 0:
            raise Failure(f"systemctl {verb} {unit} failed: {' '.join(done.stderr.split()).rstrip('.')}. {advice}")
    deadline_s = time.monotonic() + START_TIMEOUT_S
    while not _is_up(process, config):
        if _properties(unit).get("SubState") != "running" or time.monotonic() > deadline_s:
            raise Failure(f"{unit} did not start. {advice}")
        time.sleep(_POLL_S)
    return unit


def _is_up(process: Process, config: Path) -> bool:
    """Return whether a voter or console listens, or a worker has opened its data directory."""
    if process == "runner":
        return is_reachable(f"http://{load_node(config).listen.management}")
    if process == "console":
        return is_reachable(load_console(config).local_url)
    worker = load_worker(config)
    locks = worker.data_dir.glob(f"*/{LOCK_NAME}" if worker.copies else LOCK_NAME)
    return any(lock_holder(each.parent) is not None for each in locks)


def _properties(unit: str) -> dict[str, str]:
    shown = _systemctl("show", "--property=LoadState,ActiveState,SubState,UnitFileState", unit).stdout
    return {key: value for key, _, value in (line.partition("=") for line in shown.splitlines())}


def _systemctl(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(  # noqa: S603 -- fixed verbs, and unit names with a fixed prefix
        ["/bin/systemctl", "--no-pager", *arguments],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
