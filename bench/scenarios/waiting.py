"""A worker's CPU and memory use with thousands of idle async tasks or remote jobs."""

import sys
import time
from pathlib import Path

from bench.support.processes import Processes, free_ports
from bench.support.table import table

MODULE = "bench.support.waiting_worker"
SETTLED_S = 60.0  # new remote jobs are polled more often


def run(folder: Path, count: int, seconds: float) -> None:
    """Start workers with `count` waiting task or remote attempts, and print their CPU and memory use."""
    rows = [
        (f"{count:,} of kind {kind}", *_measure_cost(folder / kind, kind, count, seconds))
        for kind in ("task", "remote")
    ]
    table(("waiting attempts", "s of CPU to start all", "% of a core while they wait", "MiB for all"), rows)


def _measure_cost(folder: Path, kind: str, count: int, seconds: float) -> tuple[str, str, str]:
    """Run a worker with `count` waiting attempts; return its startup CPU seconds, idle CPU % and added MiB as text."""
    folder.mkdir(parents=True)
    (port,) = free_ports(1)
    processes = Processes(folder)
    try:
        processes.start("engine", [sys.executable, "-m", MODULE, "engine", str(port)])
        processes.start("worker", [sys.executable, "-m", MODULE, kind, str(count), f"http://127.0.0.1:{port}/jobs"])
        processes.wait_for("all attempts to be accepted", (folder / "accepted").exists, timeout_s=300.0)
        cpu_s, mib = map(float, (folder / "accepted").read_text(encoding="ascii").split())
        launched_s = processes.cpu_s("worker")
        time.sleep(SETTLED_S)
        settled_s, start_s = processes.cpu_s("worker"), time.monotonic()
        time.sleep(seconds)
        waited_s = processes.cpu_s("worker") - settled_s
        share = 100 * waited_s / (time.monotonic() - start_s)
        return f"{launched_s - cpu_s:.1f}", f"{share:.1f}", f"{processes.rss_mib('worker') - mib:.0f}"
    finally:
        processes.stop()
