"""A cluster that an earlier release stopped under load loses no acknowledged work on this build, and repeats none.

The jobs append their IDs to a file, which is the evidence. The voters in `folders.tar.xz` were idle and stopped
cleanly, and their worker was killed, so each release's real build supplies the other cases here.
"""

import json
import shutil
from datetime import datetime, timedelta

import pytest

from fencepost import Client
from tests.support.processes import Cluster, wait_for
from tests.support.releases import CLUSTER_VERSIONS, release_build
from tests.support.shifted_clock import shift_clock
from tests.upgrades.busy_cluster import MIN_ACKNOWLEDGED, effects, running_build, stop_under_load, unapplied_entries
from tests.upgrades.saved_folders import adopt_cluster_id, continued, unpack

WITH_TASKS = ("--tasks", "busy")
MAX_IN_DOUBT = 5
"""A kill can interrupt a few runs between their permit and their result. Each is Unknown, and is not launched again."""
STORED = [
    (release, name) for release, version in CLUSTER_VERSIONS.items() if version >= 11 for name in ("killed", "held")
]
IN_THE_GATE = {("0.1.0", "kill", "two voters"), ("0.10.0", "kill", "three voters")}


def live_cases():
    for release in CLUSTER_VERSIONS:
        for stop, voters in (("kill", "two voters"), ("kill", "three voters"), ("terminate", "three voters")):
            tier = pytest.mark.gate if (release, stop, voters) in IN_THE_GATE else pytest.mark.exhaustive
            yield pytest.param(release, stop, voters, marks=tier)


def final_state(client, name):
    """Wait until an acknowledged job or run has finished or is Unknown. Return its state and the ID of its run."""
    run_id = name
    if name.startswith("Order-"):
        run_id = wait_for(f"the run of {name}", lambda: client.job(name, namespace="busy").status().run_id)
    wait_for(f"the result of {name}", lambda: client.get_run(run_id).state not in {"Pending", "Active"})
    return client.get_run(run_id).state, run_id


def assert_acknowledged_work_runs_once(cluster, acknowledged):
    assert len(set(acknowledged)) == len(acknowledged) >= MIN_ACKNOWLEDGED
    ticks = {each for each in effects(cluster.folder) if each.startswith("tick@")}
    with Client.from_config(cluster.dir / "operator.toml") as client:
        results = {name: final_state(client, name) for name in acknowledged}
    wait_for("another tick", lambda: any(each.startswith("tick@") for each in effects(cluster.folder).keys() - ticks))

    counts, in_doubt = effects(cluster.folder), []
    for name, (state, run_id) in results.items():
        count = sum(counts[each] for each in {name, run_id})  # a task of 0.2.0 does not know its job's ID
        if state == "Succeeded":
            assert count == 1, name
        else:
            assert (state, count) in {("Unknown", 0), ("Unknown", 1)}, name
            in_doubt.append(name)
    assert len(in_doubt) <= MAX_IN_DOUBT
    return in_doubt


def assert_nothing_repeated(folder):
    assert {name: count for name, count in effects(folder).items() if count > 1} == {}


def read_record(folder):
    return json.loads((folder / "record.json").read_text())


@pytest.mark.parametrize("release", [release for release, name in STORED if name == "killed"])
def test_every_voter_of_the_killed_cluster_has_unapplied_entries(tmp_path, release):
    unpack(release, "killed.tar.xz", tmp_path)
    last_job = [name for name in read_record(tmp_path)["acknowledged"] if name.startswith("Order-")][-1]
    tails = [unapplied_entries(tmp_path / "cluster" / "data" / f"node{n}") for n in (1, 2, 3)]
    assert min(map(len, tails)) >= 10
    assert sum(last_job.encode() in b"".join(tail) for tail in tails) >= 2


@pytest.mark.processes
@pytest.mark.parametrize("voters", ["two voters", "three voters"])
@pytest.mark.parametrize(("release", "name"), STORED)
def test_a_stored_cluster_continues(tmp_path, monkeypatch, release, name, voters):
    cluster = Cluster(tmp_path)
    shutil.rmtree(cluster.dir / "data")
    unpack(release, f"{name}.tar.xz", tmp_path)
    adopt_cluster_id(cluster)
    record = read_record(tmp_path)
    shift_clock(cluster, monkeypatch, datetime.fromisoformat(record["stopped_at"]) + timedelta(minutes=1))
    with continued(cluster, is_one_missing=voters == "two voters", worker_options=WITH_TASKS):
        in_doubt = assert_acknowledged_work_runs_once(cluster, record["acknowledged"])
        assert name == "killed" or in_doubt == []
        for saved in (*record["undeclared"]["job_runs"].values(), *record["undeclared"]["schedule_runs"].values()):
            if saved["state"] in {"Succeeded", "Failed"}:
                run = cluster.json("show", saved["run_id"])
                assert (run["state"], len(run["attempts"])) == (saved["state"], len(saved["attempts"]))
    assert_nothing_repeated(tmp_path)


@pytest.mark.host
@pytest.mark.processes
@pytest.mark.parametrize(("release", "stop", "voters"), list(live_cases()))
def test_a_cluster_of_the_real_build_continues(tmp_path, release, stop, voters):
    build = release_build(release)
    cluster = Cluster(tmp_path, init_with=build)
    with running_build(cluster, build):
        acknowledged = stop_under_load(cluster, build, stop)
    with continued(cluster, is_one_missing=voters == "two voters", worker_options=WITH_TASKS):
        in_doubt = assert_acknowledged_work_runs_once(cluster, acknowledged)
        assert stop == "kill" or in_doubt == []
    assert_nothing_repeated(tmp_path)
