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
from typing import Final, NamedTuple

from bench.support.processes import ENVIRON, Failed

CONNECT_S: Final = 60


class Submission(NamedTuple):
    """Jobs numbered from `first`, divided evenly among client processes.

    Attributes:
        batched: each client submits its share in one call, instead of one call per job.
    """

    jobs: int
    clients: int = 1
    batched: bool = True
    first: int = 0

    def __str__(self) -> str:
        """Describe how the jobs are submitted."""
        return "one batch" if self.batched else f"single calls from {self.clients} clients"


class Timing(NamedTuple):
    """The Unix times of the first call and the last return, and the clients' CPU time between them."""

    started_s: float
    returned_s: float
    cpu_s: float

    @property
    def elapsed_s(self) -> float:
        return self.returned_s - self.started_s


class Calls(NamedTuple):
    """A connected client. Both calls return once the jobs are durable, and raise otherwise."""

    submit_one: Callable[[int], object]
    submit_batch: Callable[[range], object]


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
    all_orders = range(submission.first, submission.first + submission.jobs)
    context = multiprocessing.get_context("fork")  # so that the libraries are imported only once
    connected = context.Barrier(submission.clients)

    def run_client(orders: range) -> None:
        with connect(address) as calls:
            connected.wait(CONNECT_S)
            started_s = time.time()
            cpu_before_s = time.process_time()
            if submission.batched:
                calls.submit_batch(orders)
            else:
                for order in orders:
                    calls.submit_one(order)
            timing = Timing(started_s, time.time(), time.process_time() - cpu_before_s)
        os.write(sys.stdout.fileno(), f"{json.dumps(timing)}\n".encode())  # one write, so that lines do not mix

    for number in range(submission.clients):
        context.Process(target=run_client, args=(all_orders[number :: submission.clients],)).start()
    for child in context.active_children():
        child.join()
