"""A hold with a real voter and worker, through the Python client."""

import pytest

from fencepost import Client
from tests.support.processes import HANG_S, running_cluster, wait_for
from tests.support.side_effects import RECORD_LAUNCH, WAIT_FOR_RELEASE, command_schedule, launches, release_jobs

pytestmark = pytest.mark.processes


def test_a_retry_waits_until_its_schedule_is_resumed(tmp_path):
    retry = 'retry = { attempts = 2, backoff = "1ms" }'
    payout = command_schedule("payout", f"{RECORD_LAUNCH}; {WAIT_FOR_RELEASE}; exit 1", every="365d", more=retry)
    with running_cluster(tmp_path, voters=1) as cluster, Client.from_config(cluster.dir / "operator.toml") as client:
        cluster.apply(payout + command_schedule("other", "true", every="365d"))
        run_id = client.trigger("test/payout").run_id
        wait_for("the first attempt", lambda: launches(tmp_path, "payout"))
        assert client.pause("test/payout", hold=True).held
        release_jobs(tmp_path)
        assert wait_for("the failure", lambda: client.get_run(run_id).waiting).code == "schedule_held"
        assert client.wait(client.trigger("test/other").run_id, HANG_S).state == "Succeeded"
        assert len(client.get_run(run_id).attempts) == 1

        assert client.resume("test/payout").pending_runs == 1
        assert client.wait(run_id, HANG_S).state == "Failed"
        assert launches(tmp_path, "payout").total() == 2
