"""The CPU time of `fencepost recover` beside that of `fencepost resolve`, for many jobs that failed with one error."""

import os
import re
import resource
import select
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from bench.support import noop_tasks, runners
from bench.support.builds import CHECKOUT
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.product import TIMEOUT_S, Product
from bench.support.submit import RATE_LIMIT, submit_jobs
from bench.support.table import print_line, table
from fencepost.models.jobs import JobBody
from fencepost.worker.protocol import TaskTarget

TARGET_RATIO: Final = 3
SLOTS: Final = 200
_REASON: Final = "the bank has them all"
_ANSWERS: Final = (
    (re.compile(r"\[d,[a-z,?]+\] $"), "d"),
    (re.compile(r"Type (\d+) to [^\n]*: $"), r"\1"),
    (re.compile(r"\? $"), _REASON),
)
"""What the person types at each prompt."""


class _Cost(NamedTuple):
    owner_s: float
    cli_s: float


def run(folder: Path, jobs: int) -> None:
    """Print what each command costs to record every job as done, each on a cluster of its own."""
    costs = {
        "resolve": _measure(folder / "resolve", jobs, _resolve),
        "recover": _measure(folder / "recover", jobs, _recover),
    }
    rows = [[f"`{name}`", f"{jobs:,}", *(f"{each:.2f}" for each in (*cost, sum(cost)))] for name, cost in costs.items()]
    table(("command", "jobs", "owner CPU s", "CLI CPU s", "total"), rows)
    ratio = sum(costs["recover"]) / sum(costs["resolve"])
    print_line(f"\n`recover` costs {ratio:.1f} times as much; the target is at most {TARGET_RATIO}.")


def _measure(folder: Path, jobs: int, command: Callable[[Path], None]) -> _Cost:
    """Fail the jobs, and run a command. Raises `Failed` unless it leaves nothing to decide."""
    with runners.running(folder, runners.Setup(rate_limit=RATE_LIMIT)) as voters:
        product = Product(voters, SLOTS, noop_tasks.WORKER)
        call = TaskTarget("bench.fails_once", {})
        submit_jobs(voters, (JobBody("bench", f"order-{n}", call=call, required=True) for n in range(jobs)))
        voters.processes.wait_for("the failures", lambda: product.run_counts()["Failed"] == jobs, TIMEOUT_S, 1)
        config, owner = voters.cluster / "operator.toml", leader_of(voters)
        before = _Cost(voters.processes.cpu_s(owner), _children_cpu_s())
        command(config)
        cost = _Cost(voters.processes.cpu_s(owner) - before.owner_s, _children_cpu_s() - before.cli_s)
        if runners.call("decisions", "--json", "--config", str(config)).strip() != "[]":
            raise Failed("some jobs still await a decision")
    return cost


def _children_cpu_s() -> float:
    """Return the CPU time of the child processes that have exited."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def _resolve(config: Path) -> None:
    runners.call("resolve", "--namespace", "bench", "--done", "--because", _REASON, "--config", str(config))


def _recover(config: Path) -> None:
    """Answer "done" to every question, on a pseudo-terminal."""
    keyboard, terminal = os.openpty()
    argv = [sys.executable, "-m", "fencepost", "recover", "--config", str(config)]
    environ = {**CHECKOUT.environ, "NO_COLOR": "1"}
    with subprocess.Popen(argv, stdin=terminal, stdout=terminal, stderr=terminal, env=environ) as process:
        os.close(terminal)
        try:
            _answer_prompts(keyboard)
        finally:
            os.close(keyboard)  # the end of its input also ends a command that still asks
    if process.returncode != 0:
        raise Failed(f"fencepost recover exited with {process.returncode}")


def _answer_prompts(keyboard: int) -> None:
    """Type until the command closes its terminal. Raises `Failed` at a prompt that has no answer."""
    screen = ""
    while select.select([keyboard], [], [], TIMEOUT_S)[0]:
        try:
            screen = screen[-1_000:] + os.read(keyboard, 65_536).decode(errors="replace")
        except OSError:  # Linux reports the other side's close as an error
            return
        for prompt, answer in _ANSWERS:
            if match := prompt.search(screen):
                os.write(keyboard, f"{match.expand(answer)}\n".encode())
                screen = ""
    raise Failed(f"fencepost recover waits at: {screen}")
