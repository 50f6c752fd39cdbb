"""Slow disks and links for the processes of one system, adjustable while they run."""

import ctypes
import mmap
import subprocess
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple, Self

from bench.support.processes import Failed

DIRECT_OFFSET: Final = 10
"""A proxied server listens this far above its advertised port, which the proxy holds."""
_NS_PER_MS: Final = 1_000_000


class Condition(NamedTuple):
    """The milliseconds added to every fsync, and to every round trip between two processes."""

    fsync_ms: float
    round_trip_ms: float

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse `FSYNC/ROUND_TRIP`. Raises `ValueError`."""
        fsync_ms, round_trip_ms = map(float, text.split("/"))
        return cls(fsync_ms, round_trip_ms)

    def __str__(self) -> str:
        """Format as `FSYNC / ROUND_TRIP`."""
        return f"{self.fsync_ms:g} / {self.round_trip_ms:g}"


NO_DELAY: Final = Condition(0, 0)
THREE_ZONES: Final = Condition(2, 2)
"""Network block storage, and voters in three zones of one region."""
SLOW_DISKS: Final = Condition(10, 2)
THREE_REGIONS: Final = Condition(2, 40)


class DiskControl(ctypes.Structure):
    """The memory that a process's `slow_disk.c` shares with the benchmark."""

    _fields_ = tuple((name, ctypes.c_int64) for name in ("delay_ns", "stalled_until_ns", "syncs", "main_thread_syncs"))

    def stall(self, seconds: float) -> None:
        """Make every sync that starts within `seconds` wait until they have passed."""
        self.stalled_until_ns = time.monotonic_ns() + round(seconds * 1e9)


class LinkControl(ctypes.Structure):
    """The memory that `slow_link.c` shares with the benchmark."""

    _fields_ = (("one_way_ns", ctypes.c_int64),)


class Delays:
    """One disk per process, and one network. Nothing is delayed outside `applied`.

    Attributes:
        disks: by process name.
    """

    def __init__(self, folder: Path) -> None:
        """Compile the library and the proxy into `folder`, which also holds the control files. Raises `Failed`."""
        if {" ", ":"} & set(str(folder)):  # the loader would skip the library, and the disks would stay fast
            raise Failed(f"LD_PRELOAD cannot name a file in {str(folder)!r}: use a path without spaces or colons")
        self._folder = folder
        self._library = _compile("slow_disk", folder, "-shared", "-fPIC")
        self._proxy = _compile("slow_link", folder, "-pthread")
        self._link = _map_control_file(folder / "link.control", LinkControl)
        self.disks: dict[str, DiskControl] = {}

    def environ_of(self, name: str) -> dict[str, str]:
        """Return the environment variables that give a process its slow disk."""
        path = self._folder / f"{name}.control"
        if name not in self.disks:
            self.disks[name] = _map_control_file(path, DiskControl)
        return {"LD_PRELOAD": str(self._library), "BENCH_DISK": str(path)}

    def check_disks(self, names: Iterable[str]) -> None:
        """Raise `Failed` unless each of these processes has synced through its slow disk."""
        unaffected = [name for name in names if not self.disks[name].syncs]
        if unaffected:
            raise Failed(f"the syncs of {', '.join(unaffected)} bypass slow_disk.c, so their disks cannot be slowed")

    def proxy_argv(self, ports: Iterable[int]) -> list[str]:
        """Return the command line of a proxy from each advertised port to the server's own."""
        routes = (f"{port}:{port + DIRECT_OFFSET}" for port in ports)
        return [str(self._proxy), str(self._folder / "link.control"), *routes]

    @contextmanager
    def applied(self, condition: Condition) -> Iterator[None]:
        """Delay the network, and the disks of the processes started so far."""
        self._set(condition)
        try:
            yield
        finally:
            self._set(NO_DELAY)

    def _set(self, condition: Condition) -> None:
        self._link.one_way_ns = round(condition.round_trip_ms * _NS_PER_MS / 2)
        for disk in self.disks.values():
            disk.delay_ns = round(condition.fsync_ms * _NS_PER_MS)


def _compile(name: str, folder: Path, *flags: str) -> Path:
    source, output = Path(__file__).with_name(f"{name}.c"), folder / name
    try:
        subprocess.run(["cc", "-O2", *flags, "-o", output, source], capture_output=True, text=True, check=True)
    except FileNotFoundError:
        raise Failed("added delays need a C compiler: apt-get install gcc libc6-dev") from None
    except subprocess.CalledProcessError as error:
        raise Failed(f"cannot compile {source.name}: {error.stderr}") from None
    return output


def _map_control_file[Control: ctypes.Structure](path: Path, layout: type[Control]) -> Control:
    path.write_bytes(bytes(ctypes.sizeof(layout)))
    path.chmod(0o666)  # PostgreSQL runs as its own user
    with path.open("r+b") as file:
        return layout.from_buffer(mmap.mmap(file.fileno(), 0))
