"""While voters fail, the console shows the current state and marks stale data."""

import asyncio
import re
from pathlib import Path
from typing import Any

import pytest

from tests.support.browser import browser, page
from tests.support.processes import Cluster, running_cluster, wait_for

pytestmark = [pytest.mark.host, pytest.mark.timeout(240)]

SCHEDULES = """
[[schedule]]
namespace = "ops"
name = "ping"
every = "1s"
command.argv = ["true"]
"""


async def shows(window: Any, selector: str, words: str) -> None:
    await window.wait_for_function(
        "([selector, words]) => document.querySelector(selector)?.innerText.includes(words)",
        arg=[selector, words],
        timeout=60_000,
    )


def address(cluster: Cluster) -> str:
    cluster.start("console")
    found = wait_for("the console", lambda: re.search(r'"address": "([^"]+)"', cluster.log("console").read_text()))
    return found[1]


async def test_an_open_page_stays_accurate_while_voters_die(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster:
        cluster.apply(SCHEDULES)
        url = address(cluster)
        token = (cluster.dir / "credentials" / "operator.token").read_text().strip()
        async with browser() as chromium, page(chromium, url) as window:
            await window.goto(url)
            await window.fill("input[name=token]", token)
            await window.keyboard.press("Enter")
            await shows(window, "#verdict", "No action needed")
            owner = cluster.wait_for_owner()
            await shows(window, "#cluster", f"owner: {owner}")

            cluster.kill(owner)
            left = [name for name in cluster.voters if name != owner]
            await shows(window, "#cluster", "2 of 3")
            await shows(window, "#needs", f"unreachable: {owner}")
            await shows(window, "#verdict", "New runs start.")
            other = await asyncio.to_thread(cluster.wait_for_owner)
            assert other in left

            cluster.kill(other)
            await shows(window, "#bands", "sees no owner")

            cluster.kill(*(name for name in left if name != other))
            await shows(window, "#bands", "Not live")
            await shows(window, "#fresh", "old")

            cluster.start_voters()
            await shows(window, "#fresh", "Live")
            await shows(window, "#verdict", "No action needed")

            cluster.kill("console")
            await window.wait_for_selector("#lost", state="visible")
            assert "The console is not responding" in await window.inner_text("#lost")
