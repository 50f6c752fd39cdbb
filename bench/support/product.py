"""Drives a complete Fencepost installation, three voters and a worker, through its CLI and API."""

import math
import re
import sys
import time
import tomllib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import Any, Final

from msgspec import convert
from msgspec.structs import replace

from bench.support import builds, runners
from bench.support.delays import NO_DELAY, Condition
from bench.support.figures import MS
from bench.support.jobs import Reading, Steady
from bench.support.member import leader_of
from bench.support.processes import Failed
from bench.support.submit import submit_jobs
from bench.support.table import print_progress
from fencepost.models.jobs import JobBody

APPLY_BATCH: Final = 500  # half the limit, since a larger command could depose a busy owner
POLL_S: Final = 0.25
"""Progress polling interval. Each query costs the owner some work."""
SETTLE_S: Final = 2.0
SUBMIT_MARGIN_S: Final = 0.3
STARTUP_S: Final = 5.0  # enough for startup and the first scan of all schedules
HALF_AN_HOUR_S: Final = 1_800
TIMEOUT_S: Final = 1_800.0
CLI_TRIES: Final = 20
STUB_WORKER: Final = (builds.STUB_WORKER,)
COMMAND: Final = 'command = { argv = ["true"] }'


class Product:
    """A cluster with one worker, as a `jobs.System`."""

    def __init__(
        self,
        voters: runners.Runners,
        slots: int,
        worker: Sequence[str],
        settings: str = "",
        target: str = COMMAND,
        *,
        limit_pool: bool = True,
    ) -> None:
        """Set `slots` in worker.toml, start a worker and wait until it connects.

        Args:
            worker: Python arguments, to which the configuration path is appended.
            settings: extra lines for worker.toml.
            target: each schedule's target, as TOML.
            limit_pool: also make `slots` the default pool's limit.
        """
        self._voters = voters
        self._target = tomllib.loads(target)
        self._names = (f"s{n}" for n in count())
        self._apply_s = 0.0012  # per schedule; an estimate until measured
        self._submit_s = 0.0015  # per one-off job, likewise
        self._offered = 0
        self._stored_before_steady: tuple[int, int] | None = None
        config = set_worker_slots(voters, slots, settings)
        if worker == STUB_WORKER:
            worker = (str(voters.build.source / builds.STUB_WORKER),)
        voters.processes.start("worker", [sys.executable, *worker, str(config)])
        if limit_pool:
            voters.post("/v1/apply", {"pools": [{"name": "default", "limit": slots}]})
        self._owner = leader_of(voters)
        self._epoch = self._status()["epoch"]
        voters.processes.wait_for("the worker to connect", self.worker_count, every_s=POLL_S)

    def start_delays_ms(self, jobs_per_s: int, seconds: int) -> list[float]:
        """Run `jobs_per_s` one-second schedules for `seconds`; return each occurrence's start delay, inf if skipped."""
        names, due = self.schedule_each_second(jobs_per_s, seconds)
        sleep_until(due.stop)
        self._wait_until(lambda runs: not runs["Pending"] + runs["Active"])
        histories = [self._get_from_owner(f"/v1/runs?schedule=bench/{name}&limit=1000") for name in names]
        return [delay for runs in histories for run in runs for delay in start_delays_ms(run)]

    def schedule_each_second(self, schedules: int, seconds: int) -> tuple[list[str], range]:
        """Apply one-second schedules that start soon and last `seconds`; return their names and due Unix seconds."""
        first_s = self._earliest_due_s(schedules)
        due = range(first_s, first_s + seconds)
        return self.add_schedules(schedules, every_s=1, start=timestamp(due[0]), end=timestamp(due[-1])), due

    def add_catch_all_rule(self) -> None:
        """Apply a notification rule for all namespaces, as a production cluster has."""
        events = ["failed", "recovered", "unknown", "missed", "overdue"]
        rule = {"namespace": "*", "name": "all", "run_in": "ops", "on": events, "command": {"argv": ["true"]}}
        self._voters.post("/v1/apply", {"notify": [rule]})

    def burst_s(self, jobs: int, on_due: Callable[[], None] = lambda: None) -> float:
        """Return the seconds to finish `jobs` schedules due at once; repeat if they were applied too late."""
        due_s, goal = self._earliest_due_s(jobs), self._succeeded_count() + jobs
        self.add_schedules(jobs, at=timestamp(due_s))
        sleep_until(due_s - SUBMIT_MARGIN_S)
        on_due()
        return self._finish_burst(due_s, goal) or self.burst_s(jobs, on_due)

    def job_burst_s(self, jobs: int, task: str | None = None, condition: Condition = NO_DELAY) -> float:
        """Return the seconds to finish `jobs` one-off jobs due at once; repeat if they were submitted too late.

        `task` replaces the default target. `condition` applies once the jobs are stored, if the cluster has delays.
        """
        goal, start_s = self._succeeded_count() + jobs, time.time()
        due_s = round(start_s + SUBMIT_MARGIN_S + 1.3 * self._submit_s * jobs, 3)
        fields = {"namespace": "bench", "at": timestamp(due_s), **({"call": {"task": task}} if task else self._target)}
        submit_jobs(self._voters, (convert({**fields, "id": next(self._names)}, JobBody) for _ in range(jobs)))
        if jobs >= APPLY_BATCH or time.time() > due_s:
            self._submit_s = (time.time() - start_s) / jobs
        with self._voters.delays.applied(condition) if self._voters.delays else nullcontext():
            elapsed_s = self._finish_burst(due_s, goal)
        return elapsed_s or self.job_burst_s(jobs, task, condition)

    def _finish_burst(self, due_s: float, goal: int) -> float | None:
        """Wait for `goal` succeeded runs in total; return the seconds since `due_s`, or None if that had passed.

        Raises:
            Failed: an occurrence was skipped, which would overstate the rate.
        """
        late_s, skipped = time.time() - due_s, self.run_counts()["Skipped"]
        sleep_until(due_s)
        self._wait_until(lambda runs: runs["Succeeded"] >= goal or runs["Skipped"] > skipped)
        if self.run_counts()["Skipped"] > skipped:
            raise Failed("occurrences of a burst were skipped")
        if late_s >= 0:
            print_progress(f"  the burst was stored {late_s:.1f} s late, and will be repeated")
            return None
        return self._last_event_s() - due_s

    def last_result_s(self, jobs: int) -> float | None:
        """Return the Unix time of the last result if `jobs` runs have succeeded in total, otherwise None."""
        return self._last_event_s() if self._succeeded_count() == jobs else None

    def _last_event_s(self) -> float:
        last: str = self._get_from_owner("/v1/events?limit=1")[0]["at"]
        return datetime.fromisoformat(last).timestamp()

    def burst(self, jobs: int) -> Steady:
        """Run a burst and return its throughput and CPU cost, including the cost of applying its schedules."""
        before = self.reading()
        elapsed_s = self.burst_s(jobs)
        return replace(before.until(self.reading()), jobs_per_s=jobs / elapsed_s)

    def steady(self, offered_per_s: int, window_s: float) -> Steady:
        """Add one-second schedules up to `offered_per_s` in total; measure throughput and CPU time for `window_s`.

        The schedules keep running. The first call also records the baseline for `bytes_per_run`.
        """
        self.add_schedules(offered_per_s - self._offered, every_s=1)
        self._offered = offered_per_s
        time.sleep(SETTLE_S)
        self._stored_before_steady = self._stored_before_steady or self._voters.stored_bytes_and_runs()
        before = self.reading()
        time.sleep(window_s)
        return before.until(self.reading())

    def bytes_per_run(self) -> float:
        """Return the checkpoint's growth per run since the first `steady` load settled, including any skip records."""
        assert self._stored_before_steady is not None, "no steady load has run"
        (bytes_before, runs_before), (size, runs) = self._stored_before_steady, self._voters.stored_bytes_and_runs()
        return (size - bytes_before) / (runs - runs_before) if runs > runs_before else math.nan

    def idle_ms(self, schedules: int, seconds: float) -> dict[str, float]:
        """Apply hourly schedules due in half an hour, then return each process's CPU ms per second."""
        self.add_schedules(
            schedules, cron=f"{datetime.fromtimestamp(time.time() + HALF_AN_HOUR_S, UTC).minute} * * * *"
        )
        time.sleep(STARTUP_S)
        before = self.reading()
        time.sleep(seconds)
        after = self.reading()
        duration_s = after.at_s - before.at_s
        return {name: MS * (used - before.cpu_s[name]) / duration_s for name, used in after.cpu_s.items()}

    def owner_changed(self) -> bool:
        """Return whether the owner's epoch has changed since the worker was started."""
        return bool(self._status()["epoch"] != self._epoch)

    def reading(self) -> Reading:
        """Return the time, the number of succeeded runs, and the CPU seconds of the owner, followers and worker."""
        processes = self._voters.processes
        followers = [name for name in self._voters.ports if name != self._owner]
        roles = {"owner": self._owner, "follower 1": followers[0], "follower 2": followers[1], "worker": "worker"}
        return Reading(
            time.time(), self._succeeded_count(), {role: processes.cpu_s(name) for role, name in roles.items()}
        )

    def commit_count(self) -> int:
        """Return the number of commands that have changed the checkpoint."""
        return int(self._status()["revision"])

    def recent_start_delays_ms(self) -> list[float]:
        """Return how late each of the latest 500 runs started."""
        return [delay for run in self._get_from_owner("/v1/runs?limit=500") for delay in start_delays_ms(run)]

    def worker_count(self) -> int:
        """Return the number of workers that the owner lists."""
        return len(self._status()["workers"] or ())

    def run_counts(self) -> dict[str, int]:
        """Return the number of occurrences in each state."""
        return dict(self._status()["runs"])

    def _succeeded_count(self) -> int:
        """Fetch the number of succeeded runs from the owner."""
        return self.run_counts()["Succeeded"]

    def _status(self) -> Any:  # noqa: ANN401 - JSON
        """Fetch `/v1/status` from the owner, retrying until it responds."""
        return self._get_from_owner("/v1/status")

    def _get_from_owner(self, path: str) -> Any:  # noqa: ANN401 - JSON
        """GET JSON from the owner, retrying until it responds."""
        return self._voters.processes.wait_for(f"{path} of the owner", lambda: self._voters.get_json(self._owner, path))

    def _wait_until(self, condition: Callable[[Mapping[str, int]], bool]) -> None:
        """Poll the owner until its run counts by state satisfy `condition`; raise `Failed` after `TIMEOUT_S`."""
        self._voters.processes.wait_for("the runs to finish", lambda: condition(self.run_counts()), TIMEOUT_S, POLL_S)

    def _earliest_due_s(self, schedules: int) -> int:
        """Estimate the Unix second by which this many schedules can be applied."""
        return math.ceil(time.time() + 2 + 1.5 * self._apply_s * schedules)

    def add_schedules(self, number: int, **when: object) -> list[str]:
        """Apply `number` schedules with the API fields `when`, and return their names.

        A large batch also updates the time estimate that `_earliest_due_s` uses.
        """
        names = [next(self._names) for _ in range(number)]
        start_s = time.time()
        self.apply_schedules([{"namespace": "bench", "name": name, **when, **self._target} for name in names])
        if number >= APPLY_BATCH:  # otherwise the round trip dominates
            self._apply_s = (time.time() - start_s) / number
        return names

    def apply_schedules(self, schedules: Sequence[Mapping[str, object]]) -> None:
        """Apply schedules through the API in batches of `APPLY_BATCH`, even if their `at` passes meanwhile."""
        for first in range(0, len(schedules), APPLY_BATCH):
            self._voters.post("/v1/apply?force=true", {"schedules": schedules[first : first + APPLY_BATCH]})

    def apply(self, tables: Sequence[str]) -> None:
        """Write each batch of `APPLY_BATCH` TOML tables to bench.toml and run `fencepost apply` on it."""
        file, operator = self._voters.cluster / "bench.toml", str(self._voters.cluster / "operator.toml")
        for first in range(0, len(tables), APPLY_BATCH):
            file.write_text("\n".join(tables[first : first + APPLY_BATCH]), encoding="utf-8")
            self._call_with_retries(
                "apply", "-f", str(file), "--config", operator, "--key", runners.operation_key(time.time_ns())
            )

    @staticmethod
    def _call_with_retries(*arguments: str) -> str:
        """Run a `fencepost` command with an idempotency key, up to `CLI_TRIES` times in case load causes a failover."""
        for _ in range(CLI_TRIES - 1):
            with suppress(Failed):
                return runners.call(*arguments)
        return runners.call(*arguments)


