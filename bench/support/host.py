"""Describes the machine that a benchmark runs on."""

import os
import platform
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import version
from pathlib import Path
from threading import Event, Thread
from typing import Final

from bench.peers import etcd
from bench.support.figures import MS
from bench.support.processes import ROOT, Failed
from bench.support.table import print_line, table

PROBES: Final = 50
IN_MEMORY: Final = frozenset({"tmpfs", "ramfs"})
STEAL: Final = 8  # position of steal time in /proc/stat; later fields are already included in others


def print_environment(folder: Path, command: str) -> None:
    """Print the command, commit, machine and versions, and the fsync latency measured with a file in `folder`."""
    commit = _output_of("git", "describe", "--always", "--dirty", "--abbrev=12")
    packages = ", ".join(f"{name} {version(name)}" for name in ("pysyncobj", "aiohttp", "msgspec"))
    p50_ms, p99_ms = _fsync_ms(folder)
    rows = [
        ["command", f"`{command}`"],
        ["when", _output_of("date", "--utc", "+%Y-%m-%d %H:%M UTC")],
        ["commit", commit],
        [
            "machine",
            f"{os.cpu_count()} x {_processor()}, {_memory_gib():.0f} GiB, {platform.system()} {platform.release()}",
        ],
        ["disk", f"{file_system(folder)}; an append with fdatasync takes p50 {p50_ms:.2f}, p99 {p99_ms:.2f} ms"],
        ["load average before", " ".join(f"{load:.2f}" for load in os.getloadavg())],
        ["Python", f"{sys.version}, {Path(sys.executable).resolve()}"],
        ["versions", f"SQLite {sqlite3.sqlite_version}, {packages}, etcd {etcd.version() or 'absent'}"],
    ]
    table(["metric", "value"], rows)


def disk_folder(requested: str | None) -> Path:
    """Return `requested` or the temporary directory; raise `Failed` if it is in memory, where fsync is free."""
    folder = Path(requested or tempfile.gettempdir())
    if file_system(folder) in IN_MEMORY:
        raise Failed(f"{folder} is in memory, where fsync is free; use --folder to choose a directory on a disk")
    return folder


def file_system(folder: Path) -> str:
    """Return a directory's file system type from /proc/mounts."""
    resolved, best_match = folder.resolve(), ("/", "unknown")
    for line in Path("/proc/mounts").read_text(encoding="utf-8").splitlines():
        _, mounted, kind, *_ = line.split(" ")
        if resolved.is_relative_to(mounted) and len(mounted) >= len(
            best_match[0]
        ):  # a later mount covers an earlier one
            best_match = mounted, kind
    return best_match[1]


@contextmanager
def reporting_steal() -> Iterator[None]:
    """Print the CPU steal during the block, which shows whether other virtual machines distorted the results."""
    stopped, shares = Event(), [0.0]

    def sample_steal() -> None:
        """Append the share of stolen CPU time to `shares` every second until `stopped` is set."""
        before = first
        while not stopped.wait(1.0):
            now = _cpu_ticks()
            shares.append(_steal_share(before, now))
            before = now

    first = _cpu_ticks()
    sampler = Thread(target=sample_steal, daemon=True)
    sampler.start()
    try:
        yield
    finally:
        stopped.set()
        sampler.join()
        print_line(
            f"\nCPU steal: {_steal_share(first, _cpu_ticks()):.1%} overall, and {max(shares):.0%} in the worst second."
        )


def _cpu_ticks() -> list[int]:
    """Return the host's cumulative CPU ticks by state, in the order of /proc/stat."""
    line, _, _ = Path("/proc/stat").read_text(encoding="utf-8").partition("\n")
    return [int(each) for each in line.split()[1:]]


def _steal_share(before: list[int], now: list[int]) -> float:
    """Return the share of CPU time stolen between two readings."""
    spent = [after - earlier for earlier, after in zip(before, now, strict=True)][:STEAL]
    return spent[STEAL - 1] / max(1, sum(spent))


def _fsync_ms(folder: Path) -> tuple[float, float]:
    """Measure the p50 and p99 of a small append with fdatasync, leaving the file `probe` in `folder`."""
    times_ms = []
    with (folder / "probe").open("wb", buffering=0) as file:
        for _ in range(PROBES):
            start_s = time.perf_counter()
            file.write(bytes(512))
            os.fdatasync(file.fileno())
            times_ms.append((time.perf_counter() - start_s) * MS)
    times_ms.sort()
    return times_ms[PROBES // 2], times_ms[PROBES * 99 // 100]


def _processor() -> str:
    """Return the CPU model from /proc/cpuinfo, or else the architecture."""
    text = Path("/proc/cpuinfo").read_text(encoding="utf-8")
    return text.partition("model name")[2].partition("\n")[0].strip("\t: ") or platform.machine()


def _memory_gib() -> float:
    """Return the host's total physical memory."""
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30


def _output_of(*argv: str) -> str:
    """Run a command in the repository root; return its stripped output, or "unknown" if it has none or cannot start."""
    try:
        process = subprocess.run(argv, capture_output=True, text=True, timeout=10, check=False, cwd=ROOT)
    except OSError as error:
        return f"unknown ({argv[0]}: {error.strerror})"
    return process.stdout.strip() or "unknown"
