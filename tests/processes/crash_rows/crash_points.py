"""Starts voters, and workers that can be halted between two durable steps and killed there.

The product has no such hooks: this module patches the ledger and engines before startup.
"""

import ctypes
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from fencepost.main import main
from fencepost.worker.engine.commands.keeper_pool import OwnKeeper
from fencepost.worker.engine.engines import Engines
from fencepost.worker.engine.http.webhook import Delivery
from fencepost.worker.engine.linux import host
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.outcome import Outcome
from tests.support.forked import ForkedProcess
from tests.support.processes import ENVIRON, PRELOADED

_NEW_MOUNTS, _PRIVATE, _BIND = 0x20000, 0x44000, 0x1000  # CLONE_NEWNS, MS_REC | MS_PRIVATE, MS_BIND
_PRELOADED = (*PRELOADED["worker"], *PRELOADED["runner"], "tests.support.processes")


def start(
    role: str, config: Path, log: Path, hook: str | None = None, mark: Path | None = None, *options: str
) -> ForkedProcess:
    """Start `fencepost ROLE --config CONFIG`. `hook` names a hook in `HOOKS`, which creates `mark` on halting."""
    arguments = [hook or "", mark or "", role, "--config", config, *options]
    with log.open("ab") as file:
        return ForkedProcess(__name__, arguments, preloaded=_PRELOADED, log=file, cwd=log.parent, env=ENVIRON)


def _run(hook: str, mark: str, *words: str) -> int:
    """Install the hook, and run `fencepost`."""
    if host.is_in_host_pid_namespace() and host.machine() is None:
        # A CI container has no network card, and a worker proves a reboot only on a machine that it can identify.
        host.machine = lambda: "a machine without a network card"
    if hook:
        HOOKS[hook](Path(mark))
    return main(words)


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


if __name__ == "__main__":
    sys.exit(_run(*sys.argv[1:]))
