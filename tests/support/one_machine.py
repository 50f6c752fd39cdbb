"""Runs `fencepost dev` as a subprocess."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

from fencepost.config.console_file import load_console
from tests.support.processes import ENVIRON, HANG_S, ROOT, free_base_port, wait_for

SCHEDULE = """
[[schedule]]
namespace = "demo"
name = "{name}"
every = "1s"
command = {{ argv = ["sh", "-c", "echo this is {name}; exit {code}"] }}
"""


BLOCKING_SCHEDULE = """
[[schedule]]
namespace = "demo"
name = "long"
every = "365d"
command = {{ argv = ["sh", "-c", "echo begun; read word < {pipe}; echo ended"] }}
"""


def environment_of(system: str) -> dict[str, str]:
    """Return the environment in which Python imitates "Darwin" or "Windows", or stays "Linux"."""
    path = os.pathsep.join([str(ROOT), str(ROOT / "tests/support/other_systems")])
    return ENVIRON if system == "Linux" else {**ENVIRON, "PYTHONPATH": path, "IMITATED_SYSTEM": system}


def fencepost_on_reserved_ports(package: str = "fencepost.process.dev") -> list[str]:
    """Reserve ports and return a `fencepost` command whose `dev` and `up` use them for a new cluster."""
    ports = f"from {package} import one_machine; one_machine.BASE_PORTS = [{free_base_port(3)}]"
    return [sys.executable, "-c", f"{ports}; import fencepost.__main__"]


@contextmanager
def dev(
    folder: Path, *args: str, command: str = "dev", killed: bool = False, env: dict[str, str] = ENVIRON
) -> Iterator[tuple[subprocess.Popen[bytes], Path]]:
    """Start `fencepost dev` in `folder`; yield it and its output file. On exit, send SIGINT, or SIGKILL if `killed`."""
    output = folder / "output"
    with output.open("ab") as out:
        process = subprocess.Popen(
            [*fencepost_on_reserved_ports(), command, "schedules.toml", *args],
            cwd=folder,
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=out,
        )
    try:
        yield process, output
        if not killed:
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 0
    finally:
        process.kill()
        process.wait()
        wait_for("the voter and worker to exit", lambda: not child_pids(folder / ".fencepost"))


def child_pids(folder: Path) -> dict[str, int]:
    """Return the PIDs of the voter and worker running from `folder`, by configuration file name."""
    args = ["pgrep", "-af", "--", f"--config {folder}/"]
    found = subprocess.run(args, capture_output=True, text=True, check=False).stdout.splitlines()
    return {Path(line.split()[-1]).stem: int(line.split()[0]) for line in found}


def visit_console(folder: Path) -> int:
    """Request the first page of the console in a data folder, and return its status."""
    address = load_console(folder / "console.toml").listen
    with closing(HTTPConnection(address.host, address.port, timeout=HANG_S)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().status
