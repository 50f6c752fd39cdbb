"""A standalone worker's signals during startup, and the processes that its tasks leave behind."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from fencepost.process.dev.supervised_process import SupervisedProcess
from fencepost.worker.engine.linux import host
from tests.processes.containers.harness import PROGRAMS, WORKER, running_site
from tests.support.pid_namespaces import INIT, UNSHARE, require_pid_namespaces
from tests.support.processes import ENVIRON, FENCEPOST, HANG_S, events, wait_for
from tests.support.side_effects import release_jobs

pytestmark = pytest.mark.processes

SLOW_IMPORT = """
Path("importing").touch()
while not Path("imported").exists():
    time.sleep(0.01)
"""
RECYCLING = """
import os, signal, time, fencepost, jobs
worker = fencepost.serving("cluster/worker.toml")
worker.start()
while not os.path.exists("recycle"):
    time.sleep(0.01)
worker.stop(hand_over=True)
worker.start()
open("recycled", "w").close()
signal.pause()
"""
ORPHANS = """
import asyncio, os, subprocess
from fencepost.process.worker import orphans
from fencepost.worker.engine.linux import host

def zombies():
    return {each.pid for each in host.children(os.getpid()) if not each.alive}

async def main():
    orphans._SWEEP_S = 0.01
    assert orphans.adopt_orphans()
    popen = subprocess.Popen(["sh", "-c", "exit 3"])
    spawned = os.posix_spawn("/bin/sh", ["sh", "-c", "exit 4"], {})
    forked = os.fork() or os._exit(5)
    while len(zombies()) < 3:
        await asyncio.sleep(0.01)
    orphan = int(subprocess.check_output(["sh", "-c", "sleep 60 >/dev/null & echo $!"]))
    assert host.read_process(orphan).parent == os.getpid()
    os.kill(orphan, 9)
    while host.read_process(orphan):
        await asyncio.sleep(0.01)
    print(popen.wait(), *(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) for pid in (spawned, forked)))

asyncio.run(main())
"""


def test_orphans_are_reaped_and_other_children_keep_their_exit_status():
    done = subprocess.run(
        [sys.executable, "-c", ORPHANS], env=ENVIRON, capture_output=True, timeout=HANG_S, check=False
    )
    assert done.stdout.split() == [b"3", b"4", b"5"], done.stderr


@pytest.mark.parametrize("program", ["pid-1", pytest.param("django", marks=pytest.mark.host)])
def test_a_sigterm_during_startup_is_remembered(tmp_path, program):
    with running_site(tmp_path) as site:
        (tmp_path / "project.py").write_text('INSTALLED_APPS = ["fencepost.django", "jobs"]\n')
        with (tmp_path / "jobs.py").open("a") as module:
            module.write(SLOW_IMPORT)
        with site.container(PROGRAMS[program]) as container:
            wait_for("the import", (tmp_path / "importing").exists)
            container.terminate()
            (tmp_path / "imported").touch()
            assert container.wait() == 0
        assert events(site.cluster, "worker", "drained")


def test_a_sigterm_that_the_parent_deferred_is_remembered(tmp_path):
    with running_site(tmp_path) as site:
        argv = [*FENCEPOST, "worker", "--config", str(site.cluster.dir / "worker.toml")]
        SupervisedProcess("worker", argv, site.cluster.log("worker"), print, defers_sigterm=True).stop(HANG_S)
        assert events(site.cluster, "worker", "drained")


@pytest.mark.parametrize(
    ("script", "init", "is_warned"),
    [
        ('"$@"; true', [], True),
        ('"$@"; true', INIT, True),
        ('exec "$@"', [], False),
        ('exec "$@"', INIT, False),
        ('trap "kill $!" TERM; "$@" & wait', [], False),
    ],
)
def test_a_shell_that_keeps_sigterm_from_the_worker_is_detected(script, init, is_warned):
    require_pid_namespaces()
    probe = "from fencepost.process.worker.host_shutdown import is_behind_shell; print(is_behind_shell())"
    argv = [*UNSHARE, *init, "/bin/sh", "-c", script, "sh", sys.executable, "-c", probe]
    done = subprocess.run(argv, env=ENVIRON, capture_output=True, text=True, timeout=HANG_S, check=False)
    assert done.stdout.strip() == str(is_warned), done.stderr


@pytest.mark.parametrize("program", ["pid-1", "embedded"])
def test_a_worker_behind_a_shell_warns_at_startup(tmp_path, program):
    with running_site(tmp_path) as site, site.container(["sh", "-c", '"$@"; true', "sh", *PROGRAMS[program]]):
        wait_for("the warning", lambda: "sigterm_not_forwarded" in site.cluster.log("worker").read_text())


def test_an_embedded_worker_that_is_recycled_in_a_container_hands_over_isolated_tasks(tmp_path):
    with running_site(tmp_path, termination_grace_s=10) as site, site.container([sys.executable, "-c", RECYCLING]):
        site.start_jobs(["isolated"])
        (tmp_path / "recycle").touch()
        wait_for("the restart", (tmp_path / "recycled").exists)
        release_jobs(tmp_path)
        site.wait_for_state("isolated", "Succeeded")
        assert site.effects("isolated") == ["start", "done"]


def processes_in(folder, text):
    found = []
    for each in Path("/proc").glob("[0-9]*"):
        try:
            if (each / "cwd").readlink() == folder and text in (each / "cmdline").read_bytes():
                found.append(host.key_of(int(each.name)))
        except OSError:
            continue
    return found


def test_a_stuck_task_is_reported_after_its_daemon_is_killed_and_a_handed_over_command_survives(tmp_path):
    with running_site(tmp_path, drain_s=0.1, flush_s=4) as site, site.cluster.log("worker").open("ab") as log:

        def start():
            site.cluster.processes["worker"] = subprocess.Popen(
                [*WORKER, "--hand-over"], cwd=tmp_path, env=ENVIRON, stdout=log, stderr=log
            )
            return site.cluster.processes["worker"]

        worker = start()
        site.start_jobs(["blocking", "command"])
        assert processes_in(tmp_path, b"heartbeat")
        worker.send_signal(signal.SIGTERM)
        assert worker.wait(HANG_S) == 1
        assert processes_in(tmp_path, b"heartbeat") == []
        (attempt,) = site.run("blocking")["attempts"]
        assert (attempt["state"], attempt["reason"]) == ("Quiesced", "interrupted")
        start()
        release_jobs(tmp_path)
        site.wait_for_state("command", "Succeeded")
        assert (site.effects("command"), site.effects("blocking")) == (["start", "done"], ["start"])
