"""CPU use of three voters and a worker when no schedule is due."""

from pathlib import Path
from typing import Final

from bench.support import product
from bench.support.table import table

SCHEDULES: Final = 1_000
SLOTS: Final = 10


def run(folder: Path, seconds: float) -> None:
    """Start a cluster whose schedules are not due, and print each process's CPU use over `seconds`."""
    with product.running(folder / "idle", SLOTS) as system:
        used_ms = system.idle_ms(SCHEDULES, seconds)
    rows = [*used_ms.items(), ("all", sum(used_ms.values()))]
    table(("process", "CPU ms per second"), [(name, f"{ms:.1f}") for name, ms in rows])
