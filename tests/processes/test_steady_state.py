"""Under a steady load, pruned history is removed from every disk and process."""

from pathlib import Path

import pytest

from tests.support.processes import Cluster, running_cluster, wait_for
from tests.support.side_effects import RECORD_LAUNCH, command_schedule, launches

pytestmark = [pytest.mark.processes, pytest.mark.timeout(120)]
RUNS = 3


def held(cluster: Cluster) -> dict[str, int]:
    """Return how many descriptors and threads each process holds."""
    pids = {name: process.pid for name, process in cluster.processes.items()}
    return {
        f"{kind} of {name}": len(list(Path(f"/proc/{pid}/{kind}").iterdir()))
        for name, pid in pids.items()
        for kind in ("fd", "task")
    }


def files(cluster: Cluster) -> set[str]:
    """Return the files of the data folders."""
    data = cluster.dir / "data"
    return {str(path.relative_to(data)) for path in data.rglob("*") if path.is_file()}


def works_for_a_while(cluster: Cluster) -> None:
    """Let some runs be launched, and all of them be forgotten."""
    done = launches(cluster.folder, "tick").total()
    assert cluster.cli("enable", "test/tick").returncode == 0
    wait_for("some launches", lambda: launches(cluster.folder, "tick").total() >= done + RUNS)
    assert cluster.cli("disable", "test/tick").returncode == 0
    wait_for("every run to be forgotten", lambda: cluster.json("runs") == [])


@pytest.mark.exhaustive
def test_repeated_work_leaks_no_rows_files_or_memory(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, voters=1)
    for name, timing in (("worker", "retention_s = 1\nprune_every_s = 1"), ("node1", "sweep_s = 1\nlinger_s = 0.5")):
        config = cluster.dir / f"{name}.toml"
        config.write_text(f"{config.read_text()}\n[timing]\n{timing}\n")
    with running_cluster(tmp_path, made=cluster):
        cluster.apply(command_schedule("tick", RECORD_LAUNCH, more='retention = "1s"'))
        works_for_a_while(cluster)
        before, holds = files(cluster), held(cluster)
        works_for_a_while(cluster)
        # A voter starts its threads for slow disks and for its WALs when it first needs them; a leak is one for each run.
        wait_for(
            "every process to hold no more for each run",
            lambda: all(now < holds[what] + RUNS for what, now in held(cluster).items()),
        )
        wait_for("the new files to be pruned", lambda: files(cluster) <= before)
