"""Colleagues follow a link into a real cluster's console: with an invitation, and through the manual's nginx."""

import re
import subprocess

import pytest

import fencepost
from tests.processes.console.test_console import served
from tests.processes.voter.test_nginx import nginx, replaced
from tests.support.browser import accessibility_violations, browser, page
from tests.support.certificates import ClusterCA
from tests.support.processes import ENVIRON, FENCEPOST, ROOT, Cluster, free_base_port, running_cluster, wait_for
from tests.support.side_effects import command_schedule

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.timeout(300)]

MARKUP = "<img src=x onerror=alert(1)>"
TASKS = f"""
import fencepost

@fencepost.task(name="refund")
def refund(order: int):
    if order % 2:
        raise ValueError("card declined {MARKUP}")
"""
IDENTITY_PROVIDER = """
server {
    listen 127.0.0.1:4180;
    absolute_redirect off;
    location = /oauth2/auth {
        if ($cookie_sso = "") { return 401; }
        add_header X-Auth-Request-Email $cookie_sso always;
        return 202;
    }
    location = /oauth2/start {
        add_header Set-Cookie "sso=ben@example.org; Path=/";
        return 302 $http_x_auth_request_redirect;
    }
}
"""
"""Signs every visitor in as ben."""


@pytest.fixture
def cluster(tmp_path):
    """A cluster with failed jobs, and a failed schedule that was then edited and paused."""
    (tmp_path / "shop.py").write_text(TASKS)
    with running_cluster(tmp_path, workers=0, made=Cluster(tmp_path, voters=1)) as made:
        made.start("worker", options=["--tasks", "shop"])
        made.apply(command_schedule("payout", "echo the bank said no; exit 3", every="1h"))
        made.cli("trigger", "test/payout")
        with fencepost.Client.from_config(made.dir / "operator.toml") as client:
            for order in range(1, 22):
                client.submit("refund", args={"order": order}, namespace="shop", id=f"Refund-{order}")
        wait_for("the failures", lambda: len(made.runs("--state", "Failed")) == 12)
        made.apply(command_schedule("payout", "echo fixed", every="2h"))
        assert made.cli("disable", "test/payout", "--because", f"audit {MARKUP}").returncode == 0
        yield made


async def check_page(window, text):
    await window.wait_for_selector(f"main:has-text({text!r})")
    assert await window.locator("main img").count() == 0
    assert await window.evaluate("document.documentElement.scrollWidth <= innerWidth")
    assert await accessibility_violations(window) == []


@pytest.mark.parametrize("width", [390, 1280])
async def test_a_link_leads_through_an_invitation_to_the_failed_run(cluster, width):
    url, (run,) = served(cluster), cluster.runs("--schedule", "test/payout")
    async with browser() as chromium, page(chromium, url, width=width, dark=width == 390) as window:
        await window.goto(f"{url}runs/{run['run_id']}")
        await check_page(window, "Sign in")
        await window.fill("input[name=token]", cluster.cli("credential", "add", "anna", "--role", "inspector").stdout)
        await window.keyboard.press("Enter")
        await check_page(window, "Save your token")
        token = await window.inner_text(".token")
        await window.check("input[type=checkbox]")
        await window.click("text=Activate and sign in")
        await window.wait_for_selector(".out:has-text('the bank said no')")
        assert await window.locator("button:has-text('Rerun')").count() == 0
        for label, text in (("Now", f"audit {MARKUP}"), ("Changes", 'from "1h" to "2h"'), ("Jobs", MARKUP)):
            await window.click(f".top nav >> text={label}")
            await check_page(window, text)
        await window.click("#tasks [data-label=Failed] >> text=11")
        await window.wait_for_url("**state=Failed**")
        assert await window.locator("#jobs .name").all_inner_texts() == [f"shop/Refund-{n}" for n in range(21, 0, -2)]
        await window.click("#tasks .error a")
        await check_page(window, "Traceback")
    assert token not in cluster.log("console").read_text() + cluster.log("node1").read_text()


def documented_site(cluster, folder, port):
    """Follow the manual: create ben's token, start the console, and return the configuration of nginx."""
    invitation = cluster.cli("credential", "add", "ben", "--role", "operator").stdout
    subprocess.run([*FENCEPOST, "join", folder / "sso-ben"], input=invitation, text=True, env=ENVIRON, check=True)
    with (cluster.dir / "console.toml").open("a") as file:
        file.write(f'url = "https://127.0.0.1:{port}/fencepost/"\ntoken_header = "X-Fencepost-Token"\n')
    (folder / "jobs.pem").write_bytes(ClusterCA().issue_pem("jobs.example.org"))
    return replaced(
        re.search(r"(?s)```nginx\n(.*?)```", (ROOT / "docs/operate/console.md").read_text())[1] + IDENTITY_PROVIDER,
        (":4180", f":{port + 1}"),
        ("listen 443", f"listen 127.0.0.1:{port}"),
        ("http://127.0.0.1:7501/", served(cluster)),
        ("/etc/nginx/jobs.key", "/etc/nginx/jobs.pem"),
        ("/etc/nginx", str(folder)),
        ("TOKEN", (folder / "sso-ben/credentials/ben.token").read_text().strip()),
    )


async def test_a_link_leads_through_single_sign_on(cluster, tmp_path):
    port = free_base_port(2) + 1
    url = f"https://127.0.0.1:{port}/fencepost/"
    with nginx(tmp_path, documented_site(cluster, tmp_path, port)):
        async with browser() as chromium, page(chromium, url, ignore_https_errors=True) as window:
            await window.goto(f"{url}runs/{cluster.json('job', 'show', 'shop/Refund-1')['run_id']}")
            await check_page(window, f"card declined {MARKUP}")
            forged = await window.request.post(f"{url}act/freeze", headers={"Sec-Fetch-Site": "cross-site"})
            assert forged.status == 403
            await window.goto(f"{url}schedules/test/payout")
            await window.click("#verdict >> text=Enable")
            await window.fill("input[name=because]", "audited")
            await window.click("#question .first")
            await window.wait_for_selector("#edits:has-text('ben enabled it')")
            await window.goto("about:blank")
            assert cluster.cli("credential", "revoke", "ben").returncode == 0
            assert (await window.request.get(f"{url}runs")).status == 401  # a page that is never cached
            await window.context.add_cookies([{"name": "sso", "value": "operator", "domain": "127.0.0.1", "path": "/"}])
            assert "<h1>Sign in</h1>" in await (await window.request.get(url)).text()
