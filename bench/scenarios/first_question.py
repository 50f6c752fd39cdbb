"""What `fencepost recover` and `fencepost decisions` cost while many jobs of one task have failed in the same way."""

import os
import re
import select
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from itertools import batched
from pathlib import Path
from typing import Final, NamedTuple

from bench.support import noop_tasks, runners
from bench.support.builds import Build
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.product import TIMEOUT_S, Product
from bench.support.submit import RATE_LIMIT
from bench.support.table import print_line, table
from fencepost.models.bulk import MAX_BATCH

SLOTS: Final = 200
_PROMPT: Final = re.compile(rb"\? \[[a-z,?]+\] $")
_GROUP_QUESTION: Final = re.compile(rb"Were these [\d,]+ done\?")
_RECOVER: Final = "recover"
_ON_TERMINAL: Final = "decisions"
_AS_JSON: Final = "decisions --json"


class _Cost(NamedTuple):
    owner_s: float
    cli_mib: float
    lines: int


def run(folder: Path, builds: Sequence[Build], jobs: int) -> None:
    """Measure with a tenth of the jobs and then with all. A further build runs only `recover`."""
    sizes = (jobs // 10, jobs)
    ours = _measure_build(folder / "ours", builds[0], sizes, (_RECOVER, _ON_TERMINAL, _AS_JSON))
    theirs = _measure_build(folder / "theirs", builds[1], sizes, (_RECOVER,)) if builds[1:] else {}
    rows = [
        [build.title, f"`{command}`", f"{size:,}", f"{cost.owner_s:.2f}", f"{cost.cli_mib:.0f}", f"{cost.lines:,}"]
        for build, costs in zip(builds, (ours, theirs), strict=False)
        for (command, size), cost in costs.items()
    ]
    table(("build", "command", "jobs", "owner CPU s", "CLI peak MiB", "lines"), rows)
    ratios = [
        (
            f"`{command}`: memory, for ten times the jobs",
            ours[command, jobs].cli_mib / ours[command, sizes[0]].cli_mib,
            1.5,
        )
        for command in (_RECOVER, _ON_TERMINAL, _AS_JSON)
    ]
    lines = ours[_ON_TERMINAL, jobs].lines / ours[_ON_TERMINAL, sizes[0]].lines
    ratios.append(("`decisions`: lines, for ten times the jobs", lines, 1))
    if theirs:
        cpu = ours[_RECOVER, jobs].owner_s / theirs[_RECOVER, jobs].owner_s
        ratios.append((f"`recover`: the owner's CPU, over that of {builds[1].title}", cpu, 0.1))
    print_line("")
    table(("ratio", "measured", "target"), [[name, f"{value:.3f}", f"at most {most}"] for name, value, most in ratios])


def _measure_build(
    folder: Path, build: Build, sizes: Sequence[int], commands: Sequence[str]
) -> dict[tuple[str, int], _Cost]:
    costs: dict[tuple[str, int], _Cost] = {}
    with runners.running(folder, runners.Setup(build, rate_limit=RATE_LIMIT)) as voters:
        product = Product(voters, SLOTS, noop_tasks.WORKER)
        for first, size in zip((0, *sizes), sizes, strict=False):
            _fail_jobs(voters, product, range(first, size))
            costs |= {(command, size): _measure(voters, command) for command in commands}
    return costs


def _fail_jobs(voters: runners.Runners, product: Product, orders: range) -> None:
    for batch in batched(orders, MAX_BATCH, strict=False):
        calls = {n: {"task": "bench.rejected", "args": {"order": n}} for n in batch}
        jobs = [{"namespace": "bench", "id": f"order-{n}", "call": call} for n, call in calls.items()]
        voters.post("/v1/jobs/batch", {"jobs": jobs})
    voters.processes.wait_for("the failures", lambda: product.run_counts()["Failed"] == orders.stop, TIMEOUT_S, 1)


def _measure(voters: runners.Runners, command: str) -> _Cost:
    """Run a command on a pseudo-terminal until it exits or asks. Raises `Failed` unless `recover` asks about a group."""
    argv = [sys.executable, "-m", "fencepost", *command.split(), "--config", str(voters.cluster / "operator.toml")]
    environ, owner = {**voters.build.environ, "NO_COLOR": "1"}, leader_of(voters)
    keyboard, terminal = os.openpty()
    before_s, screen, lines, peak_mib = voters.processes.cpu_s(owner), b"", 0, 0.0
    with subprocess.Popen(argv, stdin=terminal, stdout=terminal, stderr=terminal, env=environ) as process:
        os.close(terminal)
        with suppress(OSError):  # Linux reports the other side's close as an error
            while not _PROMPT.search(screen) and select.select([keyboard], [], [], TIMEOUT_S)[0]:
                piece = os.read(keyboard, 65_536)
                screen, lines = screen[-1_000:] + piece, lines + piece.count(b"\n")
                peak_mib = max(peak_mib, _peak_mib(process.pid))
        cost = _Cost(voters.processes.cpu_s(owner) - before_s, peak_mib, lines)
        if _PROMPT.search(screen):
            process.kill()
        os.close(keyboard)
    if not (_GROUP_QUESTION.search(screen) if command == _RECOVER else process.returncode == 0):
        raise Failed(f"fencepost {command} stopped at: {screen[-1_000:].decode(errors='replace')}")
    return cost


def _peak_mib(pid: int) -> float:
    """Return a child's highest resident memory so far; 0 once it has exited."""
    found = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text(encoding="ascii"))
    return int(found[1]) / 1024 if found else 0.0
