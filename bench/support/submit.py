"""Submits one-off jobs with minimal HTTP clients."""

import asyncio
import json
import time
from collections.abc import Iterator
from contextlib import closing
from typing import Final

from bench.support import runners, wire
from bench.support.figures import MS
from bench.support.member import leader_of
from bench.support.processes import Failed
from fencepost.models.jobs import SUBMIT_JOB, JobBody

CLIENTS: Final = 16
RATE_LIMIT: Final = 100_000
"""The operator's changes per second in a cluster that these clients submit to."""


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
