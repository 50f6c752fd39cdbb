"""Scenarios on a real node: helpers to hold, disturb and check a run, and to record its pod's statuses."""

import json
import re
import threading
from collections import defaultdict
from contextlib import closing, contextmanager, suppress

from tests.support import pod_statuses
from tests.support.kube_api import UNREACHABLE
from tests.support.processes import HANG_S, wait_for
from tests.support.real_node import running_jobs

RETRY = 'retry.attempts = 2\nretry.backoff = "1s"\n'
WAIT = 'touch "/host/ready-$FENCEPOST_RUN_ID"; until [ -e "/host/go-$FENCEPOST_RUN_ID" ]; do sleep 0.2; done'


def exits_on_sigterm(code):
    """Return a script that runs until it is released or stopped. As PID 1, it would otherwise ignore SIGTERM."""
    return f"trap 'exit {code}' TERM; {WAIT}"


class Scenarios:
    """Adds checks to `NodeJobs`. `versions` has every watched version of each run's pods."""

    def __init__(self, jobs):
        self.jobs, self.versions = jobs, defaultdict(list)
        self.closed = threading.Event()

    def __getattr__(self, name):
        return getattr(self.jobs, name)

    def started(self, name, *containers, **options):
        """Trigger a run, and return its ID once a container has reached `WAIT` and the evidence shows it running."""
        run_id = self.trigger(name, *containers, **options)
        wait_for("the container", (self.host / f"ready-{run_id}").exists, 2 * HANG_S)
        self.wait_for_text("reported running", "show", run_id)
        return run_id

    def release(self, run_id):
        """Let a run's containers continue after `WAIT`."""
        (self.host / f"go-{run_id}").touch()

    def name_of(self, run_id):
        return self.pod(run_id)["metadata"]["name"]

    def cancel(self, run_id):
        self.cluster.cli("cancel", run_id)

    def shown(self, run_id):
        """Return the output of `show` as one line."""
        return re.sub(r"\s+", " ", self.cluster.cli("show", run_id).stdout)

    def expect(self, run_id, state, reason=None, *, starts, evidence=(), record=None):
        """Wait for a state and the pod's removal, then check the run. `starts` lists each attempt's container names."""
        self.wait_for_state(run_id, state, within_s=3 * HANG_S)
        wait_for("the pod's removal", lambda: self.pod(run_id) is None, 2 * HANG_S)
        if record and pod_statuses.IS_RECORDING:
            wait_for("the watch", lambda: self.versions[run_id][-1]["metadata"].get("deletionGracePeriodSeconds") == 0)
            pod_statuses.record(record, self.versions[run_id])
        run, shown = self.wait_for_state(run_id, state), self.shown(run_id)
        assert (run["reason"], len(run["attempts"])) == (reason, len(starts)), shown
        assert sorted(self.starts(run_id)) == [(n, name) for n, names in enumerate(starts, 1) for name in sorted(names)]
        assert [text for text in evidence if text not in shown] == [], shown
        return run

    def watch(self):
        """Fill `versions` until `closed` is set, reconnecting after an outage."""
        headers = {"Authorization": f"Bearer {self.node.admin_token}"}
        path, version = f"/api/v1/namespaces/{self.name}/pods?watch=1&timeoutSeconds=3&resourceVersion=", ""
        while not self.closed.wait(0.1):
            with suppress(ValueError, KeyError, *UNREACHABLE), closing(self.node.connection()) as connection:
                connection.request("GET", path + version, headers=headers)
                with connection.getresponse() as response:
                    for line in response:
                        version = ""  # an error, such as an expired version, restarts from the current state
                        pod = json.loads(line)["object"]
                        self.versions[pod["metadata"]["labels"]["fencepost/run-id"]].append(pod)
                        version = pod["metadata"]["resourceVersion"]


@contextmanager
def running_scenarios(node, folder, **timing):
    """Yield Scenarios whose worker has these `timing` settings."""
    with running_jobs(node, folder) as jobs:
        if timing:
            config = jobs.cluster.dir / "worker.toml"
            settings = "".join(f"timing.{key} = {value}\n" for key, value in timing.items())
            config.write_text(config.read_text().replace("timing.prune_every_s", f"{settings}timing.prune_every_s"))
            jobs.cluster.kill("worker")
            jobs.cluster.start("worker")
        scenarios = Scenarios(jobs)
        watcher = threading.Thread(target=scenarios.watch, daemon=True)
        watcher.start()
        try:
            yield scenarios
        finally:
            scenarios.closed.set()
            watcher.join()
