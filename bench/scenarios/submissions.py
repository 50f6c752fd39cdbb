"""Submission rate of one-off jobs, and voter memory with many pending jobs."""

import asyncio
import json
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

from bench.support import runners, wire
from bench.support.figures import MS, quantile
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.table import table
from fencepost.models.jobs import SUBMIT_JOB, JobBody
from fencepost.worker.protocol import TaskTarget

CLIENTS: Final = 16
STAGES: Final = 5
_HEADINGS: Final = ("pending jobs", "submissions/s", "p50 ms", "p99 ms", "peak voter MiB")


def run(folder: Path, jobs: int) -> None:
    """Submit jobs due in a day to a new cluster; print rate, latency and memory per fifth, then CPU per voter."""
    with runners.running(folder / "submissions", rate_limit=100_000) as voters:
        rows, owner = [], leader_of(voters)
        for stage in range(STAGES):
            orders = range(jobs * stage // STAGES, jobs * (stage + 1) // STAGES)
            start_s = time.perf_counter()
            elapsed_ms = submit_jobs(voters, map(_job_due_tomorrow, orders))
            rate = len(elapsed_ms) / (time.perf_counter() - start_s)
            figures = (orders.stop, rate, quantile(elapsed_ms, 0.5), quantile(elapsed_ms, 0.99), voters.peak_rss_mib())
            rows.append([f"{each:,.0f}" for each in figures])
        table(_HEADINGS, rows)
        cpu_ms = {name: MS * voters.processes.cpu_s(name) / jobs for name in voters.ports}
        roles = [(name, "owner" if name == owner else "follower", f"{ms:.2f}") for name, ms in cpu_ms.items()]
        table(("voter", "role", "CPU ms per job"), roles)


def _job_due_tomorrow(order: int) -> JobBody:
    return JobBody("bench", f"Order-{order}", call=TaskTarget("billing.charge", {"order": order}), delay_ms=86_400_000)


def submit_jobs(voters: runners.Runners, jobs: Iterator[JobBody]) -> list[float]:
    """Submit the jobs to the owner, shared by `CLIENTS` clients; return all latencies in ms."""
    port = voters.ports[leader_of(voters)]
    token = (voters.cluster / "credentials" / "operator.token").read_text("ascii").strip()
    return asyncio.run(_submit_concurrently(port, token, jobs))


async def _submit_concurrently(port: int, token: str, jobs: Iterator[JobBody]) -> list[float]:
    by_client = await asyncio.gather(*(_submit_in_sequence(port, token, jobs) for _ in range(CLIENTS)))
    return [ms for elapsed_ms in by_client for ms in elapsed_ms]


async def _submit_in_sequence(port: int, token: str, jobs: Iterator[JobBody]) -> list[float]:
    """Submit jobs over one connection; return the latencies in milliseconds.

    Raises `Failed` if a job is not created.
    """
    elapsed_ms = []
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with closing(writer):
        for job in jobs:
            sent_s, key = time.perf_counter(), runners.operation_key(time.time_ns())
            call = SUBMIT_JOB.call(job)
            writer.write(wire.request(call.target, call.body, {**headers, "Idempotency-Key": key}))
            reply = json.loads((await wire.read_response(reader)).body)
            if not reply.get("created"):
                raise Failed(f"job {job.id} was not created: {reply}")
            elapsed_ms.append(MS * (time.perf_counter() - sent_s))
    return elapsed_ms
