"""Checks that leadership is stable under sustained full load and CPU contention."""

import sys
import time
from pathlib import Path
from typing import Final

from bench.support import voters
from bench.support.figures import Load, Shape, spread
from bench.support.member import leader_of
from bench.support.processes import Processes
from bench.support.table import print_line, table
from bench.support.voters import Voters

SLICE: Final = Load(Shape(64, 1), warm_s=0.0, window_s=10.0)
CPU_HOGS: Final = 2
BUSY_LOOP: Final = "while True: pass"


def run(folder: Path, minutes: float) -> None:
    """Load a new cluster's leader for `minutes` alongside CPU-bound processes; print elections, rate and latency."""
    cpu_hogs = Processes(folder)
    with voters.running(folder / "soak") as cluster:
        leader_of(cluster)
        first = _term(cluster)
        try:
            for rank in range(CPU_HOGS):
                cpu_hogs.start(f"burner{rank}", [sys.executable, "-c", BUSY_LOOP])
            slices, deadline_s = [], time.perf_counter() + 60 * minutes
            while time.perf_counter() < deadline_s:
                slices.append(cluster.load_inside(SLICE))
        finally:
            cpu_hogs.stop()
        leader_of(cluster)
        last = _term(cluster)
    print_line(f"\n### {SLICE.shape} inside the leader for {minutes:g} minutes, with {CPU_HOGS} CPU-bound processes\n")
    table(
        ["metric", "value"],
        [
            ["elections", str(last - first)],
            ["failed requests", str(sum(each.refused for each in slices))],
            ["ops/s", spread([each.ops_per_s for each in slices])],
            ["p50, ms", spread([each.p50_ms for each in slices], 2)],
            ["p99, ms", spread([each.p99_ms for each in slices], 2)],
        ],
    )


def _term(cluster: Voters) -> int:
    """Return the highest Raft term among the voters."""
    return max(int(cluster.status(name)["term"]) for name in cluster.ports)
