"""When all workers lose contact, leadership moves once, and the next owner marks their attempts as lost."""

import signal
from pathlib import Path

import pytest

from tests.support.processes import STABLE_OWNER, Cluster, events, wait_for
from tests.support.side_effects import command_schedule, release_jobs

pytestmark = [pytest.mark.processes, pytest.mark.timeout(240)]
WORKERS = ("worker", "worker2")
MOVED = "transferred leadership after losing contact with most workers"


def states(cluster: Cluster) -> list[str]:
    return [attempt["state"] for row in cluster.json("runs") or [] for attempt in row["attempts"]]


@pytest.mark.host
def test_leadership_moves_once_before_work_is_lost(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, workers=2)
    cluster.set_timing(**STABLE_OWNER, contact_s=6.0, poll_s=0.5)
    try:
        cluster.start_voters()
        cluster.start(*WORKERS)
        wait_for("both in contact", lambda: all(events(cluster, name, "lineage") for name in WORKERS) or None)
        for name in ("one", "two"):
            cluster.apply(command_schedule(name, "until test -e let_go; do sleep 1; done", every="1h"))
            assert cluster.cli("trigger", f"test/{name}").returncode == 0
        wait_for("both at work", lambda: states(cluster) == ["Accepted"] * 2 or None)
        first = cluster.wait_for_owner()
        for name in WORKERS:
            cluster.processes[name].send_signal(signal.SIGSTOP)
        wait_for("both lost", lambda: states(cluster) == ["Unknown"] * 2 or None)
        moved = {name: len(events(cluster, name, MOVED)) for name in cluster.voters}
        assert moved == {name: int(name == first) for name in cluster.voters}
    finally:
        release_jobs(tmp_path)
        for name in WORKERS:
            if name in cluster.processes:
                cluster.kill(name)
        cluster.stop()
