"""The days left on a worker's certificate are not counted from a cluster time that is known to be wrong."""

from dataclasses import replace

import pytest

from fencepost.worker.protocol.resources import Resources
from tests.support.management import NOW_MS, cluster, decoded

DAY_MS = 86_400_000


@pytest.mark.parametrize(("clock", "days"), [("ok", -100), ("clock_behind", None)])
async def test_a_future_cluster_time_does_not_expire_a_certificate(monkeypatch, clock, days):
    voter, _ = cluster()
    voter.db.execute("UPDATE head SET now_ms = ?", (NOW_MS + 400 * DAY_MS,))
    resources = Resources(certificate_ends_ms=NOW_MS + 300 * DAY_MS)
    workers = [replace(each, resources=resources) for each in voter.owner.workers()]
    monkeypatch.setattr(voter.owner, "workers", lambda: workers)
    voter.owner.clock = clock
    (worker,) = decoded(await voter.ask("GET", "/v1/status"))["workers"]
    assert worker["certificate_days"] == days
