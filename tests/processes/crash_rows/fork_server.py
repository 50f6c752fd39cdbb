"""Starts voters and workers from a preloaded fork server, which takes 20 ms each instead of 700.

A worker can be halted between two durable steps and killed there. The product has no such hooks: this module patches
the ledger and engines before startup.
"""

import ctypes
import multiprocessing
import os
import signal
import sys
import threading
from collections.abc import Callable
from multiprocessing.connection import wait
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any

from fencepost.main import main
from fencepost.worker.engine.commands.keeper_pool import OwnKeeper
from fencepost.worker.engine.engines import Engines
from fencepost.worker.engine.http.webhook import Delivery
from fencepost.worker.engine.linux import host
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.outcome import Outcome

_NEW_MOUNTS, _PRIVATE, _BIND = 0x20000, 0x44000, 0x1000  # CLONE_NEWNS, MS_REC | MS_PRIVATE, MS_BIND
_forks = multiprocessing.get_context("forkserver")
_one_at_a_time = threading.Lock()


def start(
    role: str, config: Path, log: Path, hook: str | None = None, mark: Path | None = None, *options: str
) -> BaseProcess:
    """Start `fencepost ROLE --config CONFIG`. `hook` names a hook in `HOOKS`, which creates `mark` on halting."""
    with _one_at_a_time:
        _forks.set_forkserver_preload(
            [__name__, "fencepost.process.worker.worker_process", "fencepost.process.voter.runner_process"]
        )
        process = _forks.Process(target=_run, args=(role, config, log, hook, mark, *options))
        process.start()
    return process


def wait_for_exit(process: BaseProcess, within_s: float) -> int | None:
    """Wait for a process to exit and return its exit code, or None on timeout.

    Starting a process polls all the others. The lock prevents two threads from reading the same exit code, which
    would give one of them 255.
    """
    if not wait([process.sentinel], within_s):
        return None
    with _one_at_a_time:
        return process.exitcode


def _run(role: str, config: Path, log: Path, hook: str | None, mark: Path | None, *options: str) -> None:
    """In the child: start a session, redirect output to `log`, install the hook and run `fencepost` until exit."""
    os.setsid()
    out = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    for stream in (1, 2):
        os.dup2(out, stream)
    if host.is_in_host_pid_namespace() and host.machine() is None:
        # A CI container has no network card, and a worker proves a reboot only on a machine that it can identify.
        host.machine = lambda: "a machine without a network card"
    if hook is not None and mark is not None:
        HOOKS[hook](mark)
    sys.exit(main([role, "--config", str(config), *options]))


def _halt(mark: Path) -> None:
    """Create `mark` and block forever."""
    mark.touch()
    while True:
        signal.pause()


def _consumed(mark: Path) -> None:
    """Halt after consuming the permit, before submitting."""
    consume = Ledger.consume

    async def halting(self: Ledger, *given: Any, **options: Any) -> Any:
        found = await consume(self, *given, **options)
        _halt(mark)
        return found

    Ledger.consume = halting


def _submitting(mark: Path) -> None:
    """Halt after submitting, before the engine responds."""

    async def halting(_: OwnKeeper) -> None:
        _halt(mark)

    OwnKeeper.next_record = halting


def _submitted(mark: Path) -> None:
    """Halt after the engine accepts, before the receipt is stored."""
    submit = Engines.submit

    async def halting(self: Engines, *given: Any) -> Any:
        found = await submit(self, *given)
        _halt(mark)
        return found

    Engines.submit = halting


def _answered(mark: Path) -> None:
    """Halt after a successful delivery, before the outcome is stored."""
    observe = Delivery.observe

    async def halting(self: Delivery) -> Outcome:
        found = await observe(self)
        if found.succeeded:
            _halt(mark)
        return found

    Delivery.observe = halting


def _delegated(mark: Path) -> None:
    """Join the cgroup that `mark` links to, as under a service manager. Does not halt."""
    (mark / "cgroup.procs").write_text("0")


def _rebooted(mark: Path) -> None:
    """Simulate a reboot by replacing the boot ID. Does not halt."""
    boot = mark.with_suffix(".boot")
    boot.write_text("00000000-0000-4000-8000-000000000001\n")
    libc = ctypes.CDLL(None, use_errno=True)
    assert libc.unshare(_NEW_MOUNTS) == 0
    assert libc.mount(None, b"/", None, _PRIVATE, None) == 0
    assert libc.mount(bytes(boot), b"/proc/sys/kernel/random/boot_id", None, _BIND, None) == 0


HOOKS: dict[str, Callable[[Path], None]] = {
    "consumed": _consumed,
    "submitting": _submitting,
    "submitted": _submitted,
    "answered": _answered,
    "rebooted": _rebooted,
    "delegated": _delegated,
}
