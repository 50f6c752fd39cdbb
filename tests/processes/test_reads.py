"""What reads add to the logs of three real voters."""

import sqlite3
from contextlib import closing

import pytest

from fencepost import Client
from fencepost.cluster.entry import COMPARE
from tests.support.processes import STABLE_OWNER, Cluster, running_cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.timeout(240)]
TIMING = {**STABLE_OWNER, "sweep_s": 3600.0}
"""A new owner and its sweep of old keys would add entries."""


def logs(cluster):
    """Return each voter's entries, without the periodic comparisons of the tables."""
    found = []
    for name in cluster.voters:
        with closing(sqlite3.connect(f"file:{cluster.dir}/data/{name}/raft.db?mode=ro", uri=True)) as db:
            found.append([command for _, _, command, _ in db.execute("SELECT * FROM log") if command != COMPARE])
    return found


def agreed_log(cluster):
    return wait_for("equal logs", lambda: (found := logs(cluster)).count(found[0]) == len(found) and found[0])


def test_a_read_adds_no_log_entry(tmp_path):
    with running_cluster(tmp_path, workers=0, made=Cluster(tmp_path).set_timing(**TIMING)) as cluster:
        cluster.wait_for_owner()
        with Client.from_config(cluster.dir / "operator.toml") as client:
            job = client.submit("pay", namespace="shop", id="order-1", delay="1d")
            before = agreed_log(cluster)
            for _ in range(300):
                job.status()
            assert not client.submit("pay", namespace="shop", id="order-1", delay="1d").created
            added = agreed_log(cluster)[len(before) :]
    assert added == []
