"""The longest stall of three voters, in CPU time, during the reads and bulk changes of an incident with many tenants."""

import asyncio
import json
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Final

from bench.support import noop_tasks, runners, wire
from bench.support.processes import Failed
from bench.support.product import TIMEOUT_S, Product
from bench.support.stall import Stall
from bench.support.submit import RATE_LIMIT, submit_jobs
from bench.support.table import print_line, print_progress, table
from fencepost.cluster.ports import Timing
from fencepost.models.jobs import JobBody
from fencepost.runner.owner.problems import CHECK_EVERY_S
from fencepost.worker.protocol import TaskTarget

NAMESPACES: Final = 2_000
SLOTS: Final = 200
PROBE: Final = "bench.support.step_probe"
SETTLE_S: Final = 0.5
"""Time for the followers to apply a change."""
READS: Final = (
    "/v1/status",
    "/metrics",
    "/v1/jobs?limit=1000",
    "/v1/jobs?limit=100&order=newest",
    "/v1/runs?limit=1000",
    "/v1/runs?limit=1000&outstanding=true",
    "/v1/runs?task=bench.fails_once",
    "/v1/decisions?limit=1000",
    "/v1/tasks",
    "/v1/events?limit=1000",
    "/v1/history?by_failure=true",
    "/v1/unfinished",
    "/v1/matches?action=rerun&outstanding=true",
)


def run(folder: Path) -> None:
    """Fail one job in each namespace, and print each request's longest stall. Raises `Failed` after an election."""
    with runners.running(folder / "failed-backlog", runners.Setup(rate_limit=RATE_LIMIT, probe=PROBE)) as voters:
        product = Product(voters, SLOTS, noop_tasks.WORKER)
        call = TaskTarget("bench.fails_once", {})
        submit_jobs(voters, (JobBody(f"tenant{n}", "order", call=call, required=True) for n in range(NAMESPACES)))
        voters.processes.wait_for("the failures", lambda: product.run_counts()["Failed"] == NAMESPACES, TIMEOUT_S, 1)
        first_term, longest = _term(voters), dict[str, Stall]()
        for label, send in _cases(voters):
            longest[label] = _longest_stall(voters, send)
            print_progress(f"{label}: {longest[label]}")
        elections = _term(voters) - first_term
    table(("request", "longest stall of any voter, ms"), [(label, str(each.cpu_ms)) for label, each in longest.items()])
    share = max(longest.values()).cpu_ms / (1_000 * Timing().raft_min_s)
    print_line(f"\nThe longest stall is {share:.2f} of the shortest election timeout. Elections: {elections}.")
    if elections:
        raise Failed(f"the requests caused {elections} elections")


def _cases(voters: runners.Runners) -> Iterator[tuple[str, Callable[[], object]]]:
    yield "No request", partial(time.sleep, CHECK_EVERY_S + 1)
    for path in READS:
        yield f"GET {path}", partial(_get, voters, path)
    for action, fields in (("resolve", {"outcome": "done"}), ("rerun", {"force": True})):
        matches = json.loads(_get(voters, f"/v1/matches?action={action}&outstanding=true&force=true"))["matches"]
        path, body = f"/v1/{action}/batch", {"run_ids": [each["run"]["run_id"] for each in matches], **fields}
        yield f"POST {path} of {len(matches)} runs", partial(voters.post, f"{path}?because=bench", body)


def _term(voters: runners.Runners) -> int:
    return int(json.loads(_get(voters, "/v1/status"))["term"])


def _get(voters: runners.Runners, path: str) -> bytes:
    request = wire.request(path, b"", voters.operator_headers, method="GET")
    response = asyncio.run(wire.send(voters.ports["node1"], request))
    if not voters.accepted(response):
        raise Failed(f"{path}: HTTP {response.status}: {response.body.decode()}")
    return response.body


def _longest_stall(voters: runners.Runners, send: Callable[[], object]) -> Stall:
    paths = [voters.probe_path(name) for name in voters.ports]
    for path in paths:
        path.write_text("", encoding="utf-8")
    send()
    time.sleep(SETTLE_S)
    lines = (line for path in paths for line in path.read_text(encoding="utf-8").splitlines())
    return max(map(Stall.parse, lines), default=Stall())
