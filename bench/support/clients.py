"""Client processes that submit numbered jobs, in the same way for every system.

A client program passes its system's `Connect` to `main`, and a scenario starts that program with `submitting`.
The peers' programs import this module too, so it uses only the standard library.
"""

import json
import multiprocessing
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, suppress
from random import Random
from typing import Final, NamedTuple

from bench.support.processes import ENVIRON, Failed

CONNECT_S: Final = 60


class Submission(NamedTuple):
    """Jobs numbered from `first`, divided evenly among client processes.

    Attributes:
        per_call: the jobs in each call, or None for a client's whole share. 1 uses the call for a single job.
        jobs_per_s: the mean rate of all clients, which call at random times. None for calls without a pause.
        groups: the jobs of a batch are dealt to this many groups, each of which runs one job at a time.
    """

    jobs: int
    clients: int = 1
    per_call: int | None = None
    first: int = 0
    jobs_per_s: int | None = None
    groups: int | None = None

    def __str__(self) -> str:
        """Describe how the jobs are submitted."""
        if self.per_call is None:
            return f"one batch in {self.groups:,} groups" if self.groups else "one batch"
        calls = "single calls" if self.per_call == 1 else f"batches of {self.per_call}"
        pace = f", {self.jobs_per_s} a second at random times" if self.jobs_per_s else ""
        return f"{calls} from {self.clients} clients{pace}"

    def calls_of(self, client: int) -> list[tuple[float, range]]:
        """Return a client's calls: the earliest time of each, in seconds from the start, and its jobs."""
        share = range(self.first + client, self.first + self.jobs, self.clients)
        size = self.per_call or self.jobs
        batches = [share[start : start + size] for start in range(0, len(share), size)]
        duration_s = self.jobs / self.jobs_per_s if self.jobs_per_s else 0.0
        # Given their number, the arrivals of a Poisson process are uniformly distributed.
        random = Random(client)  # noqa: S311 - the same times for every system
        times_s = sorted(random.uniform(0, duration_s) for _ in batches)
        return list(zip(times_s, batches, strict=True))


class Timing(NamedTuple):
    """The Unix times of the first call and the last return, the clients' CPU time, and each call's duration."""

    started_s: float
    returned_s: float
    cpu_s: float
    calls_s: list[float]

    @property
    def elapsed_s(self) -> float:
        return self.returned_s - self.started_s


class Calls(NamedTuple):
    """A connected client. Each call returns once the jobs are durable, and raises otherwise."""

    submit_one: Callable[[int], object]
    submit_batch: Callable[[range], object]
    submit_in_groups: Callable[[range, int], object] | None = None


Connect = Callable[[str], AbstractContextManager[Calls]]


class Program(NamedTuple):
    """A client program, and the address that its `Connect` receives."""

    python: str
    module: str
    address: str
    environ: Mapping[str, str] = ENVIRON


def submit(program: Program, submission: Submission) -> Timing:
    """Run the clients until they finish. Raises `Failed`."""
    with submitting(program, submission) as timing:
        return timing.result()


@contextmanager
def submitting(program: Program, submission: Submission) -> Iterator[Future[Timing]]:
    """Start the clients, and kill any that still run on exit. The future raises `Failed` if one fails."""
    argv = [program.python, "-m", program.module, program.address, json.dumps(submission)]
    process = subprocess.Popen(
        argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env=program.environ, start_new_session=True
    )

    def collect() -> Timing:
        output, errors = process.communicate()
        timings = [Timing(*json.loads(line)) for line in output.splitlines()]
        if len(timings) != submission.clients:
            raise Failed(f"{program.module}: {errors[-800:]}")
        return Timing(
            started_s=min(each.started_s for each in timings),
            returned_s=max(each.returned_s for each in timings),
            cpu_s=sum(each.cpu_s for each in timings),
            calls_s=[call_s for each in timings for call_s in each.calls_s],
        )

    with ThreadPoolExecutor(1) as executor:
        try:
            yield executor.submit(collect)
        finally:
            if process.returncode is None:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)


def main(connect: Connect) -> None:
    """Fork the clients. They start together once all are connected, and each prints its `Timing` if it succeeds."""
    address = sys.argv[1]
    submission = Submission(*json.loads(sys.argv[2]))
    context = multiprocessing.get_context("fork")  # so that the libraries are imported only once
    connected = context.Barrier(submission.clients)
    printing = context.Lock()

    def run_client(number: int) -> None:
        with connect(address) as calls:
            connected.wait(CONNECT_S)
            timing = _make_calls(calls, submission, number)
        with printing:
            print(json.dumps(timing), flush=True)

    for number in range(submission.clients):
        context.Process(target=run_client, args=(number,)).start()
    for child in context.active_children():
        child.join()


def _make_calls(calls: Calls, submission: Submission, client: int) -> Timing:
    planned = submission.calls_of(client)
    calls_s = []
    started_s = time.time()
    cpu_before_s = time.process_time()
    for offset_s, orders in planned:
        if (early_s := started_s + offset_s - time.time()) > 0:
            time.sleep(early_s)
        called_s = time.perf_counter()
        if submission.groups:
            assert calls.submit_in_groups is not None, "only systems with groups are given them"
            calls.submit_in_groups(orders, submission.groups)
        elif submission.per_call == 1:
            calls.submit_one(orders[0])
        else:
            calls.submit_batch(orders)
        calls_s.append(time.perf_counter() - called_s)
    return Timing(started_s, time.time(), time.process_time() - cpu_before_s, calls_s)
