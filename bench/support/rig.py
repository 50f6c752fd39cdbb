"""A TLS cluster with slow disks and links, and one worker that runs real tasks."""

import http.client
import json
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from bench.support import noop_tasks, runners
from bench.support.builds import CHECKOUT, Build
from bench.support.delays import DIRECT_OFFSET, Condition, Delays
from bench.support.figures import MS
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.product import Product, timestamp
from bench.support.submit import RATE_LIMIT

DEFAULT_SLOTS: Final = 8
MANY_SLOTS: Final = 200
POOL_LIMIT: Final = 1_000
"""Above the slots, so that only they limit concurrency, as with the default pool."""
BURST_S: Final = 2.0
MAX_EXPECTED_PER_S: Final = 800
WARM_UP_SUBMISSIONS: Final = 2
SUBMISSIONS: Final = 9


class Task(NamedTuple):
    """A task of `noop_tasks`, and how long it holds its slot."""

    title: str
    name: str
    duration_ms: int


NO_OP: Final = Task("No-op tasks", "bench.noop", 0)
BRIEF: Final = Task("50 ms tasks", "bench.brief", 50)


class Latency(NamedTuple):
    """The milliseconds from sending a job until the response, and until its task starts."""

    submit_ms: float
    start_ms: float


class Rig:
    """Measures one installation. Jobs are stored without delays, which then apply while they run."""

    def __init__(self, voters: runners.Runners, slots: int, worker: Sequence[str]) -> None:
        """Start the worker, and warm up its connections and the voters' caches."""
        assert voters.delays is not None
        self.voters, self.slots = voters, slots
        self.delays: Delays = voters.delays
        self._starts = voters.cluster.parent / noop_tasks.CANARY_LOG
        self._starts.touch()
        self._ids = (f"rig-{n}" for n in count())
        self.product = Product(voters, slots, worker, target=noop_tasks.TARGET)
        voters.post("/v1/apply", {"pools": [{"name": "default", "limit": POOL_LIMIT}]})
        self.product.job_burst_s(DEFAULT_SLOTS * 2)
        self.delays.check_disks([*voters.ports, "worker"])

    def runs_per_s(self, task: Task, condition: Condition) -> float:
        """Return the rate of a burst of one-off jobs, from their due time until the last result is recorded."""
        jobs = burst_size(task, self.slots, condition)
        return jobs / self.product.job_burst_s(jobs, task=task.name, condition=condition)

    def latency(self, condition: Condition) -> Latency:
        """Return the medians of jobs sent to the owner one at a time, on a persistent connection through the proxy."""
        port = self.voters.ports[leader_of(self.voters)] - DIRECT_OFFSET
        with closing(http.client.HTTPConnection("127.0.0.1", port)) as client, self.delays.applied(condition):
            samples = [self._time_job(client, condition) for _ in range(WARM_UP_SUBMISSIONS + SUBMISSIONS)]
        return Latency(*(round(median(each), 1) for each in zip(*samples[WARM_UP_SUBMISSIONS:], strict=True)))

    def _time_job(self, client: http.client.HTTPConnection, condition: Condition) -> Latency:
        """Submit a job, wait for its start, and then leave time for its result to be committed."""
        body = json.dumps({"namespace": "bench", "id": next(self._ids), "call": {"task": "bench.canary"}}).encode()
        earlier, sent_s = len(self.start_times_s()), time.time()
        client.request("POST", "/v1/jobs", body, self.voters.change_headers())
        reply = json.load(client.getresponse())
        returned_s = time.time()
        if not reply.get("created"):
            raise Failed(f"a job was not created: {reply}")
        (started_s,) = self.voters.processes.wait_for("the job to start", lambda: self.start_times_s()[earlier:])
        time.sleep((30 + 4 * sum(condition)) / MS)
        return Latency(MS * (returned_s - sent_s), MS * (started_s - sent_s))

    def schedule_starts(self, per_s: int, seconds: float) -> float:
        """Schedule evenly spaced runs that record their start times; return the Unix time of the first."""
        first_s = time.time() + 1
        times = (timestamp(first_s + n / per_s) for n in range(round(per_s * seconds)))
        fields = {"namespace": "bench", "call": {"task": "bench.canary"}}
        self.product.apply_schedules([{"name": next(self._ids), "at": at, **fields} for at in times])
        return first_s

    def start_times_s(self) -> list[float]:
        """Return the Unix time at which each run of `bench.canary` started."""
        return [float(line.split()[1]) for line in self._starts.read_text(encoding="ascii").split("\n")[:-1]]


def burst_size(task: Task, slots: int, condition: Condition) -> int:
    """Return a number of jobs that takes roughly `BURST_S`. It does not depend on the system under test."""
    cycle_ms = task.duration_ms + 20 + 5 * sum(condition)
    return round(BURST_S * min(slots * MS / cycle_ms, MAX_EXPECTED_PER_S))


@contextmanager
def running(
    folder: Path, slots: int = DEFAULT_SLOTS, build: Build = CHECKOUT, worker: Sequence[str] = noop_tasks.WORKER
) -> Iterator[Rig]:
    """Start the cluster and its worker in a new `folder`, and always stop them on exit."""
    with runners.running(folder, runners.Setup(build, tls=True, rate_limit=RATE_LIMIT, delayed=True)) as voters:
        yield Rig(voters, slots, worker)
        voters.processes.kill("worker", *voters.ports)  # graceful shutdowns would wait for each other
