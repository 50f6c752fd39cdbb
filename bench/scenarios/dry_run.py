"""How long `fencepost apply --dry-run` takes when every schedule changes, including the interpreter's startup."""

import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final

from bench.scenarios.submit_cost import settled_cluster
from bench.support import noop_tasks, runners
from bench.support.builds import Build
from bench.support.figures import MS
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.product import Product, schedule
from bench.support.rig import DEFAULT_SLOTS
from bench.support.rounds import Figures, alternate, at_most, print_figures
from bench.support.table import print_line
from fencepost.errors import Exit

SCHEDULES: Final = 1_000
DURATION: Final = "Duration, ms"
TARGETS: Final = {DURATION: at_most(0.333)}
"""Against 0.8.0."""


def run(folder: Path, rounds: int, builds: Sequence[Build]) -> None:
    """Print each build's cost of the same dry run; raise `Failed` unless all print the same bytes."""
    hour = (datetime.now(UTC).hour + 12) % 24  # nothing falls due during the measurement
    (folder / "edited").mkdir(parents=True)
    stored = _write_schedules(folder / "schedules.toml", hour, "v1")
    edited = _write_schedules(folder / "edited" / "schedules.toml", hour, "v2")
    outputs: set[bytes] = set()
    with ExitStack() as clusters:
        measurements = {}
        for number, build in enumerate(builds):
            voters = clusters.enter_context(settled_cluster(folder / f"dry-run{number}", runners.Setup(build)))
            # Without a worker, the output would gain a warning once the owner stops waiting for one.
            Product(voters, DEFAULT_SLOTS, noop_tasks.WORKER, limit_pool=False)
            runners.call("apply", "-f", str(stored), "--config", str(voters.cluster / "operator.toml"), build=build)
            measurements[build.title] = partial(_measure, voters, build, edited, outputs)
        print_figures(alternate(rounds, measurements), TARGETS)
    if len(outputs) > 1:
        raise Failed(f"the dry runs printed {len(outputs)} different outputs")
    print_line(f"\nEvery dry run printed the same {len(outputs.pop()):,} bytes.")


def _write_schedules(path: Path, hour: int, release: str) -> Path:
    tables = []
    for n in range(SCHEDULES):
        command = f'command = {{ argv = ["/opt/{release}/report", "--customer", "{n}"] }}'
        tables.append(schedule(f"s{n}", f'cron = "{n % 60} {hour} * * *"', command))
    path.write_text("\n".join(tables), encoding="utf-8")
    return path


def _measure(voters: runners.Runners, build: Build, file: Path, outputs: set[bytes]) -> Figures:
    """Time one dry run with the build's own CLI, and add what it printed to `outputs`."""
    config = str(voters.cluster / "operator.toml")
    argv = [sys.executable, "-m", "fencepost", "apply", "--dry-run", "-f", str(file), "--config", config]
    index_before = _applied_index(voters)
    cpu_before_s = _cpu_s(voters)
    started_s = time.monotonic()
    command = subprocess.run(argv, capture_output=True, env=build.environ, check=False)
    elapsed_s = time.monotonic() - started_s
    cpu_s = _cpu_s(voters) - cpu_before_s
    shown = command.stdout.count(b"\n  + command.argv = ")
    if command.returncode != Exit.CHANGES or shown != SCHEDULES:
        raise Failed(f"the dry run showed {shown} changes, and exited with {command.returncode}: {command.stderr!r}")
    outputs.add(command.stdout + command.stderr)
    return {
        DURATION: round(MS * elapsed_s),
        "All voters' CPU time, ms": round(MS * cpu_s),
        "Raft entries": _applied_index(voters) - index_before,
    }


def _applied_index(voters: runners.Runners) -> int:
    return int(voters.get_json(leader_of(voters), "/v1/status")["applied_index"])


def _cpu_s(voters: runners.Runners) -> float:
    return sum(map(voters.processes.cpu_s, voters.ports))
