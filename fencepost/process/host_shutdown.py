"""Tells a shutdown of the host from a restart of the service. systemd sends SIGTERM for both."""

import os
import re
import socket
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from fencepost.worker.timing import Timing

if TYPE_CHECKING:
    from fencepost.worker.worker import Worker

MARKER: Final = "host-shutdown"
"""The unit's `ExecStop=` creates this in the service's runtime directory before the signal."""
_EXIT_S: Final = 10.0


def is_host_shutting_down(environ: Mapping[str, str]) -> bool:
    folders = filter(None, environ.get("RUNTIME_DIRECTORY", "").split(":"))
    return any(os.access(f"{folder}/{MARKER}", os.F_OK) for folder in folders)


def extend_stop_timeout(environ: Mapping[str, str], timing: Timing) -> float:
    """Ask systemd for the seconds that a worker may need at a host shutdown, as in sd_notify(3), and return them.

    `TimeoutStopSec=` can then stay short, so that a hung worker does not delay a restart. It still applies if this
    message is lost, which is as safe as a crash.
    """
    needed_s = timing.host_shutdown_total_s + _EXIT_S
    if address := environ.get("NOTIFY_SOCKET"):
        with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.settimeout(1)
            manager.sendto(b"EXTEND_TIMEOUT_USEC=%d" % (needed_s * 1e6), re.sub(r"^@", "\0", address))
    return needed_s


def drain_for_signal(worker: "Worker", environ: Mapping[str, str], timing: Timing) -> None:
    """Start the drain that a stop signal asks for."""
    if host_shutdown := is_host_shutting_down(environ):
        extend_stop_timeout(environ, timing)
    worker.drain(host_shutdown=host_shutdown)
