"""Recognizes the Debian package's directories, and names the systemd services that run from them."""

import os
import shlex
import subprocess
from pathlib import Path
from typing import Final, Literal

from fencepost.cluster.errors import Unfit

Process = Literal["runner", "worker", "console"]

STATE_DIRECTORIES: Final[dict[Process, Path]] = {
    "runner": Path("/var/lib/fencepost"),
    "worker": Path("/var/lib/fencepost-worker"),
    "console": Path("/var/lib/fencepost"),
}
CONSOLE_CERTIFICATE: Final = "/var/lib/fencepost-tls/issued.pem"
"""In the only directory that the voter's service can write and the console's can read."""
CONSOLE_UNIT: Final = "fencepost-console"
UNIT_DIRECTORY: Final = Path("/lib/systemd/system")
WORKER_UNIT: Final = "fencepost-worker"
WORKER_ACCOUNT: Final = "fencepost-worker"
_RUNNER_TEMPLATE: Final = "fencepost-runner@"
_SYSTEMCTL_TIMEOUT_S: Final = 10.0


def service_of(process: Process, config: Path) -> str | None:
    """Return the installed unit that runs this configuration file, or None. The file need not exist yet."""
    if Path(os.path.realpath(config.parent)) != STATE_DIRECTORIES[process]:
        return None
    if process == "console":
        return CONSOLE_UNIT if config.name == "console.toml" and _is_installed(CONSOLE_UNIT) else None
    if process == "worker":
        return WORKER_UNIT if config.name == "worker.toml" and _is_installed(WORKER_UNIT) else None
    return _RUNNER_TEMPLATE + config.stem if _is_installed(_RUNNER_TEMPLATE) else None


def start_command(process: Process, config: Path) -> str:
    """Return the shell command that starts a process: `systemctl` for the package's files."""
    if (unit := service_of(process, config)) is not None:
        return f"systemctl enable --now {shlex.quote(unit)}"
    return f"fencepost {process} --config {shlex.quote(str(config))}"


def service_user(unit: str) -> str | None:
    """Return the account that systemd runs a unit as; None if systemd does not answer."""
    argv = ["systemctl", "show", "--value", "--property=User", "--", unit]
    try:
        done = subprocess.run(argv, capture_output=True, text=True, timeout=_SYSTEMCTL_TIMEOUT_S, check=True)  # noqa: S603 -- no shell
    except OSError, subprocess.SubprocessError:
        return None
    return done.stdout.strip() or "root"


def refuse_root_by_hand(process: Process, name: str, data_dir: Path) -> None:
    """Raise Unfit if root, outside systemd, is about to run over the data of a service that has its own account.

    The service could not write the files that this would create, and a worker's jobs would run as root.
    """
    state = STATE_DIRECTORIES[process]
    if os.geteuid() != 0 or "INVOCATION_ID" in os.environ or not Path(os.path.realpath(data_dir)).is_relative_to(state):
        return
    unit = service_of(process, state / f"{'worker' if process == 'worker' else name}.toml")
    if unit is not None and (user := service_user(unit)) not in {None, "root", "0"}:
        raise Unfit(
            f"{data_dir} belongs to the service {unit}, which runs as {user} and could not write files that root"
            f" creates; start it with `systemctl enable --now {unit}`"
        )


def _is_installed(unit: str) -> bool:
    return (UNIT_DIRECTORY / f"{unit}.service").exists()
