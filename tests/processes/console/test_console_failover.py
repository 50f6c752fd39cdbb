"""A bulk rerun through the console survives the death of the owner. The jobs' own effects show that each ran once."""

import asyncio
import re
from collections import Counter

import aiohttp
import pytest

import fencepost
from fencepost.models.bulk import MAX_BATCH
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.fencepost.console.dialogs.test_rerun_preview import renew, words
from tests.processes.console.test_console import served
from tests.support.console import Console
from tests.support.processes import Cluster, running_cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

JOBS = MAX_BATCH + 10
TASKS = """
import fencepost

@fencepost.task(name="pay")
def pay(order: int):
    with open({path!r}, "a") as effects:
        effects.write(f"{{order}}\\n")
"""


async def rerun_across_a_failover(cluster, site):
    """Kill the owner once the first batch has begun, and go on as the dialog offers. Return its last text."""
    await site.post("sign-in", token=(cluster.dir / "credentials" / "operator.token").read_text().strip())
    dialog = await site.get("act/rerun-all?state=Cancelled")
    dialog = await renew(site, dialog, re.findall(r'name="(error_\w+)"', dialog))
    owner = cluster.wait_for_owner()
    form = hidden_fields(dialog) | {"because": "cancelled by mistake", "typed_count": str(JOBS)}
    first_step = asyncio.create_task(site.post("act/rerun-all", **form))
    await asyncio.to_thread(wait_for, "the first rerun", lambda: cluster.runs("--state", "Pending"))
    cluster.kill(owner)
    text = await (await first_step).text()
    while "data-step" in text or "Retry safely" in text or "Try again" in text:
        await asyncio.to_thread(cluster.wait_for_owner)
        text = await (await site.post("act/rerun-all", **hidden_fields(text))).text()
    assert cluster.wait_for_owner() != owner
    return words(text)


async def test_a_bulk_rerun_runs_each_job_once_and_counts_it_although_the_owner_dies(tmp_path):
    effects = tmp_path / "effects.log"
    effects.touch()
    (tmp_path / "shop.py").write_text(TASKS.format(path=str(effects)))
    with running_cluster(tmp_path, workers=0, made=Cluster(tmp_path)) as cluster:
        with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
            for order in range(JOBS):
                client.submit("pay", args={"order": order}, namespace="shop", id=f"order-{order}")
            client.cancel_many(namespace="shop")
        async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as http:
            outcome = await rerun_across_a_failover(cluster, Console(served(cluster), None, None, http))
        assert outcome.startswith(f"Queued {JOBS} of {JOBS} for rerun.")
        cluster.start("worker", options=["--tasks", "shop"])
        wait_for("the reruns", lambda: cluster.json("status")["runs"].get("Succeeded") == JOBS, within_s=200)
    assert Counter(map(int, effects.read_text().split())) == dict.fromkeys(range(JOBS), 1)
