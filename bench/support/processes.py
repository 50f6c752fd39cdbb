"""Starts, measures and stops named child processes, each with its own session and log file."""

import os
import random
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
ENVIRON: Final = {**os.environ, "PYTHONPATH": str(ROOT)}
GRACE_S: Final = 10.0
POLL_S: Final = 0.02
BASE_PORTS: Final = range(21_000, 32_000, 25)  # below the ephemeral range


class Failed(Exception):
    """A benchmark cannot continue."""


class Processes:
    """Starts, measures and stops a benchmark's child processes, which it tracks by name."""

    def __init__(self, folder: Path, environ_of: Callable[[str], Mapping[str, str]] = lambda _: ENVIRON) -> None:
        """Use `folder` for the logs and as the working directory. `environ_of` maps a name to its environment."""
        self.folder, self._environ_of = folder, environ_of
        self._running: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str, argv: Sequence[str], user: str | None = None) -> None:
        """Start a process under an unused name, appending its output to NAME.log. Only root can set `user`."""
        assert name not in self._running
        with (self.folder / f"{name}.log").open("ab") as log:
            self._running[name] = subprocess.Popen(
                argv,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.folder,
                env=self._environ_of(name),
                start_new_session=True,
                user=user,
                group=user,
                extra_groups=None if user is None else [],
            )

    def kill(self, *names: str) -> None:
        """Kill processes with SIGKILL and reap them."""
        for name in names:
            self._running[name].kill()
        for name in names:
            self._running.pop(name).wait()

    def terminate(self, *names: str) -> None:
        """Stop processes with SIGTERM and wait until they exit."""
        for name in names:
            self._running[name].terminate()
        for name in names:
            self._running[name].wait()
            del self._running[name]

    def signal(self, name: str, signum: signal.Signals) -> None:
        self._running[name].send_signal(signum)

    def stop(self) -> None:
        """Stop all processes, including suspended ones, with SIGTERM and then SIGKILL. Idempotent."""
        for process in self._running.values():
            process.send_signal(signal.SIGCONT)
            process.terminate()
        deadline_s = time.monotonic() + GRACE_S
        for process in self._running.values():
            try:
                process.wait(max(0.0, deadline_s - time.monotonic()))
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        self._running.clear()

    def rss_mib(self, name: str, *, peak: bool = False) -> float:
        """Return a process's resident memory, now or at its peak."""
        status = Path(f"/proc/{self._running[name].pid}/status").read_text(encoding="ascii")
        return int(status.partition("VmHWM:" if peak else "VmRSS:")[2].split()[0]) / 1024

    def pss_mib(self, name: str) -> float:
        """Return the memory of a process and its descendants, with each shared page divided among its users."""
        return _pss_mib(self._running[name].pid)

    def cpu_s(self, name: str) -> float:
        """Return the cumulative CPU time of a process and its descendants."""
        return _cpu_s(self._running[name].pid)

    def live_cpu_s(self, name: str) -> float:
        """Like `cpu_s`, but only of the processes that still run, and in nanosecond steps instead of clock ticks."""
        return _live_cpu_s(self._running[name].pid)

    def total_cpu_s(self) -> float:
        return sum(map(self.cpu_s, self._running))

    def total_live_cpu_s(self) -> float:
        return sum(map(self.live_cpu_s, self._running))

    def cpu_s_by_pid(self, *names: str) -> dict[int, float]:
        """Return the CPU time of each live process by itself: the named ones, or else all, and their descendants."""
        found = {}
        pids = [self._running[name].pid for name in names or self._running]
        while pids:
            pid = pids.pop()
            with suppress(OSError):  # it has exited
                found[pid], _ = _own_and_reaped_cpu_s(pid)
                pids += _children(pid)
        return found

    def written_bytes(self, name: str) -> int:
        """Return the bytes that a process has passed to `write` and `pwrite`. Python's sockets use neither."""
        counters = Path(f"/proc/{self._running[name].pid}/io").read_text(encoding="ascii")
        return int(counters.partition("wchar:")[2].split()[0])

    def wait_for[T](
        self, description: str, check: Callable[[], T | None], timeout_s: float = 60.0, every_s: float = POLL_S
    ) -> T:
        """Poll `check` and return its first truthy result. Raises `Failed` on timeout or if a process exits."""
        deadline_s = time.monotonic() + timeout_s
        while not (result := check()):
            exited = [name for name, process in self._running.items() if process.poll() is not None]
            if exited or time.monotonic() > deadline_s:
                log_tails = "".join(f"\n{name}: {self.log_tail(name)}" for name in exited or self._running)
                raise Failed(f"failed while waiting for {description}{log_tails}")
            time.sleep(every_s)
        return result

    def log_tail(self, name: str) -> str:
        """Read the last 800 characters of a process's log."""
        return (self.folder / f"{name}.log").read_text(errors="replace")[-800:]


def _children(pid: int) -> list[int]:
    """Return the processes that any thread of a process has started."""
    children: list[int] = []
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(OSError):  # the thread has exited
            children += map(int, (thread / "children").read_text(encoding="ascii").split())
    return children


def _pss_mib(pid: int) -> float:
    rollup = Path(f"/proc/{pid}/smaps_rollup").read_text(encoding="ascii")
    total_mib = int(rollup.partition("Pss:")[2].split()[0]) / 1024
    for child in _children(pid):
        with suppress(OSError):  # it has exited
            total_mib += _pss_mib(child)
    return total_mib


def _cpu_s(pid: int) -> float:
    """Return the CPU time of a process and its live and reaped descendants."""
    descendants_s = 0.0
    for child in _children(pid):
        with suppress(OSError):  # it has exited, so its parent accounts for it
            descendants_s += _cpu_s(child)
    return descendants_s + sum(_own_and_reaped_cpu_s(pid))


def _own_and_reaped_cpu_s(pid: int) -> tuple[float, float]:
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()
    user, system, reaped_user, reaped_system = (int(ticks) / os.sysconf("SC_CLK_TCK") for ticks in fields[11:15])
    return user + system, reaped_user + reaped_system


def _live_cpu_s(pid: int) -> float:
    clock_id = (~pid << 3) | 2  # what `clock_getcpuclockid` returns on Linux
    return time.clock_gettime(clock_id) + sum(map(_live_cpu_s, _children(pid)))


def free_ports(count: int) -> list[int]:
    """Return currently unused loopback ports."""
    with ExitStack() as stack:
        return [_bind_port(stack, 0) for _ in range(count)]


def free_base_port(offsets: Sequence[int]) -> int:
    """Return a port p such that p + each offset can be bound now.

    Raises:
        Failed: none was found.
    """
    for base in random.sample(BASE_PORTS, len(BASE_PORTS)):  # so that concurrent runs rarely collide
        try:
            with ExitStack() as stack:
                for offset in offsets:
                    _bind_port(stack, base + offset)
        except OSError:
            continue
        return base
    raise Failed("no free ports on loopback")


def _bind_port(stack: ExitStack, port: int) -> int:
    """Bind a loopback port (0 for any) until `stack` closes, and return its number."""
    probe = stack.enter_context(socket.socket())
    probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    probe.bind(("127.0.0.1", port))
    return int(probe.getsockname()[1])