def set_worker_slots(voters: runners.Runners, slots: int, settings: str = "") -> Path:
    """Set `slots` in the first worker's configuration, followed by any further lines, and return its path."""
    config = voters.cluster / "worker.toml"
    config.write_text(re.sub(r"(?m)^slots = \d+$", f"slots = {slots}{settings}", config.read_text(encoding="utf-8")))
    return config


def schedule(name: str, when: str, target: str = COMMAND) -> str:
    """Return the TOML table of a schedule in namespace `bench`. `when` (its trigger) and `target` are TOML lines."""
    return f'[[schedule]]\nnamespace = "bench"\nname = "{name}"\n{when}\n{target}\n'


def start_delays_ms(run: Any) -> list[float]:  # noqa: ANN401 - JSON
    """Return how late a row of `fencepost runs --json` started; inf for each occurrence that never did."""
    started = run["attempts"][0]["started_at"] if run["attempts"] else None
    if started is None:
        return [math.inf] * run.get("count", 1)
    delay = datetime.fromisoformat(started) - datetime.fromisoformat(run["scheduled_for"])
    return [delay.total_seconds() * MS]


@contextmanager
def running(
    folder: Path,
    slots: int,
    worker: Sequence[str] = STUB_WORKER,
    settings: str = "",
    target: str = COMMAND,
    *,
    tls: bool = False,
) -> Iterator[Product]:
    """Start three voters and a worker, and always stop them on exit."""
    with runners.running(folder, runners.Setup(tls=tls)) as voters:
        yield Product(voters, slots, worker, settings, target)


def sleep_until(unix_s: float) -> None:
    """Sleep until a Unix time, unless it has passed."""
    time.sleep(max(0.0, unix_s - time.time()))


def timestamp(unix_s: float) -> str:
    """Format a Unix time as RFC 3339, with milliseconds unless it is a whole second."""
    precision = "milliseconds" if unix_s % 1 else "seconds"
    return datetime.fromtimestamp(unix_s, UTC).isoformat(timespec=precision).replace("+00:00", "Z")
