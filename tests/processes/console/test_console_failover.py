"""A dialog survives the death of the owner, and its work runs once."""

import asyncio
import re
import ssl
from collections import Counter

import aiohttp
import pytest

import fencepost
from fencepost.models.bulk import MAX_BATCH
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.fencepost.console.dialogs.test_rerun_preview import renew, words
from tests.processes.console.test_console import served
from tests.support.certificates import ClusterCA
from tests.support.console import Console
from tests.support.processes import Cluster, running_cluster, wait_for
from tests.support.side_effects import command_schedule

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


async def test_a_dialog_over_tls_is_confirmed_after_its_owner_has_died_and_acts_once(tmp_path):
    with running_cluster(tmp_path, workers=0, made=Cluster(tmp_path, tls=True)) as cluster:
        cluster.apply(command_schedule("payout", "true", every="365d"))
        authority = ClusterCA()
        (cluster.dir / "console.pem").write_bytes(authority.issue_pem("console", "console"))
        with (cluster.dir / "console.toml").open("a") as config:
            config.write('tls = { certificate = "console.pem", key = "console.pem" }\n')
        connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cadata=authority.ca.decode()))
        async with aiohttp.ClientSession(connector=connector, cookie_jar=aiohttp.CookieJar(unsafe=True)) as http:
            site = Console(served(cluster), None, None, http)
            await site.post("sign-in", token=(cluster.dir / "credentials" / "operator.token").read_text().strip())
            assert (site.url[:6], [each["secure"] for each in http.cookie_jar]) == ("https:", [True])
            form = hidden_fields(await site.get("act/trigger?schedule=test/payout")) | {"because": "early"}
            cluster.kill(cluster.wait_for_owner())
            await asyncio.to_thread(cluster.wait_for_owner)
            for _ in range(2):
                assert words(await (await site.post("act/trigger", **form)).text()).startswith("Done.")
        assert len(cluster.runs("--schedule", "test/payout")) == 1
