"""Voters whose disks are 70% full are backed up, catch up, and return the space once the history has expired."""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

import fencepost
from tests.processes.voter.test_full_disk import filled, mounts, move_to_small_disk  # noqa: F401 - a fixture
from tests.support.processes import STABLE_OWNER, Cluster, events, running_cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.timeout(600)]

DISK_MIB = 250


@pytest.mark.exhaustive  # at full size; the gate has each step in cluster/raft/test_disk_space.py and test_backup.py
def test_disks_at_70_percent(tmp_path, mounts):  # noqa: F811 - the fixture
    cluster = Cluster(tmp_path).set_timing(**STABLE_OWNER, linger_s=1.0)
    disks = {name: cluster.dir / "data" / name for name in cluster.voters}
    for name, folder in disks.items():
        move_to_small_disk(folder, mounts, DISK_MIB)
        path = cluster.dir / f"{name}.toml"
        path.write_text(path.read_text().replace('role = "operator"', 'role = "operator"\nrate_limit = 100000'))
    jobs = []

    def used(name, files="*"):
        return sum(each.stat().st_size for each in disks[name].glob(files)) / (DISK_MIB << 20)

    def submit(n):
        options = {"namespace": "shop", "delay": timedelta(days=1), "retention": timedelta(seconds=1)}
        return client.submit("shop.mail", args={"text": f"{n:06}" * 10_000}, id=str(n), **options)

    def voters():
        return (cluster.json("status") or {"voters": []})["voters"]

    with (
        running_cluster(tmp_path, workers=0, made=cluster),
        ThreadPoolExecutor(10) as threads,
        fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        owner = cluster.wait_for_owner()
        away, third = (name for name in cluster.voters if name != owner)
        while min(used(owner, "*.db"), used(away, "*.db")) < 0.7:
            jobs += threads.map(submit, range(len(jobs), len(jobs) + 20))
        cluster.kill(away)
        list(threads.map(submit, [0] * 500))  # duplicates, which only push the logs beyond what they keep
        assert min(used(owner), used(away)) >= 0.7

        (tmp_path / "backups").mkdir()
        move_to_small_disk(tmp_path / "backups", mounts, DISK_MIB)  # too small for the download beside the backup
        backup = cluster.json("backup", "--into", str(tmp_path / "backups"))
        assert cluster.json("backup", "verify", backup["file"])[0]["rows"]["schedules"] == len(jobs)

        cluster.start(away)
        wait_for("the snapshot", lambda: events(cluster, away, "snapshot installed"), 120)
        assert events(cluster, away, "deleting the outdated checkpoint.db to make room for a snapshot")
        cluster.kill(third)
        list(threads.map(fencepost.Job.cancel, jobs))
        cluster.start(third)

        wait_for(
            "small files",
            lambda: [each["data_bytes"] < 8 << 20 for each in voters() if each["data_bytes"]] == [True] * 3,
            400,
        )
        assert max(map(used, cluster.voters)) < 0.3
        assert cluster.owner() == owner
        cluster.kill(*cluster.voters)
        cluster.start_voters()
        submit(0)
        assert not any(events(cluster, name, "checkpoint.db is corrupt") for name in cluster.voters)


def test_a_disk_without_room_for_a_snapshot_is_a_condition_until_space_is_freed(tmp_path, mounts):  # noqa: F811 - the fixture
    """The headroom exceeds the threshold of `disk_low` only for tables of over 192 MiB."""
    cluster = Cluster(tmp_path, voters=1)
    disk, path = cluster.dir / "data" / "node1", cluster.dir / "node1.toml"
    move_to_small_disk(disk, mounts, 600)
    path.write_text(path.read_text().replace('role = "operator"', 'role = "operator"\nrate_limit = 100000'))

    def submit(n):
        client.submit("mail", args={"text": f"{n:06}" * 10_000}, namespace="shop", id=str(n), delay=timedelta(days=1))

    def disk_conditions():
        return {each["name"] for each in cluster.json("status")["conditions"]} & {"snapshot_space", "disk_low"}

    with (
        running_cluster(tmp_path, workers=0, made=cluster),
        ThreadPoolExecutor(10) as threads,
        fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        list(threads.map(submit, range(4_500)))
        assert disk_conditions() == set()
        with filled(disk, but_bytes=58 << 20):
            wait_for("the condition", lambda: disk_conditions() == {"snapshot_space"})
            assert "snapshots and backups may need" in cluster.cli("status").stdout
        wait_for("its recovery", lambda: not disk_conditions())
