"""The outcome table with real voters, workers, tasks and commands, also across releases."""

import os
import shutil
import signal
from contextlib import contextmanager
from itertools import product
from typing import NamedTuple

import pytest

from fencepost import Client
from tests.support.processes import HANG_S, ROOT, STABLE_OWNER, Cluster, wait_for

pytestmark = [pytest.mark.processes]

TIMEOUT_S = 8
"""Long enough for an interpreter to start on a loaded host."""
SCHEDULE = """
[[schedule]]
namespace = "test"
name = "{name}"
every = "365d"
retry = {{ attempts = 2, backoff = "1h", max = "1h" }}
{target}
"""


class State(NamedTuple):
    run: str
    attempt: str
    reason: str | None
    reported_result: str | None = None


SUCCEEDED = State("Succeeded", "Succeeded", None)
POSSIBLY_COMPLETE = State("Cancelled", "Cancelled", "possibly_complete", "succeeded")
IN_FLIGHT = State("Cancelled", "Cancelled", "possibly_complete")
GAVE_UP = State("Cancelled", "Cancelled", "stopped_early", "failed")
INTERRUPTED = State("Quiesced", "Quiesced", "interrupted", "succeeded")
INTERRUPTED_IN_FLIGHT = State("Quiesced", "Quiesced", "interrupted")
CUT_OFF = State("Quiesced", "Quiesced", "interrupted")
TASKS = {
    "finishes": {"cancel": SUCCEEDED, "timeout": SUCCEEDED, "shutdown": SUCCEEDED},
    "raises": {"cancel": GAVE_UP, "timeout": CUT_OFF, "shutdown": CUT_OFF},
    "returns": {"cancel": POSSIBLY_COMPLETE, "timeout": INTERRUPTED, "shutdown": INTERRUPTED},
    "abandons": {"cancel": IN_FLIGHT, "timeout": INTERRUPTED_IN_FLIGHT, "shutdown": INTERRUPTED_IN_FLIGHT},
}


class Case(NamedTuple):
    kind: str
    reaction: str
    cause: str

    @property
    def name(self):
        return "-".join(self)

    @property
    def target(self):
        if self.kind == "command":
            trap = "trap 'exit 0' TERM; " if self.reaction == "returns" else ""
            key, work = "command", f'command.shell = "{trap}echo $$ >> {self.name}.started; sleep 600 & wait"'
        else:
            reaction = "" if self.kind == "leaves-thread" else f', reaction = "{self.reaction}"'
            key, work = "call", f'call.task = "stop.{self.kind}"\ncall.args = {{ name = "{self.name}"{reaction} }}'
        return work + (f'\n{key}.timeout = "{TIMEOUT_S}s"' if self.cause == "timeout" else "")


KINDS = ("blocking", "async", "blocking-isolated", "async-isolated")
EXPECTED = {
    **{
        Case(kind, reaction, cause): TASKS[reaction][cause]
        for kind, reaction, cause in product(KINDS, TASKS, ("timeout", "cancel", "shutdown"))
        if (kind, reaction) != ("async", "finishes")
    },
    Case("command", "returns", "cancel"): POSSIBLY_COMPLETE,
    Case("command", "returns", "timeout"): INTERRUPTED,
    Case("command", "raises", "cancel"): GAVE_UP,
    Case("command", "raises", "timeout"): CUT_OFF,
    Case("leaves-thread", "finishes", "timeout"): SUCCEEDED,
    Case("leaves-thread", "finishes", "none"): SUCCEEDED,
}


@contextmanager
def stop_cluster(folder):
    """Run a voter, and a worker with the tasks of `stop_app`."""
    cluster = Cluster(folder, 1).set_timing(**STABLE_OWNER)
    config = cluster.dir / "worker.toml"
    config.write_text("slots = 64\n" + config.read_text().replace("\nslots", "\n#slots"))
    cluster.set_timing("worker", drain_s=0.1, flush_s=30)
    shutil.copy(ROOT / "tests" / "support" / "stop_app.py", folder)
    try:
        cluster.start_voters()
        cluster.start("worker", options=["--tasks", "stop_app"])
        yield cluster
    finally:
        cluster.stop()


def launches(cluster, case):
    path = cluster.folder / f"{case.name}.started"
    return [int(pid) for pid in path.read_text().split()] if path.exists() else []


def start(cluster, cases):
    with Client.from_config(cluster.dir / "operator.toml") as client:
        runs = {case: client.trigger(f"test/{case.name}").run_id for case in cases}
    wait_for("the launches", lambda: all(launches(cluster, case) for case in cases))
    return runs


def run_cases(cluster, cases):
    """Start each case, stop it by its cause, and return its run. The worker is shut down at the end."""
    cluster.apply("".join(SCHEDULE.format(name=case.name, target=case.target) for case in cases))
    runs = start(cluster, [case for case in cases if case.cause == "timeout"])  # first, so that they start in time
    runs |= start(cluster, [case for case in cases if case.cause != "timeout"])
    for case, run_id in runs.items():
        if case.cause == "cancel":
            assert cluster.cli("cancel", run_id).returncode == 0
        elif case.cause == "shutdown" and case.kind.endswith("isolated"):
            os.kill(launches(cluster, case)[0], signal.SIGTERM)
    until_shutdown = {runs[case] for case in cases if case.cause == "shutdown" and not case.kind.endswith("isolated")}
    running = ("Active", "Cancelling")
    wait_for(
        "the stops", lambda: {run["run_id"] for run in cluster.runs() if run["state"] in running} == until_shutdown
    )
    worker = cluster.processes.pop("worker")
    worker.terminate()
    assert worker.wait(HANG_S) == 0
    assert [case for case in cases if len(launches(cluster, case)) != 1] == []
    return {case: cluster.json("show", run_id) for case, run_id in runs.items()}


def state_of(run):
    (attempt,) = run["attempts"]
    return State(run["state"], attempt["state"], attempt["reason"], run.get("reported_result"))


def assert_rerun_needs_override_only_after_success(cluster, runs):
    for case, run in runs.items():
        needs_override = case.reaction != "raises"
        plain = cluster.cli("rerun", run["run_id"])
        assert (plain.returncode != 0, "--succeeded" in plain.stderr) == (needs_override,) * 2, plain.stderr


def test_each_reaction_to_each_stop_request(tmp_path):
    with stop_cluster(tmp_path) as cluster:
        runs = run_cases(cluster, list(EXPECTED))
        assert {case: state_of(run) for case, run in runs.items()} == EXPECTED
        assert sorted((tmp_path / "buffered").read_text().split()) == sorted(
            case.name for case in EXPECTED if case.kind != "command"
        )
        assert all(run["started"] for run in runs.values() if run["state"] == "Cancelled")
        assert "left running: thread" in runs["leaves-thread", "finishes", "none"]["attempts"][0]["evidence"]
        assert_rerun_needs_override_only_after_success(cluster, runs)


def test_a_task_that_outlasts_its_timeout_is_unknown_until_its_late_result(tmp_path):
    case = Case("hangs", "released", "timeout")
    with stop_cluster(tmp_path) as cluster:
        cluster.apply(SCHEDULE.format(name=case.name, target=case.target))
        run_id = start(cluster, [case])[case]
        wait_for("the unconfirmed stop", lambda: cluster.json("show", run_id)["state"] == "Unknown", within_s=120)
        assert "stop_app.py:" in cluster.json("show", run_id)["attempts"][0]["evidence"]
        (tmp_path / "released").touch()
        wait_for("the late result", lambda: cluster.json("show", run_id)["state"] == "Succeeded")
        assert len(launches(cluster, case)) == 1
