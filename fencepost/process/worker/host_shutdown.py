"""Tells a shutdown of the host or container from a restart of the service. The signal is SIGTERM for all three."""

import os
import re
import signal
import socket
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from fencepost.worker.engine.linux import host
from fencepost.worker.shutdown_plan import Stopping, plan_shutdown
from fencepost.worker.timing import Timing

if TYPE_CHECKING:
    from fencepost.worker.worker import Worker

MARKER: Final = "host-shutdown"
"""The unit's `ExecStop=` creates this in the service's runtime directory before the signal."""
EXIT_S: Final = 15.0
"""What a worker may need beyond its `ShutdownPlan`, to kill and report the tasks that ignored it."""
_SERVICE_MANAGERS: Final = frozenset({"systemd", "supervisord"})
_SHELLS: Final = frozenset({"sh", "ash", "bash", "dash"})
SHELL_WARNING: Final = (
    "a shell runs this container's program and does not forward SIGTERM, so stopping the container makes running jobs"
    ' Unknown: start the program with `exec`, or write the Dockerfile\'s CMD as ["program", "argument"]'
)


def is_host_shutting_down(environ: Mapping[str, str]) -> bool:
    folders = filter(None, environ.get("RUNTIME_DIRECTORY", "").split(":"))
    return any(os.access(f"{folder}/{MARKER}", os.F_OK) for folder in folders)


def has_temporary_ledger(environ: Mapping[str, str], data_dir: Path) -> bool:
    """Return whether a systemd service keeps its ledger where a reboot, or with `PrivateTmp=` a restart, deletes it."""
    if "INVOCATION_ID" not in environ:
        return False
    temporary = filter(None, (environ.get("TMPDIR"), "/tmp", "/var/tmp"))  # noqa: S108 - only compared
    return any(data_dir.resolve().is_relative_to(Path(each).resolve()) for each in temporary)


def stop_scope(*, hands_over: bool) -> Stopping:
    """Return what stops together with this process. Call it at startup, before the process can be orphaned."""
    if host.is_in_host_pid_namespace():
        return Stopping.PROCESS
    init = ""
    with suppress(OSError):
        init = Path("/proc/1/comm").read_text(errors="replace").strip()
    return scope_in_container(os.getpid(), os.getppid(), init, hands_over=hands_over)


def scope_in_container(pid: int, parent: int, init: str, *, hands_over: bool) -> Stopping:
    """Decide `stop_scope` for a process in a container whose PID 1 is the program `init`.

    A container with systemd is a host. In others, `hands_over` is believed unless this is the main process: PID 1, the
    child of a minimal init, or a child of the runtime (parent 0), as in a pod that shares its PID namespace.
    """
    is_main = pid == 1 or parent == 0 or (parent == 1 and init not in _SERVICE_MANAGERS)
    return Stopping.CONTAINER if is_main or not (hands_over or init == "systemd") else Stopping.PROCESS


def is_behind_shell() -> bool:
    """Return whether the container's main process is a shell that will not pass SIGTERM on to this one.

    The shell may be the parent or, as with a server's worker process, the grandparent.
    """
    parent = None if host.is_in_host_pid_namespace() else host.read_process(os.getppid())
    ancestors = filter(None, (parent, parent and host.read_process(parent.parent)))
    return any(each.parent in {0, 1} and _is_shell_without_trap(each.pid) for each in ancestors)


def _is_shell_without_trap(pid: int) -> bool:
    try:
        program = Path(f"/proc/{pid}/cmdline").read_text(errors="replace").partition("\0")[0]
        masks = re.findall(
            r"^Sig(?:Ign|Cgt):\s*(\w+)", Path(f"/proc/{pid}/status").read_text(errors="replace"), re.MULTILINE
        )
    except OSError:
        return False
    return Path(program).name in _SHELLS and not any(int(mask, 16) >> (signal.SIGTERM - 1) & 1 for mask in masks)


def notify_systemd(environ: Mapping[str, str], message: bytes) -> None:
    """Send a message as in sd_notify(3), if systemd listens."""
    if address := environ.get("NOTIFY_SOCKET"):
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.settimeout(1)
            manager.sendto(message, re.sub(r"^@", "\0", address))


def extend_stop_timeout(environ: Mapping[str, str], timing: Timing) -> float:
    """Ask systemd for the seconds that a worker may need at a host shutdown, and return them.

    `TimeoutStopSec=` can then stay short, so that a hung worker does not delay a restart. It still applies if this
    message is lost, which is as safe as a crash.
    """
    needed_s = plan_shutdown(timing, Stopping.HOST, hands_over=True).total_s + EXIT_S
    notify_systemd(environ, b"EXTEND_TIMEOUT_USEC=%d" % (needed_s * 1e6))
    return needed_s


def drain_for_signal(
    worker: Worker, environ: Mapping[str, str], timing: Timing, scope: Stopping, elapsed_s: float = 0.0
) -> None:
    """Start the drain for a stop signal that arrived `elapsed_s` ago."""
    if is_host_shutting_down(environ):
        extend_stop_timeout(environ, timing)
        scope = Stopping.HOST
    worker.drain(scope, elapsed_s=elapsed_s)
