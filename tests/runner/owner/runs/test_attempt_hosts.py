"""An attempt records the host on which its work runs."""

import asyncio
import json

import pytest
from structlog.testing import capture_logs

from fencepost.runner.checkpoint.ops.management_ops import AttestedRow, AttestHostOp
from fencepost.runner.schedule_spec import OnEvents
from fencepost.worker.protocol import CommandTarget, PodTarget, RemoteTarget
from tests.support.clock import simulate
from tests.support.fake_node import FakeLog
from tests.support.lost_hosts import worker_pod
from tests.support.rows import endpoint, webhook
from tests.support.runner import FakeWorker, operation, running, tick, trigger_run, voter

COMMAND = CommandTarget(("true",))
POLLED = "incarnation i1 of worker w1 polled 0 s ago"


@pytest.mark.parametrize(
    ("target", "reported", "recorded"),
    [
        (COMMAND, "web-1", "web-1"),
        (COMMAND, None, None),
        (PodTarget(image="report"), "web-1", None),
        (RemoteTarget("ledger"), "web-1", None),
    ],
    ids=["command", "old worker", "pod", "remote job"],
)
def test_a_claim_records_the_workers_host_only_for_work_that_runs_there(target, reported, recorded):
    async def scenario():
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=86_400, target=target), endpoints=(endpoint(),))
            await trigger_run(one)
            await FakeWorker(one, host=reported, serves=["command", "pod", "remote"]).launched()
            assert [each.host for each in one.attempts()] == [recorded]

    simulate(scenario)


def test_a_host_is_attested_only_once_its_worker_is_out_of_contact_with_the_current_owner():
    async def attest(one, key):
        (row,) = one.attempts()
        rows = (AttestedRow(row.run_id, 1, row.revision),)
        return await one.runner.submit(AttestHostOp(operation(key), "web-1", "Rita", "gone", "OPS-7", rows, "it is"))

    async def scenario():
        log = FakeLog()
        one, two = voter(log), voter(log, name="node2")
        async with running(one, two):
            await one.apply(tick(every_s=3_600))
            await trigger_run(one)
            worker = FakeWorker(one, host="web-1")
            claim = await worker.launched()
            await worker.report(worker.cannot_tell(claim))
            worker.drop(claim)
            await worker.poll()
            refused = await attest(one, "a1")
            assert (refused.reason, refused.detail) == ("in_contact", {"heard": POLLED})

            one.node.depose("node2")
            two.node.elect()
            await two.wait_until_owner()
            assert (await attest(two, "a2")).reason == "in_contact", "it has had no time to poll"

            await asyncio.sleep(31)
            await FakeWorker(two, "w2", "i2", "l2", host="web-1").poll()  # a new machine has the name
            assert (await attest(two, "a3")).kind == "done"
            worker.voter = two
            assert (await worker.poll()).retired

    simulate(scenario)


def test_the_log_and_the_notification_of_an_unknown_run_name_its_host():
    async def scenario():
        one = voter()
        async with running(one):
            rule = webhook("on-call", trigger=OnEvents(("unknown",), body="events"))
            await one.apply(tick(every_s=3_600), rule, endpoints=(endpoint(),))
            await trigger_run(one)
            worker = FakeWorker(one, host="web-1")
            with capture_logs() as lines:
                await worker.report(worker.cannot_tell(await worker.launched()))
            assert [each["host"] for each in lines if each["event"] == "unknown"] == ["web-1"]
            (event,) = json.loads((await worker.claim()).target.body)["events"]
            assert (event["host"], "on host `web-1`" in event["text"]) == ("web-1", True)

    simulate(scenario)


@pytest.mark.parametrize(("target", "is_named"), [(COMMAND, True), (RemoteTarget("ledger"), False)])
def test_the_notification_names_the_workers_pod_if_the_work_ran_in_it(target, is_named):
    async def scenario():
        one = voter()
        async with running(one):
            rule = webhook("on-call", trigger=OnEvents(("unknown",), body="events"))
            await one.apply(tick(every_s=3_600, target=target), rule, endpoints=(endpoint(),))
            await trigger_run(one)
            worker = FakeWorker(one, host="node-1", pod=worker_pod("a"))
            await worker.report(worker.cannot_tell(await worker.launched()))
            (event,) = json.loads((await worker.claim()).target.body)["events"]
            assert ("in pod `apps/shop-a`" in event["text"]) is is_named

    simulate(scenario)
