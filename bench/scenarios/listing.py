"""How long `fencepost schedules` takes with many schedules, including the interpreter's startup."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from bench.support import noop_tasks, runners
from bench.support.figures import spread
from bench.support.processes import ENVIRON, Failed
from bench.support.product import STARTUP_S, Product
from bench.support.table import print_line, print_progress, table

EXPRESSIONS: Final = 1_000
OUTPUTS: Final = ("pipe", "terminal", "--json")


def run(folder: Path, schedules: int, rounds: int) -> None:
    """Apply daily schedules to a new cluster, list them `rounds` times in each output format, and print the times."""
    with runners.running(folder / "listing") as voters:
        cluster, start_s = Product(voters, 1, noop_tasks.WORKER), time.monotonic()
        cluster.apply_schedules(list(daily_schedules(schedules)))
        print_line(f"Applied in {time.monotonic() - start_s:.1f} s.\n")
        time.sleep(STARTUP_S)
        rows = []
        for output in OUTPUTS:
            times_s = [time_listing(voters.cluster, output, schedules) for _ in range(rounds)]
            rows.append([output, *(spread(column, 2) for column in zip(*times_s, strict=True))])
            print_progress(" | ".join(rows[-1]))
        table(["output", "first rows, s", "all rows, s"], rows)
        print_line(f"\nPeak voter memory: {voters.peak_rss_mib():.0f} MiB.")


def daily_schedules(count: int) -> Iterator[dict[str, object]]:
    """Yield schedules with `EXPRESSIONS` different cron expressions, none due within the next hour."""
    first_minute = (datetime.now(UTC).hour + 2) * 60
    for n in range(count):
        hour, minute = divmod(first_minute + n % EXPRESSIONS, 60)
        name = {"namespace": f"bench{n // 10_000}", "name": f"s{n}"}
        yield {**name, "cron": f"{minute} {hour % 24} * * *", "call": {"task": "bench.noop"}}


def time_listing(cluster: Path, output: str, schedules: int) -> Sequence[float]:
    """Time `fencepost schedules` to its first output and its exit, in seconds; raise `Failed` if rows are missing."""
    argv = [sys.executable, "-m", "fencepost", "schedules", "--config", str(cluster / "operator.toml")]
    argv += [output] if output == "--json" else []
    reader, writer = os.openpty() if output == "terminal" else os.pipe()
    start_s, first_s, printed = time.monotonic(), 0.0, bytearray()
    with subprocess.Popen(argv, stdout=writer, env={**ENVIRON, "COLUMNS": "120"}) as command:
        os.close(writer)
        with os.fdopen(reader, "rb", buffering=0) as stream, suppress(OSError):  # a closed terminal raises EIO
            while chunk := stream.read(1 << 16):
                first_s = first_s or time.monotonic() - start_s
                printed += chunk
    all_s, listed = time.monotonic() - start_s, printed.count(b" * * *")
    if command.returncode != 0 or listed != schedules:
        raise Failed(f"fencepost schedules listed {listed} of {schedules} and exited with {command.returncode}")
    return first_s, all_s
