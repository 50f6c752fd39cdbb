"""What a real worker keeps on its disk: bounded output, and no arguments of pruned runs."""

import os
import subprocess
from contextlib import suppress
from random import Random

import pytest

import fencepost
from fencepost.process.system import SystemClock
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.ledger.copies import open_instance
from tests.support.processes import STABLE_OWNER, Cluster, events, running_cluster, wait_for
from tests.support.side_effects import RECORD_LAUNCH, command_schedule, launches

pytestmark = pytest.mark.processes

TASKS = """
import fencepost


@fencepost.task("quiet", isolation="process")
def quiet(run, card):
    pass


@fencepost.task("loud", isolation="process")
def loud(run, card):
    print(card * 40_000)
    raise ValueError(card)


@fencepost.task("echo")
def echo(run, card):
    return card
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("disk")
    cluster = Cluster(folder, voters=1).set_timing(poll_s=0.5, sweep_s=0.5, linger_s=1, **STABLE_OWNER)
    cluster.set_timing("worker", retention_s=0.5, prune_every_s=0.5)
    config = cluster.dir / "worker.toml"
    config.write_text("max_output_mib = 1\n" + config.read_text())
    (folder / "cards.py").write_text(TASKS)
    try:
        cluster.start_voters()
        cluster.start("worker", options=["--tasks", "cards"])
        yield cluster
    finally:
        cluster.stop()


def finish(cluster, task, card, **options):
    with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
        job = client.submit(task, namespace="shop", args={"card": card}, id=f"{task}-{len(card)}", **options)
        wait_for("the job to finish", lambda: job.status().state in {"Succeeded", "Failed"})
        return job.status().run_id


def files_with(cluster, text):
    found = []
    for path in (cluster.dir / "data" / "worker1").rglob("*"):
        with suppress(FileNotFoundError, IsADirectoryError):
            found += [path.name] * (text.encode() in path.read_bytes())
    return found


def test_arguments_leave_the_disk_when_the_attempt_finishes(cluster):
    finish(cluster, "quiet", "card-4000")
    wait_for("the request to be deleted", lambda: not files_with(cluster, "card-4000"))


def test_logs_says_that_the_oldest_output_was_evicted(cluster):
    oldest, newest = (finish(cluster, "loud", card) for card in ("a" * 15, "b" * 16))
    wait_for("the eviction", lambda: "evicted" in cluster.cli("logs", oldest).stderr)
    assert "b" * 640_000 in cluster.cli("logs", newest).stdout


@pytest.mark.timeout(240)
def test_no_file_quotes_the_arguments_of_a_pruned_run(cluster):
    for task in ("loud", "echo"):
        finish(cluster, task, "card-5111", retention=10, required=False)
    assert {"out", "err", "ledger.db-wal"} <= set(files_with(cluster, "card-5111"))
    wait_for("the runs to be pruned", lambda: not files_with(cluster, "card-5111"), within_s=180)


@pytest.mark.host
@pytest.mark.timeout(300)
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to mount a small file system")
@pytest.mark.parametrize(
    ("size", "cause"), [("size=112m", "low disk space"), ("size=1g,nr_inodes=280", "few free inodes")]
)
def test_a_worker_with_default_limits_outlasts_a_small_disk(tmp_path, size, cause):
    made = Cluster(tmp_path, voters=1).set_timing(**STABLE_OWNER)
    (data_dir := made.dir / "data" / "worker1").mkdir(parents=True, exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"{size},mode=700", "none", data_dir], check=True)
    script = f"head -c 1000000 /dev/zero | tee /dev/stderr; {RECORD_LAUNCH}"  # ten files, 2 MB
    try:
        with running_cluster(tmp_path, made=made) as cluster:
            cluster.apply("".join(command_schedule(f"chatty{n}", script) for n in range(2)))
            wait_for("more output than fits", lambda: launches(tmp_path, "chatty0").total() >= 35, within_s=240)
            (_, first, _), *_ = launches(tmp_path, "chatty0")
            assert "evicted" in cluster.cli("logs", first).stderr
            assert [each["why"] for each in events(cluster, "worker", "evicting the oldest job output")] == [cause]
            assert events(cluster, "worker", "output_not_stored") + events(cluster, "worker", "disk_full") == []
    finally:
        subprocess.run(["umount", "--lazy", data_dir], check=True)


@pytest.mark.host
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to mount a small file system")
def test_a_full_disk_is_freed_of_the_output_that_a_scale_down_left(tmp_path):
    made = Cluster(tmp_path, voters=1).set_timing(**STABLE_OWNER)
    (config := made.dir / "worker.toml").write_text("copies = true\n" + config.read_text())
    (data_dir := made.dir / "data" / "worker1").mkdir(parents=True, exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=112m,mode=700", "none", data_dir], check=True)
    try:
        options = {"credential": "worker1", "clock": SystemClock(), "randomness": Random(1)}
        instances = [open_instance(data_dir, **options) for _ in range(2)]
        for ledger, _ in instances:
            ledger.close()
        unused = max(folder for _, folder in instances)  # a starting instance takes the first
        for number in range(100):
            (directory := OutputFolder(unused / "output").directory(f"r{number}", 1)).mkdir(parents=True)
            (directory / "out").write_bytes(bytes(1 << 20))
        with running_cluster(tmp_path, made=made) as cluster:
            cluster.apply(command_schedule("once", RECORD_LAUNCH, every="1h"))
            assert cluster.cli("trigger", "test/once").returncode == 0
            wait_for("a launch, which needs free space", lambda: launches(tmp_path, "once"))
            assert (directory / "out").exists(), "the newest output fits"
    finally:
        subprocess.run(["umount", "--lazy", data_dir], check=True)
