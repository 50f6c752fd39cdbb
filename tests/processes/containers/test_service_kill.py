"""Idempotent work of each engine after its whole service is killed, with default timing."""

import signal
from contextlib import suppress

import pytest

from fencepost.worker.engine.linux import host
from tests.processes.containers.harness import PROGRAMS, running_site
from tests.processes.containers.test_matrix import PAUSE, wait_for_rechecks
from tests.support.pid_namespaces import children
from tests.support.side_effects import release_jobs

pytestmark = pytest.mark.processes

WORKER = PROGRAMS["pid-1"]
ENGINES = ("command", "isolated", "blocking")


def check_retried(site, *engines):
    """Check that the exit of the first attempt led to one retry, and that the run was never Unknown."""
    runs = [site.wait_for_attempts(engine, 2) for engine in engines]
    assert {run["attempts"][0]["reason"] for run in runs} == {"process_exited"}
    assert "Unknown" not in str([run["events"] for run in runs])
    release_jobs(site.folder)
    for engine in engines:
        site.wait_for_state(engine, "Succeeded")
        assert site.effects(engine) == ["start", "start", "done"]


def parents_first(pid):
    yield pid
    with suppress(FileNotFoundError, ProcessLookupError):  # a job's short-lived child
        for child in children(pid):
            yield from parents_first(child)


def kill_tree(root, *, spare=lambda _: False):
    """Kill parents first, so that no keeper records a result."""
    tree = [process for pid in parents_first(root) if (process := host.read_process(pid))]
    for each in tree:
        if not spare(each):
            host.send_signal(each.key, signal.SIGKILL)


def test_a_killed_process_tree_needs_nobody(tmp_path):
    with running_site(tmp_path) as site, site.container(PAUSE) as machine:
        with site.container(WORKER, machine) as worker:
            site.start_jobs(ENGINES, "idempotent = true\n")
            kill_tree(worker.init)
            worker.wait()
        # An unrelated process rules out a container proof, as on a host.
        with site.container(PAUSE, machine), site.container(WORKER, machine):
            check_retried(site, *ENGINES)


def test_a_killed_namespace_confirms_the_exit_of_tasks_but_not_of_a_command(tmp_path):
    # The open file keeps the kernel from reusing the namespace's number, which would be a host proof.
    with running_site(tmp_path) as site, site.container(WORKER) as old, old.namespace.open():
        site.start_jobs(ENGINES, "idempotent = true\n")
        old.kill()
        with site.container(WORKER):
            check_retried(site, "isolated", "blocking")
            wait_for_rechecks(site)
            assert (site.run("command")["state"], site.effects("command")) == ("Unknown", ["start"])


def test_jobs_that_outlive_their_keepers_in_another_namespace_are_not_retried(tmp_path):
    engines = ("command", "isolated")
    with running_site(tmp_path) as site, site.container(PAUSE) as old, old.namespace.open():
        with site.container(WORKER, old) as worker:
            site.start_jobs(engines, "idempotent = true\n")
            kill_tree(worker.init, spare=lambda each: b"FENCEPOST_ATTEMPT=1" in host.initial_environment(each.pid))
            worker.wait()
        with site.container(WORKER):
            for engine in engines:
                site.wait_for_state(engine, "Unknown")
            wait_for_rechecks(site)
            assert [site.run(engine)["state"] for engine in engines] == ["Unknown", "Unknown"]
            old.kill()
            site.wait_for_attempts("isolated", 2)
