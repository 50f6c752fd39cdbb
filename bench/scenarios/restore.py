"""The time that the CLI takes to attest and rerun the one-off jobs that were unfinished in a backup."""

import os
import re
import time
from pathlib import Path
from typing import Final

from bench.support import runners
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.product import TIMEOUT_S
from bench.support.submit import RATE_LIMIT, submit_jobs
from bench.support.table import table
from fencepost.models.jobs import JobBody
from fencepost.worker.protocol import TaskTarget

TARGET_S: Final = 60
_STATEMENT: Final = ("--attester", "bench", "--statement", "Everything has stopped", "--evidence", "killed")
_HEADINGS: Final = ("command", "runs", "seconds", "CPU s of all voters", "CPU s of the CLI", f"within {TARGET_S} s")


def run(folder: Path, jobs: int) -> None:
    """Print the cost of the preview, the attestation, a status and the rerun. Raises `Failed` if a run is left."""
    with runners.running(folder / "restore", runners.Setup(rate_limit=RATE_LIMIT)) as voters:
        call = TaskTarget("bench.noop", {})
        submit_jobs(voters, (JobBody("bench", f"job-{n}", call=call, idempotent=True) for n in range(jobs)))
        operator = ("--config", str(voters.cluster / "operator.toml"))
        runners.call("backup", "--into", str(folder / "backups"), *operator)
        _restore(voters, next((folder / "backups").iterdir()))
        attest = ("attest", "--restored", "--config", str(voters.cluster / "recovery.toml"), *_STATEMENT)
        token, preview = _measure(voters, attest, r"add --as-of (\S+)")
        mark, attestation = _measure(voters, (*attest, "--as-of", token), r"rerun --restored --as-of (\S+)")
        runners.call("unfreeze", *operator)
        _, status = _measure(voters, ("status", *operator), r"(restored runs?) of idempotent work")
        queued, rerun = _measure(voters, ("rerun", "--restored", "--as-of", mark, *operator), r"queued ([\d,]+) rerun")
    if int(queued.replace(",", "")) != jobs:
        raise Failed(f"only {queued} of {jobs} restored runs were rerun")
    costs = {"preview": preview, "`attest --restored`": attestation, "`status`": status, "`rerun --restored`": rerun}
    table(_HEADINGS, [[name, f"{jobs:,}", *cells] for name, cells in costs.items()])


def _restore(voters: runners.Runners, backup: Path) -> None:
    """Replace the voters, and wait until their owner accepts attestations."""
    voters.processes.kill(*voters.ports)
    runners.call("restore", str(backup), str(voters.cluster), *_STATEMENT)
    for name in voters.ports:
        voters.start(name)

    def has_waited() -> bool:
        details = voters.get_json(leader_of(voters), "/v1/restored")
        return details is not None and details["retry_after_s"] is None

    voters.processes.wait_for("the wait for workers", has_waited, TIMEOUT_S, 1)


def _measure(voters: runners.Runners, arguments: tuple[str, ...], expected: str) -> tuple[str, list[str]]:
    """Run a command. Return the group of `expected` in its output, and the cells of its cost."""
    voters_s, cli_s, start_s = voters.processes.total_cpu_s(), _children_cpu_s(), time.perf_counter()
    try:
        printed = runners.call(*arguments)
    except Failed as error:  # without a terminal, the preview prints its token as an error
        printed = str(error)
    elapsed_s = time.perf_counter() - start_s
    if (found := re.search(expected, printed)) is None:
        raise Failed(f"`{arguments[0]}` printed: {printed[-2_000:]}")
    seconds = (elapsed_s, voters.processes.total_cpu_s() - voters_s, _children_cpu_s() - cli_s)
    return found[1], [*(f"{each:.2f}" for each in seconds), "yes" if elapsed_s < TARGET_S else "NO"]


def _children_cpu_s() -> float:
    times = os.times()
    return times.children_user + times.children_system
