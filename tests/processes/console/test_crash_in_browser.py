"""One person gets from the page about a killed worker to "No action needed", in a real browser, and repeats no work."""

import json
import re
import socket
import subprocess
from datetime import datetime

import pytest

import fencepost
from fencepost.conditions.definition import SOON_S
from tests.processes.webhooks.test_webhooks import tenant
from tests.support.browser import accessibility_violations, browser, page
from tests.support.processes import ENVIRON, FENCEPOST, Cluster, running_cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.timeout(600)]

JOBS, FINISHED = range(8), range(5)
TASKS = f"""
import pathlib, threading, fencepost

@fencepost.task(name="pay")
def pay(n: int):
    is_first = not pathlib.Path(f"started-{{n}}").exists()
    if n in {FINISHED} or not is_first:
        with open("payments", "a") as payments:
            payments.write(f"{{n}} ")
    pathlib.Path(f"started-{{n}}").touch()
    if is_first:
        threading.Event().wait()
"""
RULE = """
[[endpoint]]
namespace = "ops"
name = "pager"
url = "http://127.0.0.1:PORT/pager"
sign_with = []

[[notify]]
namespace = "*"
name = "on-call"
on = ["condition"]
endpoint = "ops/pager"
"""


def configured_cluster(folder):
    """Return a cluster whose pages link to its console, and whose `worker2` runs the tasks."""
    made = Cluster(folder, voters=1, workers=2)
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    console = made.dir / "console.toml"
    console.write_text(re.sub(r'(?m)^listen = ".*"', f'listen = "{address}"', console.read_text()))
    for name, line in (
        ("worker", 'networks = ["127.0.0.0/8"]'),
        ("worker2", 'serves = ["task"]'),
        ("node1", f'console_url = "http://{address}"'),
    ):
        path = made.dir / f"{name}.toml"
        path.write_text(f"{line}\n{path.read_text()}")
    (folder / "shop.py").write_text(TASKS)
    return made


def on_call_token(cluster, name, role):
    """Create one of the two credentials as "Go to production" does, and return its token."""
    invitation = cluster.cli("credential", "add", name, "--role", role, "--namespaces", "shop", config=f"{role}.toml")
    assert invitation.returncode == 0, invitation.stderr
    folder = cluster.dir.parent / name
    subprocess.run([*FENCEPOST, "join", folder], input=invitation.stdout, text=True, env=ENVIRON, check=True)
    return (folder / "credentials" / f"{name}.token").read_text().strip()


async def assert_usable(window):
    assert await accessibility_violations(window) == []
    assert await window.evaluate("document.documentElement.scrollWidth <= innerWidth")


async def attest(window):
    await window.click("button:has-text('Review and attest')")
    await window.check("text=these workers have exited")
    await window.fill("[name=evidence]", "ps shows no process of the old worker")
    await window.fill("[name=statement]", "these runs have stopped")
    await window.fill("[name=attester]", "Rita")
    await window.click("button:has-text('Attest 8')")
    await window.click("text=Next: was the work done?")


async def answer(window, paid, operator_token):
    await window.wait_for_selector("h1:has-text('Was the work done?')")
    assert await window.locator(".question").count() == len(JOBS)
    assert await window.locator(".question :checked").count() == 0
    for n in JOBS:
        question = window.locator(".question", has_text=f"shop/payment-{n}")
        await question.get_by_label("Done" if n in paid else "None of it was done: rerun it", exact=True).check()
        if n not in paid:
            await question.get_by_label(f"Yes, run shop/payment-{n} again").check()
    await window.get_by_label("How you checked").fill("the bank's statement")
    await window.get_by_label("Operator credential").fill(operator_token)
    await assert_usable(window)
    await window.click("text=Submit answers")
    await window.wait_for_selector("text=8 of 8 runs settled")
    await assert_usable(window)


@pytest.mark.parametrize("required", [False, True])
async def test_one_person_finishes_the_incident(tmp_path, required):
    def payments():
        return sorted(map(int, (tmp_path / "payments").read_text().split()))

    with tenant() as (port, requests), running_cluster(tmp_path, made=configured_cluster(tmp_path)) as cluster:

        def pages():
            """Return each notification once. The receiver rejects its first delivery, and its text has its time."""
            return list(dict.fromkeys(json.loads(body)["text"] for *_, body in requests))

        cluster.apply(RULE.replace("PORT", str(port)))
        recovery_token = on_call_token(cluster, "shop-recovery", "recovery")
        operator_token = on_call_token(cluster, "shop-on-call", "operator")
        cluster.start("console")
        cluster.start("worker2", options=("--tasks", "shop"))
        with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
            for n in JOBS:
                client.submit("pay", namespace="shop", id=f"payment-{n}", args={"n": n}, required=required)
        wait_for("all jobs", lambda: all((tmp_path / f"started-{n}").exists() for n in JOBS), 120)
        cluster.kill("worker2")
        cluster.start("worker2", options=("--tasks", "shop"))
        (first_page,) = wait_for("the page", pages, 240)
        assert "8 runs with an unknown outcome" in first_page
        (link,) = re.findall(r"http://\S+", first_page)

        async with browser() as chromium, page(chromium, link, width=390) as window:
            await window.goto(link)
            await window.fill("input[name=token]", recovery_token)
            await window.keyboard.press("Enter")
            await attest(window)
            # Checking takes a person longer than a new condition takes to page.
            attested_s = status_time_s(cluster)
            wait_for("a slow check", lambda: status_time_s(cluster) > attested_s + 1.5 * SOON_S, 120)
            await answer(window, payments(), operator_token)
            await window.click("text=Go to the overview")
            await window.wait_for_selector("h1:has-text('No action needed')", timeout=60_000)

        wait_for("the end of the alert", lambda: any("Resolved: runs with an unknown" in each for each in pages()), 240)
        assert len(cluster.json("jobs", "--state", "Succeeded")) == len(JOBS) - len(FINISHED)
        assert payments() == list(JOBS)
        assert [each for each in pages()[1:] if not each.startswith("Resolved: ")] == []


def status_time_s(cluster):
    return datetime.fromisoformat(cluster.json("status")["checked_at"]).timestamp()
