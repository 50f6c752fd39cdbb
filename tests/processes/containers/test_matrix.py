"""What each container event does to a long job of each engine. Effects are counted from a file."""

import os
import signal
import sys
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import pytest

from fencepost.worker.engine.linux import host
from tests.processes.containers.harness import ENGINES, PROGRAMS, engines_of, running_site
from tests.support.pid_namespaces import children, in_kubelet_container
from tests.support.processes import HANG_S, wait_for
from tests.support.side_effects import release_jobs

pytestmark = pytest.mark.processes

PAUSE = [sys.executable, "-Sc", "import signal; signal.signal(signal.SIGCHLD, signal.SIG_IGN); signal.pause()"]


@dataclass(frozen=True)
class Result:
    """A run's final state, the states of its attempts, and its effects."""

    state: str
    attempts: list[str]
    effects: list[str]


CLEANED_UP = Result("Quiesced", ["Quiesced"], ["start", "cleanup"])
QUIESCED = Result("Quiesced", ["Quiesced"], ["start"])
UNKNOWN = Result("Unknown", ["Unknown"], ["start"])
AFTER_STOP = {
    "command": CLEANED_UP,
    "command-ignoring": QUIESCED,
    "async": CLEANED_UP,
    "cooperative": CLEANED_UP,
    "isolated": CLEANED_UP,
    "isolated-ignoring": QUIESCED,
    "blocking": QUIESCED,
}


def results(site, program, *states):
    found = {}
    for engine in engines_of(program):
        run = site.wait_for_state(engine, *states)
        found[engine] = Result(run["state"], [each["state"] for each in run["attempts"]], site.effects(engine))
    return found


def stop_and_replace(folder, program, *, grace_s, **timing):
    """Send SIGTERM, and SIGKILL after `grace_s`; discard the disk and start another container."""
    with running_site(folder, **timing) as site:
        with site.container(PROGRAMS[program]) as old:
            site.start_jobs(engines_of(program))
            old.terminate()
            assert old.wait(grace_s) is not None, site.cluster.log("worker").read_text()
        site.discard_disk()
        release_jobs(folder)
        with site.container(PROGRAMS[program]):
            return results(site, program, "Succeeded", "Failed", "Quiesced", "Unknown")


def kill_and_restart(folder, program):
    """Kill the container, and restart it on its volume until the kernel reuses the namespace's number."""
    with running_site(folder) as site:
        with site.container(PROGRAMS[program]) as old:
            site.start_jobs(engines_of(program))
            number = old.namespace.stat().st_ino

        def restart():
            with site.container(PROGRAMS[program]) as new:
                return new.namespace.stat().st_ino == number and results(site, program, "Quiesced")

        return wait_for("the same number", restart)


def kill_and_restart_unconfirmed(folder, program):
    """The same while something keeps the empty namespace in existence, so that nothing confirms its end."""
    with running_site(folder) as site, site.container(PROGRAMS[program]) as old, old.namespace.open():
        site.start_jobs(engines_of(program))
        old.kill()
        return restart_without_proof(site, program)


def kill_worker_only(folder, program):
    """Kill a worker whose container lives on with its jobs, and start another container on the same volume."""
    with running_site(folder) as site, site.container(PAUSE) as pod:
        with site.container(PROGRAMS[program], pod):
            site.start_jobs(engines_of(program))
        return restart_without_proof(site, program)


def restart_without_proof(site, program):
    with site.container(PROGRAMS[program]):
        results(site, program, "Unknown", "Quiesced")
        wait_for_rechecks(site)
        for engine in ("command", "isolated"):  # their supervisors may be alive
            assert "in another container" in site.run(engine)["attempts"][0]["evidence"]
        return results(site, program, "Unknown", "Quiesced")


def wait_for_rechecks(site):
    """Return once the worker has checked its lost attempts again, and the voter has recorded whatever it found."""
    (checked := site.folder / "checked").unlink(missing_ok=True)
    wait_for("a check of the lost attempts", checked.exists)


