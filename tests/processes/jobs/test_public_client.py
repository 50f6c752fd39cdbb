"""The public clients and the example application against a real voter."""

import asyncio
import subprocess
import sys
from datetime import UTC, datetime, timedelta

import pytest

import fencepost
from fencepost.client.application.operations import base
from tests.support.processes import ENVIRON, HANG_S, ROOT, Cluster

pytestmark = pytest.mark.processes

SHOP = [sys.executable, ROOT / "examples" / "shop.py"]


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """Yield the directory of a cluster whose only worker is the example application."""
    cluster = Cluster(tmp_path_factory.mktemp("shop"), voters=1)
    try:
        cluster.start_voters()
        with subprocess.Popen([*SHOP, "work", "worker.toml"], cwd=cluster.dir, env=ENVIRON) as worker:
            yield cluster.dir
            worker.kill()
    finally:
        cluster.stop()


def test_the_example_charges_a_repeated_order_once_and_a_cancelled_one_never(folder):
    def shop(command, *words):
        argv = [*SHOP, command, "operator.toml", *words]
        return subprocess.run(argv, cwd=folder, env=ENVIRON, stdout=subprocess.PIPE, text=True, check=True).stdout

    assert shop("order", "41") == "Order-41: Scheduled\n"
    assert shop("cancel", "41") == "Order-41: Cancelled\n"
    assert shop("order", "42", "--delay", "0.1", "--wait") == shop("order", "42") == "Order-42: Succeeded\n"
    charges = (folder / "charges.log").read_text()
    assert (charges.count("order 41 "), charges.count("order 42 ")) == (0, 1)


def test_schedule_operations(folder, monkeypatch):
    monkeypatch.setattr(base, "PAGE_ROWS", 2)
    with fencepost.Client.from_config(folder / "operator.toml") as client:
        created = client.put_schedule("shop/fee", task="not.registered", every=timedelta(days=1))
        assert client.cancel(cancelled := client.trigger("shop/fee").run_id).state == "Cancelled"
        changed = client.put_schedule(
            "shop/fee", task="billing.charge", manual=True, params={"order": {"type": "integer"}}
        )
        assert [each.schedules[0].outcome for each in (created, changed)] == ["created", "changed"]
        ids = [client.trigger("shop/fee", params={"order": n}, allow_overlap=True).run_id for n in (7, 8)]
        assert [client.wait(each, HANG_S).state for each in ids] == ["Succeeded"] * 2
        assert "order 8 " in (folder / "charges.log").read_text()
        assert sorted(run.run_id for run in client.runs("shop/fee")) == sorted([cancelled, *ids])
        assert not client.pause("shop/fee", until=datetime.now(UTC) + timedelta(days=1)).enabled
        assert client.resume("shop/fee").enabled
        client.delete("shop/fee")
        with pytest.raises(fencepost.Refused):
            client.trigger("shop/fee")


async def test_job_operations(folder):
    async with fencepost.AsyncClient.from_config(folder / "operator.toml") as client:
        name = {"namespace": "shop", "id": "Größe/../9 ?"}
        jobs = await asyncio.gather(*(client.submit("billing.charge", args={"order": 9}, **name) for _ in range(3)))
        assert sum(job.created for job in jobs) == 1
        finished = await jobs[0].wait(HANG_S)
        assert finished.run_id in [run.run_id async for run in client.runs(state="Succeeded")]
        for key in (None, fencepost.new_key()):
            with pytest.raises(fencepost.Conflict) as caught:
                await client.submit("billing.charge", args={"order": 10}, key=key, **name)
            assert caught.value.code == "job_conflict"
        with pytest.raises(fencepost.NotFound):
            await client.job("absent", namespace="shop").status()
        await client.apply(
            {"endpoints": [{"namespace": "shop", "name": "crm", "url": "http://127.0.0.1:1", "sign_with": []}]}
        )
        webhook = await client.submit_webhook("crm", body={"order": 9}, namespace="shop", id="mail", delay=3_600)
        with pytest.raises(TimeoutError):
            await webhook.wait(0)
        assert (await webhook.cancel()).state == "Cancelled"
