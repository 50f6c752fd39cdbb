"""Skips and start latency of one-second schedules over several minutes."""

import math
from pathlib import Path
from typing import Final

from bench.support import product
from bench.support.figures import quantile
from bench.support.table import table

SLOTS_PER_SCHEDULE: Final = 2  # per schedule: a run may start while the previous one is being reported


def run(folder: Path, schedules: int, minutes: float) -> None:
    """Run one-second schedules on a new cluster; print how many runs were skipped and how late the others started."""
    with product.running(folder / "each-second", SLOTS_PER_SCHEDULE * schedules) as system:
        start_delays_ms = system.start_delays_ms(schedules, round(60 * minutes))
    started = [delay for delay in start_delays_ms if delay < math.inf]
    rows = [
        ("runs that were due", f"{len(start_delays_ms):,}", f"{schedules * round(60 * minutes):,}"),
        ("skipped", f"{len(start_delays_ms) - len(started):,}", "0"),
        (
            "latency in ms, p50 / p99 / max",
            " / ".join(f"{delay:,.0f}" for delay in (quantile(started, 0.5), quantile(started, 0.99), max(started))),
            "",
        ),
    ]
    table(("metric", "value", "target"), rows)
