"""The time that the CLI takes to cancel and rerun many one-off jobs, at the default rate limit."""

import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from bench.support import noop_tasks, runners
from bench.support.builds import Build
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.product import TIMEOUT_S, Product
from bench.support.submit import RATE_LIMIT, submit_jobs
from bench.support.table import table
from fencepost.models.jobs import JobBody
from fencepost.worker.protocol import TaskTarget

TARGET_S: Final = 15
SLOTS: Final = 200
_HEADINGS: Final = (
    "build",
    "command",
    "jobs",
    "seconds",
    "owner CPU s",
    "elections",
    f"within {TARGET_S} s, no election",
)


def run(folder: Path, builds: Sequence[Build], jobs: int) -> None:
    """Print the duration of both commands in each build."""
    rows = []
    for number, build in enumerate(builds):
        rows += _measure_build(folder / f"bulk{number}", build, jobs)
    table(_HEADINGS, rows)


def _measure_build(folder: Path, build: Build, jobs: int) -> list[list[str]]:
    """Fail `jobs` jobs and schedule as many, then time one command for each set while a worker runs the reruns."""
    with runners.running(folder, runners.Setup(build, rate_limit=RATE_LIMIT)) as voters:
        product = Product(voters, SLOTS, noop_tasks.WORKER)
        submit_jobs(voters, _jobs("failing", jobs, delay_ms=0))
        submit_jobs(voters, _jobs("later", jobs, delay_ms=86_400_000))
        voters.processes.wait_for("the failures", lambda: product.run_counts()["Failed"] == jobs, TIMEOUT_S, 1)
        config = _join_with_default_rate_limit(voters, build)
        commands = ("cancel --prefix later --state Scheduled", "rerun --task bench.fails_once --may-have-run")
        rows = [[build.title, *_measure(voters, build, command, config, jobs)] for command in commands]
        voters.processes.wait_for("the reruns", lambda: product.run_counts()["Succeeded"] == jobs, TIMEOUT_S, 1)
    return rows


def _jobs(prefix: str, jobs: int, delay_ms: int) -> Iterator[JobBody]:
    call = TaskTarget("bench.fails_once", {})
    return (JobBody("bench", f"{prefix}-{n}", call=call, delay_ms=delay_ms) for n in range(jobs))


def _join_with_default_rate_limit(voters: runners.Runners, build: Build) -> Path:
    """Create a second operator, whose rate limit is not raised, and return its configuration."""
    operator, folder = voters.cluster / "operator.toml", voters.cluster.parent / "on-call"
    invitation = runners.call(
        "credential", "add", "on-call", "--role", "operator", "--config", str(operator), build=build
    )
    runners.call("join", str(folder), stdin=invitation, build=build)
    return folder / "operator.toml"


def _measure(voters: runners.Runners, build: Build, command: str, config: Path, jobs: int) -> list[str]:
    """Run a command and return its row. Raises `Failed` unless it changed every job."""
    owner = leader_of(voters)
    term, cpu_s, start_s = voters.term(), voters.processes.cpu_s(owner), time.perf_counter()
    summary = runners.call(*command.split(), "--config", str(config), build=build).splitlines()[-1]
    elapsed_s, elections = time.perf_counter() - start_s, voters.term() - term
    cpu_s = voters.processes.cpu_s(owner) - cpu_s
    if summary.split()[1] != str(jobs):
        raise Failed(f"`{command}` printed: {summary}")
    is_met = elapsed_s <= TARGET_S and not elections
    return [f"`{command}`", f"{jobs:,}", f"{elapsed_s:.1f}", f"{cpu_s:.1f}", str(elections), "yes" if is_met else "NO"]
