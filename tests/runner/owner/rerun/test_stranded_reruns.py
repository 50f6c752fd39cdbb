"""A rerun warns if no worker can run the target that it keeps."""

import asyncio

import pytest

from fencepost.models.bulk import RERUN_BATCH
from tests.runner.owner.rerun.test_rechecked_reruns import in_cluster
from tests.support.runner import FakeWorker


@pytest.mark.parametrize(("kind", "count"), [("command", 0), ("webhook", 1)])
def test_a_rerun_that_fits_no_worker_warns_alone_and_in_a_batch(kind, count):
    async def scenario(cluster, run_id):
        worker = FakeWorker(cluster)
        await worker.report(worker.finish(await worker.launched(), succeeded=False))
        await asyncio.sleep(31)
        await FakeWorker(cluster, "w2", "i2", "l2", serves=[kind]).poll()
        key = cluster.new_key()
        for again in (False, True):
            _, reply = await cluster.post("/v1/rerun", {"run_id": run_id}, key)
            assert (reply["state"], reply["again"]) == ("Pending", again)
            warnings = [
                each for each in reply["warnings"] if "is a manual run" not in each and "had effects" not in each
            ]
            assert ["can block its schedule" in each for each in warnings] == [True] * count
        await cluster.post("/v1/cancel", {"run_id": run_id})
        (item,) = (await cluster.post(RERUN_BATCH.path, {"run_ids": [run_id], "may_have_run": True}))[1]["results"]
        assert (item["state"], [item.get("warning")]) == ("Pending", warnings or [None])

    in_cluster(scenario)
