"""The manual's idempotent task finishes after its worker is killed, with no person and no page."""

from contextlib import closing

import pytest

import fencepost
from tests.support import mock_bank
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, running_cluster, wait_for
from tests.support.unattended import assert_nobody_is_needed, write_application
from tests.support.webhook_receiver import WebhookReceiver

pytestmark = [pytest.mark.processes]

TASKS = ["--tasks", "payments"]


def test_a_killed_worker_needs_nobody_and_pages_nobody(tmp_path):
    # A worker that stays away for `contact_s` is rightly paged for, which a stalled machine must not cause here.
    made = Cluster(tmp_path, voters=1).set_timing(**STABLE_OWNER, contact_s=2 * HANG_S)
    config = made.dir / "worker.toml"
    config.write_text('networks = ["127.0.0.0/8"]\n' + config.read_text())
    with (
        closing(WebhookReceiver(tmp_path)) as pager,
        running_cluster(tmp_path, workers=0, made=made) as cluster,
        fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        pager.answer = lambda _path, _request: 200
        write_application(tmp_path, "hang", f"{pager.url}/pages")
        cluster.start("worker", options=TASKS)
        wait_for("the worker", lambda: cluster.json("status")["workers"])
        cluster.call("apply", "-f", "schedules.toml", *TASKS).check_returncode()
        job = client.submit("billing.refund", namespace="shop", id="order-43", args={"order": 43}, idempotent=True)
        run_ids = [client.trigger("shop/refund").run_id, job.status().run_id]
        wait_for("both refunds", lambda: all(mock_bank.payments(tmp_path, each) for each in run_ids))

        cluster.kill("worker")
        cluster.start("worker", options=TASKS)

        for run_id in run_ids:
            assert client.wait(run_id, timeout=HANG_S).state == "Succeeded"
            assert [each["state"] for each in cluster.json("show", run_id)["attempts"]] == ["Quiesced", "Succeeded"]
            assert (len(mock_bank.requests(tmp_path, run_id)), mock_bank.payments(tmp_path, run_id)) == (2, 1)
        assert_nobody_is_needed(cluster.json)
        assert not pager.received

        # The same rule and receiver do report a payment that needs a person.
        (tmp_path / "fault").write_text("lost reply")
        client.submit("billing.payout", namespace="shop", id="order-44", args={"order": 44})
        wait_for("a page", lambda: any(b"order-44" in each.body for each in pager.received["/pages"]))
        assert cluster.json("runs", "--schedule", "ops/on-call")


def test_a_late_restart_resolves_an_unknown_run_as_the_advice_says(tmp_path):
    made = Cluster(tmp_path, voters=1).set_timing(**STABLE_OWNER, contact_s=8)
    write_application(tmp_path, "hang", pager_url=None)
    with (
        running_cluster(tmp_path, workers=0, made=made) as cluster,
        fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        cluster.start("worker", options=TASKS)
        job = client.submit("billing.refund", namespace="shop", id="order-43", args={"order": 43}, idempotent=True)
        run_id = job.status().run_id
        wait_for("the refund", lambda: mock_bank.payments(tmp_path, run_id))
        wait_for("its receipt", lambda: cluster.json("show", run_id)["attempts"][-1]["state"] == "Accepted")
        cluster.kill("worker")
        wait_for("the loss of contact", lambda: job.status().state == "Unknown")
        assert "does not settle it unless it is idempotent" in " ".join(cluster.cli("unknown").stdout.split())

        cluster.start("worker", options=TASKS)

        wait_for("the retry", lambda: job.status().state == "Succeeded")
        assert mock_bank.payments(tmp_path, run_id) == 1
