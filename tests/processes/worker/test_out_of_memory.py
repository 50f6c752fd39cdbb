"""Real out-of-memory kills, in a cgroup below that of the tests."""

import os
import signal
from contextlib import closing, suppress

import pytest

from fencepost.worker.engine.linux.oom_kills import find_counter
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, running_cluster, wait_for
from tests.support.production import Application

# The marker `real_node` selects hosts with cgroup v1. Version 2 allows no limit below a cgroup that has processes.
pytestmark = [pytest.mark.host, pytest.mark.real_node, pytest.mark.timeout(300)]

JOBS = """
import os, fencepost

@fencepost.task("grow")
@fencepost.task("grow-isolated", isolation="process")
def grow():
    return len(b"x" * (600 << 20))

@fencepost.task("kill")
def kill():
    os.kill(os.getpid(), 9)
"""
TARGETS = {
    "grow-command": "command.argv = ['sh', '-c', 'head -c 600M /dev/zero | tail >/dev/null']",
    "kill-command": "command.argv = ['sh', '-c', 'kill -9 $$']",
    **{name: f"call.task = '{name}'" for name in ("grow", "grow-isolated", "kill")},
}


@pytest.fixture
def cgroup():
    counter = find_counter()
    if counter is None or counter.name != "memory.oom_control" or not os.access(counter.parent, os.W_OK):
        pytest.skip("needs root and cgroup v1")
    (folder := counter.parent / f"oom-test-{os.getpid()}").mkdir()
    (folder / "memory.limit_in_bytes").write_text("300M")
    (folder / "memory.swappiness").write_text("0")
    yield folder

    def remove():
        for pid in (folder / "cgroup.procs").read_text().split():
            with suppress(ProcessLookupError):
                os.kill(int(pid), signal.SIGKILL)
        with suppress(OSError):
            folder.rmdir()
        return not folder.exists()

    wait_for("the cgroup's removal", remove)


def test_only_a_kill_by_the_kernel_is_named(tmp_path, cgroup):
    def is_named(run_id, state):
        wait_for(state, lambda: made.json("show", run_id)["state"] == state)
        wait_for("the report", lambda: state == "Quiesced" or made.json("show", run_id)["attempts"][0]["evidence"])
        return "probably ran out of memory" in made.cli("show", run_id).stdout

    made = Cluster(tmp_path, voters=1).set_timing(**STABLE_OWNER)
    line = (
        f"sh -c 'echo 0 > {cgroup}/cgroup.procs && exec fencepost worker --config {made.dir}/worker.toml --tasks jobs'"
    )
    head = "[[schedule]]\nnamespace = 'test'\nevery = '365d'"
    with running_cluster(tmp_path, workers=0, made=made), closing(Application(made, tmp_path / "app")) as app:
        app.write({"jobs.py": JOBS})
        worker = app.start_worker(line)
        made.apply("".join(f"{head}\nname = '{name}'\n{target}\n" for name, target in TARGETS.items()))
        for name in ("grow-command", "grow-isolated", "kill-command"):
            assert is_named(app.trigger(f"test/{name}"), "Quiesced") is name.startswith("grow")
        for name in ("grow", "kill"):
            run_id = app.trigger(f"test/{name}")
            assert worker.wait(HANG_S) == -signal.SIGKILL
            worker = app.start_worker(line)
            assert is_named(run_id, "Unknown") is name.startswith("grow")
