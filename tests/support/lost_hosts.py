"""A checkpoint in which the host `web-1` and everything on it was lost."""

from fencepost.runner.checkpoint.ops.management_ops import AttestedRow
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import PodTarget, RemoteTarget
from fencepost.worker.protocol.worker_pod import WorkerPod
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.live_management import live_cluster
from tests.support.management import bearers_with_workers
from tests.support.rows import endpoint

WORK = {
    "close": ("fleet/a", "web-1", {}),
    "report": ("fleet/a", "web-1", {}),
    "sync": ("spare/b", "web-1", {}),
    "neighbour": ("other/c", "web-2", {}),
    "pod-away": ("fleet/a", "node-7", {"target": PodTarget(image="report")}),
    "pod-here": ("other/c", "web-1", {"target": PodTarget(image="report")}),
    "remote": ("fleet/a", None, {"target": RemoteTarget("ledger")}),
}
"""Each schedule's worker and incarnation, the host on which its work runs, and its definition."""
ON_WEB_1 = ("close", "report", "sync", "pod-here")


def lost_host(still_running=()):
    """Return a driver and the run of each schedule in `WORK`. All are Unknown unless named, and no permit is usable."""
    driver, runs = owned_checkpoint(), {}
    specs = (spec(name, schedule_id=name, **definition) for name, (_, _, definition) in WORK.items())
    assert driver.apply(*specs, endpoints=(endpoint(),)).kind == "done"
    driver.now_ms = 1_000
    for name, (worker, host, _) in WORK.items():
        (runs[name],) = driver.materialise(1_000, name=name).detail["runs"]
        assert driver.claim(runs[name], worker=worker, **{"host": host} if host else {}).kind == "claimed"
        assert driver.admit(runs[name], worker=worker.partition("/")[0]).kind == "granted"
        if name not in still_running:
            driver.lose(runs[name])
    driver.now_ms = 80_000
    return driver, runs


def worker_pod(name):
    return WorkerPod("apps", f"shop-{name}", f"uid-{name}", "worker")


def lost_pods(on_unknown="hold", **workers):
    """Like `lost_host`, given each schedule's worker. Every incarnation has its own pod on the node `node-1`."""
    driver, runs = owned_checkpoint(), {}
    assert driver.apply(*(spec(name, schedule_id=name, on_unknown=on_unknown) for name in workers)).kind == "done"
    driver.now_ms = 1_000
    for name, worker in workers.items():
        credential, incarnation = worker.split("/")
        (runs[name],) = driver.materialise(1_000, name=name).detail["runs"]
        driver.claim(runs[name], worker=worker, host="node-1", worker_pod=worker_pod(incarnation).encoded())
        assert driver.admit(runs[name], worker=credential).kind == "granted"
        driver.lose(runs[name])
    driver.now_ms = 80_000
    return driver, runs


def rows_of(driver, runs, names):
    return tuple(AttestedRow(runs[name], 1, driver.attempt(runs[name]).revision) for name in names)


def quiesced(driver_or_voter, runs):
    return {name for name, run_id in runs.items() if queries.run(driver_or_voter.db, run_id).state.value == "Quiesced"}


def served(driver, *contacts):
    """Return two voters that serve and change a copy of the driver's checkpoint, with these workers in contact."""
    owner, follower, live = live_cluster()
    owner.db.commit()
    driver.db.commit()
    driver.db.backup(owner.db)
    live.machine.clear_caches()
    live.workers = lambda: list(contacts)
    owner.management.timing["contact_s"] = 30.0
    object.__setattr__(owner.management, "bearers", bearers_with_workers("fleet", "spare", "other"))
    return owner, follower
