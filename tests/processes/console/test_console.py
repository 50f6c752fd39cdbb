"""The console in a real browser stays accurate while the owner of a real cluster is killed."""

import re
from pathlib import Path
from typing import Any

import pytest

from tests.support.browser import browser, page
from tests.support.processes import Cluster, running_cluster, wait_for
from tests.support.side_effects import command_schedule

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.timeout(240)]

STATES = ("pending", "active", "cancelling", "cancelled")
"""In the order in which a run that is cancelled goes through them."""
WATCH = """() => {
  window.seen = [];
  const part = document.querySelector('#verdict');
  const look = () => {
    const state = part.querySelector('h1 .mark').classList[1];
    if (seen.at(-1) !== state) seen.push(state);
  };
  look();
  new MutationObserver(look).observe(part, {subtree: true, childList: true, attributes: true});
}"""
RESULT = "#question .outcome, #refusal p"
COUNTS = "i=0; while test $i -lt 600; do i=$((i+1)); echo line $i; sleep 0.2; done"
"""Longer than the test looks at it; one that fails leaves it behind for two minutes at most."""


def served(cluster: Cluster) -> str:
    """Start the console that `init` wrote a configuration for, and return its address."""
    cluster.start("console")
    found = wait_for("the console", lambda: re.search(r'"address": "([^"]+)"', cluster.log("console").read_text()))
    return found[1]


async def signed_in(window: Any, cluster: Cluster, url: str) -> None:
    await window.goto(url)
    await window.fill("input[name=token]", (cluster.dir / "credentials" / "operator.token").read_text().strip())
    await window.keyboard.press("Enter")
    await window.wait_for_selector("#verdict h1")


async def answer_to_cancel(window: Any) -> str:
    """Ask for the run on the page to be cancelled, again with the same key if that is offered, and return what is said."""
    await window.click("#verdict >> text=Cancel run")
    await window.fill("input[name=because]", "wrong rates file")
    await window.click("#question button:has-text('Cancel run')")
    await window.wait_for_selector(RESULT)
    if "Outcome unknown." in await window.inner_text("#question"):
        await window.click("text=Retry safely")
        await window.wait_for_selector(RESULT)
    says = await window.inner_text(RESULT)
    await window.click("#question [command=close]")
    return str(says)


async def test_live_output_and_cancel_stay_accurate_while_the_owner_dies(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster:
        cluster.apply(command_schedule("long", COUNTS, every="1h"))
        assert cluster.cli("trigger", "test/long").returncode == 0
        run_id = cluster.runs("--schedule", "test/long")[0]["run_id"]
        url = served(cluster)
        async with browser() as chromium, page(chromium, url) as window:
            await signed_in(window, cluster, url)
            await window.goto(f"{url}runs/{run_id}")
            await window.wait_for_selector(".out:has-text('line ')")
            newest = int(re.findall(r"line (\d+)", await window.inner_text(".out"))[-1])
            await window.wait_for_selector(f".out:has-text('line {newest + 5}')")
            await window.evaluate(WATCH)
            owner = cluster.wait_for_owner()
            dead = [owner, next(name for name in cluster.voters if name != owner)]
            cluster.kill(*dead)
            await window.wait_for_selector("#bands:has-text('no owner')")
            assert "may be outdated" in await window.inner_text("#verdict")
            assert (await answer_to_cancel(window)).startswith(("Not done.", "Outcome unknown."))
            cluster.start(*dead)
            await window.wait_for_selector("#bands:not(:has-text('no owner'))", state="attached")
            assert (await answer_to_cancel(window)).startswith("Stop requested.")
            await window.wait_for_selector("#verdict .mark.cancelled", timeout=60_000)
            seen = await window.evaluate("window.seen")
        (asked,) = [each for each in cluster.json("events", "--run", run_id) if each["op"] == "cancel"]
    assert asked["evidence"] == "wrong rates file"
    assert [each for each in STATES if each in seen] == seen, "it never says what is not so, and never goes back"


async def changed(window: Any, button: str, verb: str) -> None:
    await window.click(f"#freeze >> text={button}")
    await window.fill("#question input[name=because]", "wrong rates file")
    await window.click(f"#question button:has-text('{verb}')")
    await window.wait_for_selector("#question >> text=Done.")
    await window.click("#question button:has-text('Close')")


async def test_the_cluster_page_reflects_a_dead_voter_and_a_freeze(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster:
        owner, url = cluster.wait_for_owner(), served(cluster)
        lost = next(name for name in cluster.voters if name != owner)
        async with browser() as chromium, page(chromium, url) as window:
            await signed_in(window, cluster, url)
            await window.goto(f"{url}cluster")
            await window.wait_for_selector("#verdict >> text=Voter failures tolerated: 1")
            await window.wait_for_selector("#voters:has-text('in sync')")
            cluster.kill(lost)
            await window.wait_for_selector("#verdict >> text=Voter failures tolerated: 0")
            await window.wait_for_selector(f"#voters tr:has-text('{lost}') >> text=Unreachable")
            await changed(window, "Freeze", "Freeze everything")
            await window.wait_for_selector("#verdict >> text=The cluster is frozen")
            await changed(window, "Unfreeze", "Unfreeze")
            await window.wait_for_selector("#verdict >> text=The cluster has a quorum")
            cluster.start(lost)
            await window.wait_for_selector("#verdict >> text=Voter failures tolerated: 1")
            await window.goto(f"{url}changes")
            changes_text = await window.inner_text("#changes tbody")
    assert re.search(r"operator\s+unfroze the cluster", changes_text)
    assert re.search(r"operator\s+froze the cluster\s+“wrong rates file”", changes_text)
