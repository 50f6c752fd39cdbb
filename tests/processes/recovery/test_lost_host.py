"""A host of a fleet is destroyed with 32 jobs: one attestation recovers them, and the other host keeps working."""

import shlex
from collections import Counter

import pytest

import fencepost
from tests.support import processes
from tests.support.processes import STABLE_OWNER, Cluster, events, running_cluster, wait_for

pytestmark = pytest.mark.processes

TASKS = """
import asyncio
import os

from fencepost import Run, task


def record(effect, order):
    with open("effects", "a") as file:
        print(effect, order, file=file)


@task("ship")
async def ship(run: Run, order: int) -> None:
    record("started", order)
    while not os.path.exists("let_go"):
        await asyncio.sleep(0.2)
    record("shipped", order)


@task("convert")
async def convert(run: Run, order: int) -> None:
    if os.environ["FENCEPOST_HOST_ID"] == "broken":
        raise FileNotFoundError("/mnt/media")
    await asyncio.sleep(2)
    record("converted", order)
"""
WORDS = ("--attester", "Ada", "--statement", "The instance is terminated", "--evidence", "ticket OPS-9")


def fleet(folder, **timing):
    cluster = Cluster(folder, voters=1).set_timing(**STABLE_OWNER, **timing)
    (folder / "shop_tasks.py").write_text(TASKS)
    return cluster


def start_instances(cluster, host, count, monkeypatch):
    """Start instances with the fleet's credential and a data directory per host; return their process names."""
    shared = (cluster.dir / "worker.toml").read_text()
    names = [f"worker-{host}-{n}" for n in range(count)]
    (cluster.dir / "data" / host).mkdir(mode=0o700)
    monkeypatch.setitem(processes.ENVIRON, "FENCEPOST_HOST_ID", host)
    for name in names:
        (cluster.dir / f"{name}.toml").write_text("copies = true\n" + shared.replace("data/worker1", f"data/{host}"))
        cluster.start(name, options=("--tasks", "shop_tasks"))

    def are_connected():
        cluster.assert_running(*names)
        return [each["host"] for each in cluster.json("status")["workers"]].count(host) == count

    wait_for(f"the workers of {host}", are_connected)
    return names


def submit(cluster, task, orders, **options):
    with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
        for order in orders:
            client.submit(task, namespace="shop", id=f"Order-{order}", args={"order": order}, **options)


def effects(folder, effect):
    lines = (folder / "effects").read_text().splitlines() if (folder / "effects").exists() else ()
    return Counter(int(line.split()[1]) for line in lines if line.startswith(effect))


def test_one_attestation_recovers_32_jobs_and_spares_the_rest_of_the_fleet(tmp_path, monkeypatch):
    lost_jobs, other_jobs = range(32), range(32, 34)
    with running_cluster(tmp_path, workers=0, made=fleet(tmp_path, contact_s=5.0, poll_s=1.0)) as cluster:
        doomed = start_instances(cluster, "i-0lost", 4, monkeypatch)
        submit(cluster, "ship", lost_jobs)
        wait_for("32 starts", lambda: len(effects(tmp_path, "started")) == 32)
        (survivor,) = start_instances(cluster, "i-0well", 1, monkeypatch)
        submit(cluster, "ship", other_jobs)
        wait_for(
            "34 accepted jobs",
            lambda: sum(run["attempts"][0]["state"] == "Accepted" for run in cluster.runs() if run["attempts"]) == 34,
        )

        cluster.kill(*doomed)
        wait_for("32 Unknown runs", lambda: len(cluster.json("unknown", "--host", "i-0lost")) == 32)
        assert Counter(line["host"] for line in events(cluster, "node1", "unknown")) == {"i-0lost": 32}

        preview = cluster.cli("attest", "--host", "i-0lost", *WORDS, config="recovery.toml")
        assert (preview.returncode, "covers 32 attempts on host i-0lost" in preview.stdout) == (2, True)
        rows = shlex.split(preview.stderr.partition(" add ")[2])
        attested = cluster.cli("attest", "--host", "i-0lost", *WORDS, *rows, config="recovery.toml")
        assert (attested.returncode, attested.stdout.count("retired: ")) == (0, 4), attested.stderr
        assert Counter(run["state"] for run in cluster.runs()) == {"Quiesced": 32, "Active": 2}
        assert effects(tmp_path, "started") == Counter([*lost_jobs, *other_jobs]), "nothing was retried by itself"

        (tmp_path / "let_go").touch()
        assert attested.stdout.count("if it was not: fencepost rerun ") == 32
        assert "rerun --" not in attested.stdout, "no printed command repeats all this work unchecked"
        reran = cluster.cli("rerun", "--host", "i-0lost", "--state", "Quiesced", "--may-have-run")
        assert (reran.returncode, reran.stdout.splitlines()[-1]) == (0, "queued 32 reruns"), reran.stderr
        wait_for("all jobs to succeed", lambda: {run["state"] for run in cluster.runs()} == {"Succeeded"})
        assert cluster.processes[survivor].poll() is None
    assert effects(tmp_path, "started") == Counter([*lost_jobs, *lost_jobs, *other_jobs])
    assert effects(tmp_path, "shipped") == Counter([*lost_jobs, *other_jobs])


def test_a_broken_host_fails_at_most_5_of_100_jobs(tmp_path, monkeypatch):
    with running_cluster(tmp_path, workers=0, made=fleet(tmp_path)) as cluster:
        start_instances(cluster, "broken", 1, monkeypatch)
        start_instances(cluster, "healthy", 1, monkeypatch)
        submit(cluster, "convert", range(100), retry={"attempts": 3})
        wait_for("all jobs to finish", lambda: {run["state"] for run in cluster.runs()} <= {"Succeeded", "Failed"}, 150)
        runs = cluster.runs()
    assert sum(run["attempts"][0]["host"] == "broken" for run in runs) > 50
    assert len(effects(tmp_path, "converted")) >= 95
    assert set(effects(tmp_path, "converted").values()) == {1}
