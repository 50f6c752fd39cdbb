"""Uses each feature on an input of a given size, and records the CPU time of each step. Every step checks its outcome."""

import http.client
import io
import json
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, redirect_stderr, redirect_stdout
from http import HTTPStatus
from itertools import batched
from pathlib import Path
from typing import Final, Literal, override

import fencepost
from bench.support import console
from bench.support import feature_tasks as tasks
from bench.support.figures import MS
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.rounds import Figures
from bench.support.runners import Runners
from fencepost.main import main
from fencepost.models.common import MAX_SCHEDULES
from fencepost.models.jobs import MAX_SUBMITTED, SUBMIT_JOBS

POOLS: Final[dict[str, dict[str, object]]] = {
    "mail": {"limit": 100},
    "locked": {"limit": 100, "per_group": {"limit": 1}},
    "rated": {"limit": 100, "rate": "300/s", "per_group": {"rate": "2/s"}},
    "closed": {"limit": 0, "per_group": {"limit": 1}},
}
JOBS_PER_GROUP: Final = 4
SERIAL_SHARE: Final = 5
"""Steps that run one job at a time get this many times fewer."""


class ClientSteps:
    """The steps of a Python client, real or in memory, in a namespace of their own.

    Attributes:
        cpu_ms: by step.
    """

    def __init__(self, client: fencepost.Client, size: int, cpu_s: Callable[[], float] = time.process_time) -> None:
        self._client, self._size, self._cpu_s = client, size, cpu_s
        self._namespace = f"size{size}"
        self.cpu_ms: Figures = {}

    def run(self) -> Figures:
        self._client.apply({"pools": [{"name": name, **limits} for name, limits in POOLS.items()]})
        self._use_results()
        self._use_groups()
        self._use_task_pools()
        self._use_background_work()
        self._use_retimings()
        self._use_manual_runs()
        self._use_bulk_reruns()
        return self.cpu_ms

    @contextmanager
    def _timed(self, title: str) -> Iterator[None]:
        before_s = self._cpu_s()
        yield
        self.cpu_ms[title] = round(MS * (self._cpu_s() - before_s))

    def _use_results(self) -> None:
        with self._timed("Submit jobs, and wait for each result"):
            calls = {f"price-{n}": fencepost.call(tasks.price, n) for n in range(self._size)}
            jobs = self._client.submit_many(calls, namespace=self._namespace)
            _expect("the results", [jobs[each].result() for each in calls], [2 * n for n in range(self._size)])

    def _use_groups(self) -> None:
        groups = self._size // JOBS_PER_GROUP
        for title, prefix, pool, jobs, in_groups in (
            ("Run many groups under a lock", "many", "locked", self._size, groups),
            ("Run one group under a lock", "one", "locked", self._size // SERIAL_SHARE, 1),
            ("Run many groups under rates", "rated", "rated", self._size, groups),
        ):
            with self._timed(title):
                self._submit_in_groups(prefix, pool, jobs, in_groups)
                self._finish(prefix, "Succeeded", jobs)

    def _submit_in_groups(self, prefix: str, pool: str, jobs: int, groups: int) -> None:
        calls = (fencepost.call(tasks.price, n) for n in range(jobs))
        batch = {f"{prefix}-{n}": fencepost.NewJob(call, group=f"org-{n % groups}") for n, call in enumerate(calls)}
        self._client.submit_many(batch, namespace=self._namespace, pool=pool)

    def _use_task_pools(self) -> None:
        with self._timed("Run jobs in the pool of their task"):
            self._submit_mails()
            self._finish("mail", "Succeeded", self._size)

    def _submit_mails(self) -> None:
        calls = {f"mail-{n}": fencepost.call(tasks.mail, n) for n in range(self._size)}
        self._client.submit_many(calls, namespace=self._namespace)

    def _use_background_work(self) -> None:
        with self._timed("Track the background work of one run"):
            job = self._client.submit(fencepost.call(tasks.fan_out, self._size), namespace=self._namespace, id="fan")
            _expect("the run", job.wait().state, "Succeeded")

    def _use_retimings(self) -> None:
        self._apply_schedules(later_days=0)
        for title, later_days in (("Retime schedules", 9), ("Retime them again", 17)):
            with self._timed(title):
                self._apply_schedules(later_days)
        with self._timed("List retimed schedules"):
            _expect("the schedules", len(list(self._client.schedules(namespace=self._namespace))), self._size)

    def _apply_schedules(self, later_days: int) -> None:
        for customers in batched(range(self._size), MAX_SCHEDULES, strict=False):
            self._client.apply({"schedules": [self._schedule(n, later_days) for n in customers]})

    def _schedule(self, customer: int, later_days: int) -> dict[str, object]:
        month = (time.gmtime().tm_mon + 5) % 12 + 1  # so that none falls due
        return {
            "namespace": self._namespace,
            "name": f"invoice-{customer}",
            "cron": f"{customer % 60} {customer // 60 % 24} {(customer + later_days) % 28 + 1} {month} *",
            "timezone": "America/Chicago",
            "call": {"task": "bench.price", "args": {"order": self._size * 100 + customer}},
        }

    def _use_manual_runs(self) -> None:
        """The schedule has its own namespace, so that the verdicts of jobs are timed without those of its runs."""
        name, runs = f"{self._namespace}-manual/refunds", self._size // SERIAL_SHARE
        self._client.put_schedule(name, task=fencepost.call(tasks.refund, self._size), every="30d", required=True)
        with self._timed("Trigger one failing schedule repeatedly"):
            for _ in range(runs):
                _expect("the run", self._client.wait(self._client.trigger(name).run_id).state, "Failed")
        with self._timed("Preview the verdicts of its runs"):
            _expect("the preview", self._client.rerun_many(schedule=name, dry_run=True).matched, runs)

    def _use_bulk_reruns(self) -> None:
        calls = {f"refund-{n}": fencepost.call(tasks.refund, n) for n in range(self._size)}
        self._client.submit_many(calls, namespace=self._namespace)
        self._finish("refund", "Failed", self._size)
        with self._timed("List the verdicts of failed jobs"):
            items = list(self._client.decisions(namespace=self._namespace))
            _expect("a decision for each job", len(items), self._size)
        with self._timed("Rerun them in bulk"):
            result = self._client.rerun_many(namespace=self._namespace, prefix="refund", may_have_run=True)
            _expect("the reruns", len(result.changed), self._size)
            self._finish("refund", "Failed", self._size)

    def _finish(self, prefix: str, state: Literal["Succeeded", "Failed"], jobs: int) -> None:
        """Wait for the jobs whose IDs have a prefix, and check that all have finished in a state."""
        client, namespace = self._client, self._namespace
        for unfinished in ("Pending", "Active"):
            while run := next(client.runs(namespace=namespace, prefix=prefix, state=unfinished), None):
                client.wait(run.run_id)
        _expect(f"the {state} jobs", len(list(client.jobs(namespace=namespace, prefix=prefix, state=state))), jobs)


class ClusterSteps(ClientSteps):
    """Adds the HTTP API, the CLI and the console. The CLI runs in this process, because its start would hide growth."""

    def __init__(self, client: fencepost.Client, size: int, voters: Runners) -> None:
        super().__init__(client, size, lambda: time.process_time() + voters.processes.total_live_cpu_s())
        self._voters, self._session = voters, console.sign_in(voters)

    @override
    def _submit_mails(self) -> None:
        """Name only the task, so that the owner must move each run."""
        for orders in batched(range(self._size), MAX_SUBMITTED, strict=False):
            calls = {f"mail-{n}": {"task": "bench.mail", "args": {"order": n}} for n in orders}
            jobs = [{"namespace": self._namespace, "id": job_id, "call": call} for job_id, call in calls.items()]
            self._voters.post(SUBMIT_JOBS.path, {"jobs": jobs})

    @override
    def _use_groups(self) -> None:
        super()._use_groups()
        self._submit_in_groups("waits", "closed", self._size, self._size // JOBS_PER_GROUP)
        for title, job_id in (("a result", "price-0"), ("a job behind groups", f"waits-{self._size - 1}")):
            self._get(f"Read {title}", f"/v1/job?namespace={self._namespace}&id={job_id}")
            self._call(f"`why` of {title}", f"why {self._namespace}/{job_id}")
            self._open(f"Open {title}", f"/jobs/show?namespace={self._namespace}&id={job_id}")
        self._client.cancel_many(namespace=self._namespace, prefix="waits")

    @override
    def _use_retimings(self) -> None:
        super()._use_retimings()
        files: list[Path] = []
        for customers in batched(range(self._size), MAX_SCHEDULES, strict=False):
            files.append(path := self._voters.cluster / f"{self._namespace}-{len(files)}.toml")
            path.write_text("".join(_as_toml(self._schedule(n, later_days=4)) for n in customers), encoding="utf-8")
        self._call("Retime schedules", *(f"apply -f {path} --force" for path in files))
        self._call("List retimed schedules", "schedules")
        self._open("List retimed schedules", "/schedules")

    @override
    def _use_bulk_reruns(self) -> None:
        super()._use_bulk_reruns()
        scope = f"namespace={self._namespace}"
        self._get("Read a page of verdicts", f"/v1/decisions?{scope}")
        self._open("Open the decisions", "/decisions")
        self._open("Preview a bulk rerun", f"/act/rerun-all?{scope}&prefix=refund")
        self._call("List the verdicts", f"decisions --{scope}")
        rerun = f"rerun --{scope} --prefix refund --may-have-run"
        self._call("Preview a bulk rerun", f"{rerun} --dry-run")
        # Early batches run while later ones are sent, so only the time until all have finished compares between sizes.
        with self._timed("CLI: Rerun in bulk"):
            self._run_command(rerun)
            self._finish("refund", "Failed", self._size)

    def _get(self, title: str, path: str) -> None:
        port = self._voters.ports[leader_of(self._voters)]
        with self._timed(f"HTTP: {title}"):
            _request(port, path, self._voters.operator_headers)

    def _open(self, title: str, path: str) -> None:
        with self._timed(f"Console: {title}"):
            _request(self._session.port, path, self._session.headers)

    def _call(self, title: str, *lines: str) -> None:
        with self._timed(f"CLI: {title}"):
            for line in lines:
                self._run_command(line)

    def _run_command(self, line: str) -> None:
        with redirect_stdout(io.StringIO()) as output, redirect_stderr(output):
            code = main([*line.split(), "--config", str(self._voters.cluster / "operator.toml")])
        if code != 0:
            raise Failed(f"`fencepost {line}` printed: {output.getvalue()[-800:]}")


def _as_toml(schedule: dict[str, object]) -> str:
    lines = (f"{key} = {json.dumps(value, separators=(', ', ' = '))}\n" for key, value in schedule.items())
    return "[[schedule]]\n" + "".join(lines)


def _request(port: int, path: str, headers: dict[str, str]) -> None:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=120)) as connection:
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        response.read()
    _expect(f"the status of {path}", response.status, HTTPStatus.OK)


def _expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise Failed(f"{what}: expected {wanted!r:.200}, but found {found!r:.200}")
