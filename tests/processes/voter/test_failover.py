"""Failover of real voters after a crash and after a graceful stop.

The election timeout is long, so only immediate failure detection or a leadership transfer meets the bound, even on a
busy machine. `-s` prints the measurements.
"""

import signal
import time
from pathlib import Path

import pytest

from tests.support.processes import STABLE_OWNER, Cluster, events, running_cluster, wait_for

pytestmark = [pytest.mark.processes]
SLOW = STABLE_OWNER | {"raft_min_s": 12.0, "raft_max_s": 15.0}
WITHIN_S = 8.0
LOOK_S = 0.005


def cluster_of_slow_elections(folder: Path, *, tls: bool = False) -> Cluster:
    """Return a cluster whose first owner will be node1, since only its election timeout is short."""
    return Cluster(folder, tls=tls).set_timing(**SLOW).set_timing("node1", **STABLE_OWNER)


def split_votes(cluster: Cluster) -> int:
    """Count candidacies in terms that had another candidate. After a split vote, Raft waits for a timeout."""
    roles = [each for name in cluster.voters for each in events(cluster, name, "role")]
    terms = [each["term"] for each in roles if each["role"] == "candidate"]
    return len(terms) - len(set(terms))


def tenures(cluster: Cluster) -> dict[str, int]:
    """Return how often each voter has begun to own."""
    return {name: len(events(cluster, name, "owner")) for name in cluster.voters}


def next_owner(cluster: Cluster, before: dict[str, int], since_s: float) -> tuple[str, float]:
    """Return who begins to own after `before` was noted, and how long after `since_s` that showed."""
    while time.monotonic() < since_s + 60:
        for name, count in tenures(cluster).items():
            if count > before[name]:
                return name, time.monotonic() - since_s
        time.sleep(LOOK_S)  # the pace of looking, nothing waits for it
    raise AssertionError(f"nobody owns: {before}")


def back_again(cluster: Cluster, name: str) -> None:
    """Start a voter again, and let it be ready and linked to all others."""
    cluster.set_timing(name, **SLOW).start(name)
    wait_for(f"{name} to be back", lambda: cluster.is_ready(name) and cluster.has_linked(name))


def test_a_killed_owner_is_replaced_at_once(tmp_path: Path) -> None:
    took: list[float] = []
    with running_cluster(tmp_path, workers=0, made=cluster_of_slow_elections(tmp_path, tls=True)) as cluster:
        owner = cluster.wait_for_owner()
        for _ in range(3):
            before = tenures(cluster)
            since_s = time.monotonic()
            cluster.kill(owner)
            killed, (owner, seconds) = owner, next_owner(cluster, before, since_s)
            took.append(seconds)
            assert owner != killed
            back_again(cluster, killed)
    print(f"kill -9 of the owner to the next: {[f'{seconds:.3f}' for seconds in took]} s")  # noqa: T201 - a measurement
    assert min(took) < WITHIN_S
    assert sum(seconds >= WITHIN_S for seconds in took) <= split_votes(cluster)


def test_a_stopped_owner_transfers_leadership_before_exiting(tmp_path: Path) -> None:
    with running_cluster(tmp_path, workers=0, made=cluster_of_slow_elections(tmp_path)) as cluster:
        old = cluster.wait_for_owner()
        before = tenures(cluster)
        since_s = time.monotonic()
        cluster.processes[old].send_signal(signal.SIGTERM)
        new, seconds = next_owner(cluster, before, since_s)
        assert cluster.processes[old].wait(timeout=30) == 0
        (stood_down,) = events(cluster, old, "stood down")
        print(f"SIGTERM of the owner to the next: {seconds:.3f} s")  # noqa: T201 - a measurement
        assert (stood_down["leader"], new) == (new, stood_down["leader"])
        assert new != old
        assert seconds < WITHIN_S
