"""A cluster whose voters and workers can be killed, suspended and partitioned individually."""

import http.client
import json
import signal
from collections import defaultdict
from collections.abc import Container, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from tests.processes.crash_rows.crash_points import start
from tests.processes.crash_rows.crash_worker import CONTACT_S, CrashWorker
from tests.processes.crash_rows.links import Links
from tests.support.forked import ForkedProcess
from tests.support.processes import HANG_S, Cluster, fresh_key, wait_for
from tests.support.receiver import write_secret
from tests.support.remote_engines import TOKEN, RemoteService
from tests.support.webhook_receiver import SECRET, Request, WebhookReceiver

REQUEST_TIMEOUT_S = 1.5
VOTERS_TIMING = f"claim_s = 6.0\ncontact_s = {CONTACT_S}\nrepeat_s = 0.3\nstop_grace_s = 1.0\nstop_deadline_s = 2.0"
ELECTIONS = "raft_min_s = 3.0\nraft_max_s = 4.0\nstalled_s = 60\nacquire_s = 60"  # only a scenario changes the owner


class CrashCluster:
    """A cluster with one worker per scenario."""

    def __init__(self, folder: Path, names: list[str], voters: int) -> None:
        self.folder = folder
        self.cluster = Cluster(folder, voters=voters, workers=len(names))
        self.admission_urls = [f"http://127.0.0.1:{self.cluster.base + 100 + i}" for i in range(1, voters + 1)]
        self.children: list[ForkedProcess] = []
        self.voters: dict[str, ForkedProcess] = {}
        self._token = (self.cluster.dir / "credentials" / "operator.token").read_text().strip()
        for node in self.cluster.voters:
            path = self.cluster.dir / f"{node}.toml"
            text = path.read_text()
            for number, name in enumerate(names, 1):
                principal = f'file = "credentials/worker{number}.token"\npools = '
                text = text.replace(f'{principal}["default"]', f'{principal}["{name}"]')
            path.write_text(f"{text}\n[timing]\n{VOTERS_TIMING}\n{ELECTIONS if voters > 1 else ''}\n")
        self.links = Links(self.cluster)
        self.hooks = WebhookReceiver(folder)
        self.hooks.answer = self._answer
        self.refusals: defaultdict[str, list[int]] = defaultdict(list)
        write_secret(self.cluster.dir, "key", SECRET, "test")
        write_secret(self.cluster.dir, "engine", f"Bearer {TOKEN}", "test")
        self.services = {name: RemoteService(folder, name) for name in names if name.startswith("job")}
        self.workers = {name: CrashWorker(self, number, name) for number, name in enumerate(names, 1)}

    def _answer(self, path: str, request: Request) -> int | None:
        """Respond to a webhook with the next queued refusal, or succeed once the scenario releases it."""
        name = path.strip("/")
        with (self.folder / f"{name}.effects").open("a") as effects:
            effects.write(f"{request.headers['x-attempt']}\n")
        if self.refusals[name]:
            return self.refusals[name].pop(0)
        wait_for(f"{name} to be let go", (self.folder / f"{name}.go").exists)
        (self.folder / f"{name}.ended").touch()
        return 204

    def start(self, *names: str) -> None:
        """Start voters, and wait until each is ready."""
        before = {name: self._ready_count(name) for name in names}
        for name in names:
            config = self.cluster.dir / f"{name}.toml"
            self.voters[name] = start("runner", config, self.cluster.log(name))
            self.children.append(self.voters[name])
        for name in names:
            wait_for(f"{name} to be ready", lambda name=name: self._ready_count(name) > before[name])

    def _ready_count(self, name: str) -> int:
        """Return how often a voter has logged `ready`, across restarts."""
        log = self.cluster.log(name)
        return log.read_text().count('"event": "ready"') if log.exists() else 0

    def kill(self, *names: str) -> None:
        for name in names:
            self.voters[name].kill()
        for name in names:
            self.voters[name].wait(HANG_S)

    def signal(self, number: signal.Signals, *names: str) -> None:
        for name in names:
            self.voters[name].send_signal(number)

    def wait_for_exit(self, name: str) -> int | None:
        """Wait for a voter to exit; return its exit code, or None on timeout."""
        return self.voters[name].wait(HANG_S)

    def others(self, name: str) -> list[str]:
        return [each for each in self.cluster.voters if each != name]

    def owner(self, *excluded: str) -> str:
        """Wait for an owner that is not in `excluded` and return its name."""
        return str(wait_for("an owner", lambda: next(iter(self._owning(excluded)), None)))

    def _owning(self, excluded: Container[str]) -> list[str]:
        """Return the voters that report themselves as owner."""
        asked = [name for name in self.cluster.voters if name not in excluded]
        statuses = [self._request("GET", "/v1/status", None, only=name)[1] for name in asked]
        return [each["node"] for each in statuses if each and each["owner"] == each["node"]]

    def admission_url(self, voter: str) -> str:
        return self.admission_urls[self.cluster.voters.index(voter)]

    def trigger(self, name: str) -> str:
        """Trigger a scenario's schedule and return the run ID."""
        return str(self.post("/v1/trigger", {"namespace": "test", "name": name})["run_id"])

    def one_shot(self, worker: CrashWorker, at_ms: int) -> None:
        """Change a scenario's schedule to fire once, at `at_ms`."""
        at = datetime.fromtimestamp(at_ms / 1000, UTC).isoformat()
        self.cluster.apply(self.schedules(worker.name).replace('every = "1d"', f'at = "{at}"'))

    def schedules(self, *names: str) -> str:
        """Return TOML with a pool and schedule per scenario. Each job records its attempt and waits to be released.

        Names starting with `hook` get a webhook, those starting with `job` a remote job, and the rest a command.
        """
        text = ""
        for name in names or self.workers:
            if name.startswith("hook"):
                text += self._webhook(name)
                continue
            if name in self.services:
                text += self._job(name)
                continue
            effects, go = self.folder / f"{name}.effects", self.folder / f"{name}.go"
            script = (
                f"echo $FENCEPOST_ATTEMPT >> {effects}; for i in $(seq 1000); do test -e {go} && break; sleep 0.1; done"
            )
            script += f"; touch {self.folder / name}.ended"
            text += (
                f'[[pool]]\nname = "{name}"\nlimit = 4\n[[schedule]]\nnamespace = "test"\nname = "{name}"\nevery = "1d"\n'
                f"pool = \"{name}\"\nretry = {{ attempts = 3 }}\ncommand = {{ argv = [\"sh\", \"-c\", '''{script}'''] }}\n"
            )
        return text

    def _job(self, name: str) -> str:
        """Return the TOML for a remote job scenario."""
        service = self.services[name]
        return f"""
[[pool]]
name = "{name}"
limit = 4
[[endpoint]]
namespace = "test"
name = "{name}"
url = "{service.url}"
sign_with = []
headers = {{ Authorization = {{ secret = "engine" }} }}
timeout = "5s"
[[schedule]]
namespace = "test"
name = "{name}"
every = "1d"
pool = "{name}"
retry = {{ attempts = 3, backoff = "100ms" }}
remote = {{ endpoint = "{name}", body = '{service.job_body}' }}
"""

    def _webhook(self, name: str) -> str:
        """Return the TOML for a webhook scenario."""
        return f"""
[[pool]]
name = "{name}"
limit = 4
[[endpoint]]
namespace = "test"
name = "{name}"
url = "{self.hooks.url}/{name}"
sign_with = ["key"]
[[schedule]]
namespace = "test"
name = "{name}"
every = "1d"
pool = "{name}"
retry = {{ backoff = "100ms" }}
webhook = {{ endpoint = "{name}", body = '{{"for": "ž {name}"}}' }}
"""

    def get(self, path: str, only: str | None = None) -> Any:
        """Return the body of a successful, non-stale response, or None."""
        return self._request("GET", path, None, only=only)[1]

    def post(self, path: str, body: dict[str, Any]) -> Any:
        """Retry a mutation under one key until it succeeds; return the response body."""
        key = fresh_key()
        return wait_for(f"POST {path}", lambda: self._request("POST", path, body, key)[1])

    def post_once(self, path: str, body: dict[str, Any]) -> tuple[int, Any]:
        """Ask each voter in turn for a change until one answers anything but `not done`; returns status and body."""
        return self._request("POST", path, body, fresh_key(), return_errors=True)

    def ask(self, method: str, path: str, body: dict[str, Any], key: str, *, only: str) -> tuple[int, Any]:
        """Ask one voter, once; returns status and body, 0 and None if there was no answer."""
        return self._request(method, path, body, key, only=only, return_errors=True)

    def _request(
        self,
        method: str,
        path: str,
        body: dict[str, Any] | None,
        key: str = "",
        *,
        return_errors: bool = False,
        only: str | None = None,
    ) -> tuple[int, Any]:
        """Try each voter, or `only` one, until a non-stale 200; return the last status and the body, or None for it.

        With `return_errors`, also stop at any response that is not `not_done`, and return error bodies.
        """
        status, answer = 0, None
        for i, name in enumerate(self.cluster.voters, 1):
            if only not in {None, name}:
                continue
            connection = http.client.HTTPConnection(
                "127.0.0.1", self.cluster.base + 200 + i, timeout=HANG_S if return_errors else REQUEST_TIMEOUT_S
            )
            headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
            try:
                connection.request(
                    method,
                    path,
                    json.dumps(body) if body else None,
                    headers | ({"Idempotency-Key": key} if key else {}),
                )
                reply = connection.getresponse()
                raw, status, stale = reply.read(), reply.status, reply.getheader("Fencepost-Stale")
            except OSError, http.client.HTTPException:
                continue
            finally:
                connection.close()
            answer = json.loads(raw)
            if return_errors and answer.get("certainty") != "not_done":
                return status, answer
            if status == 200 and stale is None:
                return status, answer
        return (status, answer) if return_errors else (status, None)

    def close(self) -> None:
        """Kill all processes and close the proxies."""
        for worker in self.workers.values():
            worker.release_jobs()
        for child in self.children:
            child.kill()
            child.wait(HANG_S)
        for worker in self.workers.values():
            worker.proxy.close()
        for service in self.services.values():
            service.kill()
        self.links.close()
        self.hooks.close()


@contextmanager
def crash_cluster(folder: Path, names: list[str], voters: int) -> Iterator[CrashCluster]:
    """Start the voters and apply the schedules; clean up on exit."""
    harness = CrashCluster(folder, names, voters)
    try:
        harness.start(*harness.cluster.voters)
        harness.cluster.apply(harness.schedules())
        for service in harness.services.values():
            service.start()
        yield harness
    finally:
        harness.close()
