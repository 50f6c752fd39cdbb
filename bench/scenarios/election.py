"""Election time: from losing the owner to the next change that a survivor accepts."""

import asyncio
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from enum import Enum
from itertools import cycle
from pathlib import Path
from typing import Final

from bench.peers import etcd
from bench.support import runners, wire
from bench.support.figures import MS, spread
from bench.support.member import Cluster, leader_of
from bench.support.processes import Failed
from bench.support.table import print_line, table

POLL_S: Final = 0.01
ATTEMPT_S: Final = 2.0
TIMEOUT_S: Final = 30.0
RETRYABLE: Final = frozenset({408, 429, 500, 502, 503, 504})
"""Statuses expected while there is no leader. Any other error is a benchmark bug and aborts the run."""
SETTLE_S: Final = 1.5
"""Settling time between faults, so that each is independent of the last."""


class Fault(Enum):
    """How the owner fails."""

    KILLED = "kill -9"
    STOPPED = "SIGSTOP"


def run(folder: Path, repeats: int, *, with_etcd: bool) -> None:
    """Kill or suspend the leader of a new cluster, and optionally etcd's, `repeats` times; print failover times."""
    systems: list[Callable[[Path], AbstractContextManager[Cluster]]] = [runners.running]
    if with_etcd:
        systems.append(etcd.running)
    rows: list[list[str]] = []
    for running in systems:
        with running(folder / f"election-{len(rows)}") as cluster:
            for fault in Fault:
                elapsed_ms = [time_failover(cluster, fault) * MS for _ in range(repeats)]
                rows.append([cluster.title, fault.value, spread(elapsed_ms), str(len(elapsed_ms))])
    print_line(
        f"\n### Time from owner failure to the next accepted change (survivors probed every {POLL_S * MS:.0f} ms)\n"
    )
    table(["system", "fault", "ms", "n"], rows)


def time_failover(cluster: Cluster, fault: Fault) -> float:
    """Kill or suspend the owner, per `fault`; return the seconds until a survivor accepts a change, and restart it."""
    owner = leader_of(cluster)
    time.sleep(SETTLE_S)
    owner = leader_of(cluster)  # it may have changed meanwhile
    survivors = [port for name, port in cluster.ports.items() if name != owner]
    start_s = time.perf_counter()
    if fault is Fault.KILLED:
        cluster.processes.kill(owner)
    else:
        cluster.processes.signal(owner, signal.SIGSTOP)
    elapsed_s = asyncio.run(first_accepted(cluster, survivors)) - start_s
    if fault is Fault.STOPPED:
        cluster.processes.kill(owner)  # as an operator would; the process tests cover a resumed owner
    cluster.start(owner)
    return elapsed_s


async def first_accepted(cluster: Cluster, ports: Sequence[int]) -> float:
    """Send overlapping changes every `POLL_S`; return the `perf_counter` time of the first success.

    Raises:
        Failed: timeout, or a non-retryable error.
    """
    accepted: asyncio.Future[float] = asyncio.get_running_loop().create_future()

    async def attempt(port: int) -> None:
        """Send one change; resolve `accepted` with the time if it succeeds, or fail it on a permanent refusal."""
        try:
            async with asyncio.timeout(ATTEMPT_S):
                response = await wire.send(port, cluster.change())
        except OSError, wire.Truncated:  # includes TimeoutError
            return
        if accepted.done():
            return
        if cluster.accepted(response):
            accepted.set_result(time.perf_counter())
        elif response.status not in RETRYABLE:
            accepted.set_exception(Failed(f"a change was refused: {response.status} {response.body[:300]!r}"))

    async def probe_forever() -> None:
        """Start an attempt every POLL_S on the ports in rotation, without waiting for earlier attempts."""
        async with asyncio.TaskGroup() as group:
            for port in cycle(ports):
                group.create_task(attempt(port))
                await asyncio.sleep(POLL_S)

    polling = asyncio.ensure_future(probe_forever())
    try:
        async with asyncio.timeout(TIMEOUT_S):
            return await accepted
    except TimeoutError:
        raise Failed(f"{cluster.title}: no change was accepted within {TIMEOUT_S:.0f} s of the loss") from None
    finally:
        polling.cancel()
        await asyncio.gather(polling, return_exceptions=True)
