"""A command's output is readable through any voter, during and after its run."""

import shutil
from pathlib import Path

import pytest

from tests.support.processes import running_cluster, wait_for
from tests.support.side_effects import WAIT_FOR_RELEASE, command_schedule, release_jobs

pytestmark = [pytest.mark.processes, pytest.mark.timeout(240)]


def test_output_is_readable_during_and_after_a_run_while_its_worker_is_up(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster:
        script = f"echo begun; echo trouble >&2; {WAIT_FOR_RELEASE}; echo done"
        cluster.apply(command_schedule("noisy", script, every="1h"))
        assert cluster.call("trigger", "test/noisy").returncode == 0
        (run_id,) = [run["run_id"] for run in cluster.runs()]
        wait_for("its first line", lambda: cluster.call("logs", run_id).stdout == "begun\n")
        assert cluster.call("logs", run_id, "--stderr").stdout == "trouble\n"
        release_jobs(tmp_path)
        whole = cluster.call("logs", run_id, "-f")
        assert (whole.stdout, whole.stderr) == ("begun\ndone\n", "trouble\n")
        cluster.kill("worker")
        away = cluster.call("logs", run_id)
        assert (away.returncode, away.stdout) == (1, "")
        assert "did not respond" in away.stderr or "out of contact" in away.stderr
        assert f"output/*/{run_id}.1/" in away.stderr


def test_lost_output_is_never_reported_as_nothing_written(tmp_path):
    def trigger(name):
        done = cluster.call("trigger", f"test/{name}", "--wait")
        assert done.returncode == 0
        return done.stderr

    with running_cluster(tmp_path, voters=1) as cluster:
        for name, script in (("pay", "echo paid"), ("quiet", "true")):
            cluster.apply(command_schedule(name, script, every="365d"))
        trigger("pay")
        assert cluster.call("logs", "test/pay").stderr == ""
        (output,) = tmp_path.glob("**/output")
        shutil.rmtree(output)
        assert "5 bytes of stdout are no longer on the worker's disk" in cluster.call("logs", "test/pay").stderr

        output.symlink_to(output)  # not even root can read or write it
        loss = "output could not be stored on the worker"
        assert loss in trigger("pay")
        assert cluster.call("logs", "test/pay").stderr.startswith(f"fencepost: attempt 1: {loss}")
        assert b"output_not_stored" in cluster.log("worker").read_bytes()

        output.unlink()
        trigger("quiet")
        assert cluster.call("logs", "test/quiet").stderr == "fencepost: attempt 1 wrote nothing\n"
