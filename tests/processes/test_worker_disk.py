"""What a real worker keeps on its disk: bounded output, and no arguments of pruned runs."""

from contextlib import suppress

import pytest

import fencepost
from tests.support.processes import STABLE_OWNER, Cluster, wait_for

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


@pytest.mark.extended
@pytest.mark.timeout(240)
def test_no_file_quotes_the_arguments_of_a_pruned_run(cluster):
    for task in ("loud", "echo"):
        finish(cluster, task, "card-5111", retention=10)
    assert {"out", "err", "ledger.db-wal"} <= set(files_with(cluster, "card-5111"))
    wait_for("the runs to be pruned", lambda: not files_with(cluster, "card-5111"), within_s=180)