def kill_orphans(pod):
    for orphan in children(pod.init):
        for pid in (orphan, *(each.pid for each in host.descendants(host.key_of(orphan)))):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


def kill_and_restart_in_pod(folder, program):
    """Kill the worker in a PID namespace that outlives it, and only later its other processes."""
    with running_site(folder) as site, site.container(PAUSE) as pod:
        with site.container(PROGRAMS[program], pod):
            site.start_jobs(engines_of(program))
        with site.container(PROGRAMS[program], pod):
            site.wait_for_state("blocking", "Unknown", "Quiesced")
            wait_for_rechecks(site)
            assert site.run("blocking")["state"] == "Unknown", "the daemon that it started is still running"
            kill_orphans(pod)
            return results(site, program, "Quiesced")


EVENTS = {
    "short-drain": (partial(stop_and_replace, grace_s=HANG_S, drain_s=0.1, flush_s=10), AFTER_STOP),
    "stop-30s": (partial(stop_and_replace, grace_s=30), AFTER_STOP),
    "stop-10s": (partial(stop_and_replace, grace_s=10, termination_grace_s=10), AFTER_STOP),
    "kill": (kill_and_restart, dict.fromkeys(ENGINES, QUIESCED)),
    "kill-in-pod": (kill_and_restart_in_pod, dict.fromkeys(ENGINES, QUIESCED)),
    "kill-unconfirmed": (kill_and_restart_unconfirmed, dict.fromkeys(ENGINES, UNKNOWN)),
    "kill-worker-only": (kill_worker_only, dict.fromkeys(ENGINES, UNKNOWN)),
}
GATE = [("short-drain", "init")]
EXHAUSTIVE = [
    *(("stop-30s", program) for program in PROGRAMS),
    ("stop-10s", "pid-1"),
    ("kill-in-pod", "pid-1"),
    ("kill-unconfirmed", "pid-1"),
    ("kill-worker-only", "pid-1"),
]
EXCLUSIVE = [("kill", "pid-1"), ("kill", "embedded")]
"""These wait for the kernel to reuse a namespace's number, which another test's container could take."""


@pytest.mark.parametrize(
    ("event", "program"),
    [
        *GATE,
        *(pytest.param(*each, marks=pytest.mark.exhaustive) for each in EXHAUSTIVE),
        *(pytest.param(*each, marks=pytest.mark.exclusive) for each in EXCLUSIVE),
    ],
)
def test_each_engine(tmp_path, event, program):
    scenario, expected = EVENTS[event]
    if expected is AFTER_STOP and program == "embedded":
        expected = {**expected, "blocking": UNKNOWN}  # it cannot end its application's threads
    assert scenario(tmp_path, program) == {each: expected[each] for each in engines_of(program)}


@pytest.mark.parametrize("privileged", [False, True])
def test_a_sidecar_prevents_a_proof_only_if_a_job_could_have_entered_it(tmp_path, privileged):
    def start(name, argv):
        return site.container(in_kubelet_container(name, argv, privileged=privileged), pod)

    with running_site(tmp_path) as site, site.container(PAUSE) as pod:
        with start("worker/aa", PROGRAMS["pid-1"]):
            site.start_jobs(["blocking"])
        with start("proxy/cc", ["setpriv", "--reuid=65534", "sleep", "600"]), start("worker/bb", PROGRAMS["pid-1"]):
            site.wait_for_state("blocking", "Unknown", "Quiesced")
            wait_for_rechecks(site)
            (attempt,) = site.run("blocking")["attempts"]
            assert attempt["state"] == "Unknown", "the daemon that it started is still running"
            assert "such as a sidecar" in attempt["evidence"]
            assert attempt["worker_pod"]["container"] == "worker"
            kill_orphans(pod)
            if privileged:
                wait_for_rechecks(site)
                wait_for_rechecks(site)
            site.wait_for_state("blocking", "Unknown" if privileged else "Quiesced")
        assert ("sidecars_prevent_proof" in site.cluster.log("worker").read_text()) is privileged
