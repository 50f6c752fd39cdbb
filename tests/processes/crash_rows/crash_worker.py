"""One worker under test, with its own admission proxy and schedule."""

import os
import shutil
import signal
import sqlite3
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from subprocess import TimeoutExpired
from threading import Lock
from typing import TYPE_CHECKING, Any

from fencepost.worker.engine.linux import host
from tests.processes.crash_rows.admission_proxy import AdmissionProxy
from tests.processes.crash_rows.crash_points import start
from tests.support.forked import ForkedProcess
from tests.support.processes import HANG_S, wait_for

if TYPE_CHECKING:
    from tests.processes.crash_rows.crash_cluster import CrashCluster
    from tests.support.webhook_receiver import Request

CONTACT_S = 6.0
_ONE_AT_A_TIME = Lock()
WORKERS_TIMING = "poll_wait_s = 1.0\npoll_pause_s = 0.05\nbackoff_first_s = 0.05\nbackoff_most_s = 0.3\ndenied_repeat_s = 0.3\nengine_missing_s = 0.5"


class CrashWorker:
    """A scenario's worker process and proxy. Its pool and schedule are both called `name`."""

    def __init__(self, harness: CrashCluster, number: int, name: str) -> None:
        self.name = name
        self.worker_name = f"worker{number}"
        self.proxy = AdmissionProxy(harness.admission_urls)
        self.process: ForkedProcess | None = None
        self._harness = harness
        self.data = harness.cluster.dir / "data" / self.worker_name
        self._effects = harness.folder / f"{name}.effects"
        self.config = self._write_config(self.worker_name, self.data)

    def set_permit_expiry(self, grant_expiry_s: float) -> None:
        """Set the permit expiry. Call before `start`."""
        self.config = self._write_config(self.worker_name, self.data, grant_expiry_s)

    def _write_config(self, file: str, data: Path, grant_expiry_s: float = HANG_S) -> Path:
        """Write a worker configuration that connects through the proxy, and return its path."""
        path = self._harness.cluster.dir / f"{file}.{self.name}.toml"
        silent_s = 8.0 if self.name == "job-silent" else HANG_S  # only that scenario waits for this timeout
        path.write_text(
            f'name = "{self.worker_name}"\npools = ["{self.name}"]\nslots = 4\ndata_dir = "{data}"\n'
            f'admission_urls = ["http://127.0.0.1:{self.proxy.port}"]\ncredential = "credentials/{self.worker_name}.token"\n'
            'networks = ["127.0.0.0/8"]\n'
            f"[timing]\n{WORKERS_TIMING}\ngrant_expiry_s = {grant_expiry_s}\nengine_silent_s = {silent_s}\n"
        )
        return path

    def start(self, hook: str | None = None, *options: str) -> None:
        """Start the worker; `hook` is a key of `HOOKS` and `options` are CLI arguments."""
        self.process = self._spawn(self.config, hook, *options)

    def start_with_job(self, *options: str) -> str:
        """Start the worker, trigger a run and return its ID once it is accepted and launched."""
        self.start(None, *options)
        run_id = self.trigger()
        self.until_attempt(run_id, "Accepted")
        self.wait_for_launch()
        return run_id

    def start_twin(self) -> None:
        """Start a process with the same name and credential, and a ledger of its own."""
        self._spawn(self._write_config("twin", self.data.with_name(f"{self.worker_name}.twin")))

    def _spawn(self, config: Path, hook: str | None = None, *options: str) -> ForkedProcess:
        """Start a worker process and register it for cleanup."""
        process = start("worker", config, self.log, hook, self.mark, *options)
        self._harness.children.append(process)
        return process

    def lose_disk(self) -> None:
        shutil.rmtree(self.data)

    def signal_engine(self, number: signal.Signals) -> None:
        """Send a signal to the service that runs its jobs."""
        self._harness.services[self.name].signal(number)

    def signal(self, number: signal.Signals) -> None:
        assert self.process is not None
        self.process.send_signal(number)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait(HANG_S)

    def wait_for_exit(self, within_s: float = HANG_S) -> int | None:
        """Wait for the worker to exit; return its exit code, or None on timeout."""
        assert self.process is not None
        with suppress(TimeoutExpired):
            self.process.wait(within_s)
        return self.process.returncode

    @property
    def log(self) -> Path:
        return self._harness.folder / f"{self.name}.log"

    @property
    def mark(self) -> Path:
        """The file that the worker creates on reaching its crash point."""
        return self._harness.folder / f"{self.name}.mark"

    def is_out_of_contact(self) -> bool:
        """Return whether the worker has been out of contact for longer than the contact timeout."""
        workers = (self._harness.get("/v1/status") or {}).get("workers", ())
        return any(each["name"] == self.worker_name and each["last_contact_s"] > CONTACT_S + 1 for each in workers)

    def wait_until_halted(self) -> None:
        """Wait until the worker reaches its crash point."""
        wait_for(f"{self.name} to reach its crash point", self.mark.exists)

    def enable_proofs(self) -> None:
        """Set the schedule's `on_unknown` policy to `prove`."""
        text = self._harness.schedules(self.name)
        with _ONE_AT_A_TIME:  # scenarios share one schedule file
            self._harness.cluster.apply(text.replace('every = "1d"', 'every = "1d"\non_unknown = "prove"'))

    def command(self, run_id: str) -> int:
        """Return the command's PID as reported by the worker."""
        (attempt,) = self.fetch_run(run_id)["attempts"]
        return int(attempt["execution_id"].split("/")[1])

    def kill_keeper(self, run_id: str) -> None:
        """Send SIGKILL to the command's keeper (its parent process)."""
        found = host.read_process(self.command(run_id))
        assert found is not None
        os.kill(found.parent, signal.SIGKILL)

    def trigger(self) -> str:
        return self._harness.trigger(self.name)

    def cancel(self, run_id: str) -> None:
        self._harness.post("/v1/cancel", {"run_id": run_id})

    def release_jobs(self) -> None:
        """Allow this scenario's jobs to finish."""
        (self._harness.folder / f"{self.name}.go").touch()

    def job_completed(self) -> bool:
        """Return whether a launched job ran to completion."""
        return (self._harness.folder / f"{self.name}.ended").exists()

    def ledger_states(self) -> list[str]:
        """Return the state of each row of its ledger, as it is on disk."""
        with closing(sqlite3.connect(f"file:{self.data / 'ledger.db'}?mode=ro", uri=True)) as db:
            return [state for (state,) in db.execute("SELECT state FROM attempt")]

    def effects(self) -> list[int]:
        """Return the attempt of each launch, as the launched commands wrote it."""
        return [int(line) for line in self._effects.read_text().split()] if self._effects.exists() else []

    def refuse(self, *statuses: int) -> None:
        """Queue HTTP statuses for the endpoint's next responses."""
        self._harness.refusals[self.name] += statuses

    def kill_engine(self) -> None:
        """Kill (SIGKILL) the service that runs its jobs, and start it again."""
        service = self._harness.services[self.name]
        service.kill()
        service.start()

    def requests(self) -> list[Request]:
        """Return the requests that the endpoint received."""
        return self._harness.hooks.received[f"/{self.name}"]

    def tenant_effects(self) -> int:
        """Return how many effects its webhooks had on the tenant's side."""
        return [path for path, _ in self._harness.hooks.effects()].count(f"/{self.name}")

    def wait_for_launch(self, count: int = 1) -> None:
        """Wait until this scenario's jobs have recorded at least `count` launches."""
        wait_for(f"launch {count} of {self.name}", lambda: len(self.effects()) >= count)

    def fetch_run(self, run_id: str) -> dict[str, Any]:
        """Fetch a run's details."""
        return dict(wait_for("an answer", lambda: self._harness.get(f"/v1/runs/{run_id}")))

    def until(self, run_id: str, state: str, condition: Callable[[dict[str, Any]], bool] = bool) -> dict[str, Any]:
        """Wait until a run is in `state` and satisfies `condition`; return its details."""
        seen: dict[str, Any] = {}

        def found() -> dict[str, Any] | None:
            seen.update(self.fetch_run(run_id))
            return seen if seen["state"] == state and condition(seen) else None

        try:
            return dict(wait_for(f"{self.name} to be {state}", found))
        except AssertionError as fault:
            raise AssertionError(
                f"{fault}: it is {seen['state']}, {attempts(seen)}, {self.log.read_text()[-2000:]}"
            ) from None

    def until_attempt(self, run_id: str, state: str) -> None:
        """Wait until the first attempt of a run is in a state."""
        wait_for(
            f"{self.name}: {state}", lambda: [a["state"] for a in self.fetch_run(run_id)["attempts"]][:1] == [state]
        )


def attempts(shown: dict[str, Any]) -> list[tuple[str, str | None]]:
    """Return state and reason of each attempt."""
    return [(each["state"], each["reason"]) for each in shown["attempts"]]


def count_events(shown: dict[str, Any], op: str) -> int:
    """Count the run's attempt events for operation `op`."""
    return sum(event["op"] == op and event["attempt"] is not None for event in shown["events"])
