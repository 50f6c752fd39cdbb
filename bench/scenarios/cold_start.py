"""Cold start and voter replacement of a real cluster with many retained runs."""

import math
import shutil
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from bench.scenarios import retained
from bench.support import noop_tasks, runners
from bench.support.canary import Canary
from bench.support.figures import MS
from bench.support.product import POLL_S, SETTLE_S, TIMEOUT_S, Product
from bench.support.runners import Runners
from bench.support.table import table
from fencepost import fsync
from fencepost.cluster.storage import checkpoint_db_schema
from fencepost.cluster.storage.disk_identity import Tables, create_disk, read_identity
from fencepost.cluster.storage.sqlite import open_writer
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled
from fencepost.runner.checkpoint.tables import queries

LOAD: Final = 100
"""One-second schedules that run during the replacement."""


def run(folder: Path, sizes: Sequence[int]) -> None:
    """Measure a new cluster for each number of retained runs, and print one column for each."""
    columns = []
    for runs in sizes:
        home = folder / "cold-start"
        home.mkdir()
        voters = Runners(home, runners.Setup(with_canary=True))
        seed(voters, runs)
        try:
            columns.append(measure(voters, runs))
        finally:
            voters.processes.stop()
        shutil.rmtree(home)
    table(
        ["retained runs", *(f"{runs:,}" for runs in sizes)],
        [[metric, *(column[metric] for column in columns)] for metric in columns[0]],
    )


def seed(voters: Runners, runs: int) -> None:
    """Replace the stopped voters' data directories with ones that hold `runs` finished runs of disabled schedules."""
    with seeding(voters, int(time.time()) * MS - (runs + 10) * retained.GAP_MS) as driver:
        retained.fill(driver, runs)
        for row in queries.schedules(driver.db):
            driver.commit(SetEnabled(driver.operation(), row.spec.namespace, row.spec.name, enabled=False))


@contextmanager
def seeding(voters: Runners, first_ms: int) -> Iterator[retained.CheckpointDriver]:
    """Yield an empty checkpoint whose time is `first_ms`. Afterwards, it replaces that of each stopped voter."""
    source, empty = voters.cluster / "seed.db", voters.cluster / "empty.db"
    identity = read_identity(voters.checkpoint_path("node1").parent)
    with closing(open_writer(source, "NORMAL", create=True)) as db:
        db.execute("PRAGMA journal_mode = MEMORY")  # a WAL would write every page twice
        yield retained.CheckpointDriver(db, Checkpoint(identity.cluster_id), first_ms)
        checkpoint_db_schema.reset_for_new_cluster(db, identity, ops.VERSION)
    empty.touch()
    for name in voters.ports:
        path = voters.checkpoint_path(name)
        identity = read_identity(path.parent)
        shutil.rmtree(path.parent)
        create_disk(path.parent, identity, Tables(empty, ops.VERSION))
        shutil.copyfile(source, path)  # much faster than the copy that `create_disk` makes
        fsync.sync_file(path)
    source.unlink()


def measure(voters: Runners, runs: int) -> dict[str, str]:
    """Start a seeded cluster, kill and restart all voters, then replace one under load; return the results by name."""
    for name in voters.ports:
        voters.start(name)
    voters.processes.wait_for("the first start", voters.settled, TIMEOUT_S, POLL_S)
    canary = Canary(voters)
    cold_start_s = time_cold_start(voters, canary)
    cluster = Product(voters, LOAD, noop_tasks.WORKER, target=noop_tasks.TARGET)
    cluster.add_schedules(LOAD, every_s=1)
    time.sleep(SETTLE_S)
    start_s = time.time()
    replacement_s = _time_replacement(voters, runs)
    window = range(math.ceil(start_s), math.ceil(time.time() + SETTLE_S))  # includes deleting the snapshot
    time.sleep(2 * SETTLE_S)
    delays_ms = canary.delays_ms(window)
    return {
        "checkpoint in MiB": f"{voters.checkpoint_path('node1').stat().st_size >> 20:,}",
        "cold start in s": f"{cold_start_s:.1f}",
        "voter replacement in s": f"{replacement_s:.1f}",
        "canary runs meanwhile": f"{len(delays_ms)} of {len(window)}",
        "worst canary delay in ms": f"{max(delays_ms, default=math.inf):,.0f}",
        "owner changed meanwhile": "yes" if cluster.owner_changed() else "no",
        "peak voter memory in MiB": f"{voters.peak_rss_mib():.0f}",
    }


def time_cold_start(voters: Runners, canary: Canary) -> float:
    """Kill and restart all voters; return the seconds until a run that fell due after the kill has started."""
    voters.processes.kill(*voters.ports)
    killed_s = time.time()
    for name in voters.ports:
        voters.start(name)
    later = range(math.ceil(killed_s), math.ceil(killed_s + TIMEOUT_S))
    voters.processes.wait_for("a run after the restart", lambda: canary.delays_ms(later), TIMEOUT_S)
    return time.time() - killed_s


def _time_replacement(voters: Runners, runs: int) -> float:
    """Wipe and replace a follower; return the seconds from `voter prepare` until it votes and holds the `runs`."""
    owner = voters.processes.wait_for("an owner", voters.settled)
    name = next(name for name in voters.ports if name != owner)
    voters.processes.kill(name)
    data_dir = voters.checkpoint_path(name).parent
    data_dir.rename(data_dir.with_name("lost"))  # deleting it would load the disk that the others use
    start_s = time.time()
    runners.call("voter", "prepare", "--config", str(voters.cluster / f"{name}.toml"))
    voters.start(name)
    runners.call("voter", "replace", name, "--config", str(voters.cluster / "operator.toml"))

    def has_caught_up() -> bool:
        """Return whether the replacement reports every voter as voting and has all the runs."""
        status = voters.get_json(name, "/v1/status")
        all_vote = status is not None and all(each["suffrage"] == "voter" for each in status["voters"])
        return all_vote and status["runs"]["Succeeded"] >= runs

    voters.processes.wait_for("the new voter to catch up", has_caught_up, TIMEOUT_S, POLL_S)
    return time.time() - start_s
