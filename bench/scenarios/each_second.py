"""Skips and start latency of one-second schedules over several minutes."""

import math
from pathlib import Path
from typing import Final

from bench.support import product
from bench.support.figures import quantile
from bench.support.table import table

PLACES: Final = 2  # per schedule: a run may start while the previous one is being reported


def run(folder: Path, schedules: int, minutes: float) -> None:
    """Run one-second schedules on a new cluster; print how many runs were skipped and how late the others started."""
    with product.running(folder / "each-second", PLACES * schedules) as system:
        late_ms = system.late_ms(schedules, round(60 * minutes))
    ran = [late for late in late_ms if late < math.inf]
    rows = [
        ("runs that were due", f"{len(late_ms):,}", f"{schedules * round(60 * minutes):,}"),
        ("skipped", f"{len(late_ms) - len(ran):,}", "0"),
        (
            "latency in ms, p50 / p99 / max",
            " / ".join(f"{late:,.0f}" for late in (quantile(ran, 0.5), quantile(ran, 0.99), max(ran))),
            "",
        ),
    ]
    table(("metric", "value", "target"), rows)
