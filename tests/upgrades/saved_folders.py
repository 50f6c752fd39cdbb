"""Continues a stopped cluster of an earlier release on this build."""

import re
import tarfile
from contextlib import contextmanager

from fencepost.cluster.storage.disk_identity import read_identity
from fencepost.runner.checkpoint.ops import VERSION
from tests.support.processes import wait_for
from tests.support.releases import fixtures_of
from tests.upgrades.busy_cluster import unapplied_entries


def unpack(release, name, folder):
    with tarfile.open(fixtures_of(release) / name) as archive:
        archive.extractall(folder, filter="tar")


def adopt_cluster_id(cluster):
    """Write the cluster ID of the unpacked data folders to a new cluster's configuration files."""
    cluster_id = read_identity(cluster.dir / "data" / "node1").cluster_id
    for path in cluster.dir.glob("*.toml"):
        path.write_text(re.sub(r'(?m)^cluster_id = ".*"', f'cluster_id = "{cluster_id}"', path.read_text()))


@contextmanager
def continued(cluster, *, is_one_missing, worker_options=()):
    """Run the voters and the worker. A missing voter returns after the block, and must agree with the others.

    It is the one with the fewest unapplied entries, so that the others must replay the most.
    """
    voters = sorted(cluster.voters, key=lambda name: len(unapplied_entries(cluster.dir / "data" / name)))
    missing = voters[:1] if is_one_missing else []
    try:
        cluster.start(*(name for name in voters if name not in missing))
        cluster.wait_for_owner()
        cluster.start("worker", options=worker_options)
        yield
        cluster.start(*missing)
        wait_for("every voter to be ready", lambda: all(map(cluster.is_ready, voters)))
        wait_for("the cluster version to rise", lambda: cluster.json("status")["cluster_version"] == VERSION)
        wait_for(
            "every voter to vote", lambda: {each["suffrage"] for each in cluster.json("status")["voters"]} == {"voter"}
        )
        cluster.assert_running(*voters)
    finally:
        cluster.stop()
    logged = [line for name in voters for line in cluster.log(name).read_text().splitlines()]
    assert [line for line in logged if "differs from" in line] == [], "the voters' digests diverged"
