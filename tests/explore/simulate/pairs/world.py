"""The parts of a pair plan's cluster that report to the oracle: the workers' connections, the task and the listings."""

from dataclasses import dataclass

from fencepost.cluster.http.auth import Principal
from fencepost.runner.management.api.alerts.condition_monitor import monitor_conditions
from fencepost.worker.protocol import Answers, ConfirmStopped, Finish, NotOwner, Quiet
from tests.explore.simulate.bank.charges import PAYS, call_async
from tests.explore.simulate.jobs.work import Application
from tests.explore.simulate.jobs.worker_host import permit_requests
from tests.explore.simulate.operations.cluster import Cluster
from tests.explore.simulate.operations.timetable import seconds, timestamp
from tests.explore.simulate.pairs.history import History
from tests.explore.simulate.pairs.oracle import TASK
from tests.explore.simulate.pairs.project import NAMESPACE, WEBHOOK_NAMESPACE


class PartitionedCluster(Cluster):
    """A cluster that distrusts long outages, and from which workers can be cut off.

    Attributes:
        cut_off: by worker, an event that is set when it reconnects.
    """

    def __init__(self, plan, tasks, timing):
        super().__init__(plan, tasks, timing, trusts_any_outage=False)
        self.cut_off, self.oracle, self._monitor = {}, None, None

    @property
    def is_monitored(self):
        return self._monitor is not None

    def monitor(self):
        """Evaluate conditions from now on. That would double the cost of the plans that need no page."""
        if self._monitor is not None:
            self._monitor.cancel()
        self.management.bearers.set_local([(Principal("w1", "worker"), b"0123456789abcdef" * 4)])
        self._monitor = self._tasks.create_task(monitor_conditions(self.management))

    async def start(self):
        await super().start()
        if self.is_monitored:
            self.monitor()

    def stop(self):
        super().stop()
        if self.is_monitored:
            self._monitor.cancel()

    def _create_admission(self, **parts):
        self.oracle.contact_lost()
        return _Listener(self, super()._create_admission(**parts))


class _Listener:
    """Shows the oracle what reaches the owner. The requests of a worker that is cut off hang, and then fail."""

    def __init__(self, cluster, admission):
        self._cluster, self._admission, self._oracle = cluster, admission, cluster.oracle

    def __getattr__(self, method):
        async def handle(principal, message):
            if principal.name not in self._cluster.cut_off:
                reply = await self._deliver(method, principal, message)
            if (reconnected := self._cluster.cut_off.get(principal.name)) is None:
                return reply
            await reconnected.wait()
            return NotOwner(None, [])

        return handle

    async def _deliver(self, method, principal, message):
        for row in message.held if method == "poll" else ():
            self._oracle.listed(row.run_id, row.attempt)
        for request in permit_requests(method, message):
            self._oracle.permit_requested(request.binding.run_id)
        reply = await getattr(self._admission, method)(principal, message)
        for report in message.items if method == "reports" and isinstance(reply, Answers) else ():
            self._oracle.reported(report.run_id, report.attempt, _result_of(report))
        return reply


def _result_of(report):
    match report:
        case Finish():
            return "succeeded" if report.succeeded else "failed"
        case ConfirmStopped():
            return report.result
        case Quiet(interrupted=interrupted) if interrupted:
            return interrupted.result
        case _:
            return None


class Shop(Application):
    """One task, which names its work as the oracle does.

    Attributes:
        scripts: by name, the scripts of that schedule's or job's next new works. Any other work is quick.
            In a plan with a bank, a script that names no behaviour lists charges.
        calls: by run ID, the `version` argument and the scheduled time of its latest call.
    """

    def __init__(self, now_s, observer):
        super().__init__(now_s, observer)
        self.scripts, self.calls, self._script_of = {}, {}, {}

    def tasks(self, _release):
        return ({TASK: self.pay},) * 2

    async def pay(self, run, name: str, version: int, declared: bool | None = None):
        due_s = run.instant.timestamp()
        occurrence = run.id if due_s % 60 else timestamp(due_s)  # no plan triggers on the minute
        work = name if name.startswith("job:") else f"{name} {occurrence}"
        if work not in self._script_of:
            scripts = self.scripts.get(name)
            self._script_of[work] = scripts.pop(0) if scripts else []
        self.calls[run.id], script = (version, due_s), self._script_of[work]
        if self._observer.plan.bank and not any(isinstance(each, str) for each in script):
            with self._charging(run, work, [*script, PAYS], declared) as (charge, pay):
                await call_async(charge, run, pay)
        else:
            await self.awaited(run, work, [*script, "quick"], declared)


async def _get(cluster, path, **query):
    status, body = await cluster.get(path, **query)
    assert status == 200, body
    return body


async def _list_history(cluster, namespace=NAMESPACE):
    """Return the project's runs and skip ranges, oldest first, including those from a time that was rewound."""
    rows = await cluster.list_runs(namespace=namespace, until="2100-01-01T00:00:00Z", limit="1000")
    return rows[::-1]


async def list_runs(cluster):
    return [each for each in await _list_history(cluster) if each["run_id"]]


async def read_history(cluster, *, is_clock_wrong):
    """Read lists that show one state. A commit between two of them could replace a skip with a run in only one."""
    while True:
        revision = _revision(cluster)
        rows = [*await _list_history(cluster), *await _list_history(cluster, WEBHOOK_NAMESPACE)]
        outstanding = await cluster.list_runs(outstanding="true", limit="1000")
        jobs = await _get(cluster, "/v1/jobs")
        if _revision(cluster) == revision:
            return History(rows, jobs, outstanding, is_clock_wrong=is_clock_wrong)


def _revision(cluster):
    return cluster.log.db.execute("SELECT revision FROM head").fetchone()[0]


async def list_schedules(cluster):
    return await _get(cluster, "/v1/schedules")


@dataclass(frozen=True)
class Listing:
    """The cluster as its API shows it.

    Attributes:
        skips: the ranges of skipped occurrences.
        schedules: by name.
        names: of schedules and notification rules.
        holders: the details of unfinished runs that hold an overlap slot.
        now_s: cluster time.
    """

    runs: list
    skips: list
    jobs: list
    schedules: dict
    names: frozenset
    holders: list
    now_s: float

    @classmethod
    async def read(cls, cluster):
        history = await _list_history(cluster)
        runs = [each for each in history if each["run_id"]]
        skips = [each for each in history if not each["run_id"]]
        jobs, schedules, rules = [await _get(cluster, f"/v1/{each}") for each in ("jobs", "schedules", "notify")]
        waiting = [each for each in runs if each["state"] in {"Pending", "Unknown", "Cancelling"}]
        shown = [await _get(cluster, f"/v1/runs/{each['run_id']}") for each in waiting if not each["beside"]]
        states = {each["run_id"]: each["state"] for each in waiting}
        if any(each["state"] != states[each["run_id"]] for each in shown):
            return await cls.read(cluster)  # a report came between two requests, so they describe different moments
        holders = [each | {"not_before_s": seconds(each["not_before"])} for each in shown if each["holds_slot"]]
        names = frozenset(each["name"] for each in (*schedules, *rules))
        now_s = max(cluster.now_s(), cluster.log.db.execute("SELECT now_ms FROM head").fetchone()[0] / 1000)
        return cls(runs, skips, jobs, {each["name"]: each for each in schedules}, names, holders, now_s)

    def in_state(self, *states):
        """Return the runs, and the jobs without one, that are in these states."""
        rows = (*self.runs, *(each for each in self.jobs if each["run_id"] is None))
        return [each for each in rows if each["state"] in states]
