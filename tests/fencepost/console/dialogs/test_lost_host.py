"""The Unknown page after the loss of a host, against the real API and state machine."""

import re
from html import unescape

import pytest

from fencepost.console.dialogs.attestation import HOST_STATEMENT, STATEMENT
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.management.api import full_pages
from fencepost.worker.protocol import Quiet
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.support.browser import accessibility_violations, browser, page
from tests.support.console import console
from tests.support.lost_hosts import ON_WEB_1, lost_host, lost_pods, quiesced, served
from tests.support.management import OPERATOR, RECOVERY, TOKENS


async def dialog(site, path, action):
    return await site.get(unescape(re.search(rf'hx-get="[^"]*?(act/{action}\?[^"]+)"', await site.get(path))[1]))


async def attest(site, form):
    fields = dict(re.findall(r'<input type="hidden" name="([^"]+)" value="([^"]*)"', form))
    fields |= {"ground": "it is destroyed", "evidence": "OPS-9", "statement": HOST_STATEMENT, "attester": "Rita"}
    fields["credential"] = TOKENS[RECOVERY].decode()
    headers = {"Sec-Fetch-Site": "same-origin"}
    async with site.http.post(f"{site.url}act/attest-host", data=fields, headers=headers) as reply:
        return await reply.text()


@pytest.mark.parametrize("page_bytes", [full_pages.MAX_PAGE_BYTES, 1], ids=["one_page", "short_pages"])
async def test_one_dialog_previews_and_attests_the_hosts_runs(monkeypatch, page_bytes):
    monkeypatch.setattr(full_pages, "ROWS_PER_STEP", 1)
    monkeypatch.setattr(full_pages, "MAX_PAGE_BYTES", page_bytes)
    driver, runs = lost_host()
    voters = served(driver)
    async with console(voters) as site:
        await site.sign_in()
        assert "4 runs were on host web-1" in await site.get("unknown")
        form = await dialog(site, "unknown", "attest-host")
        assert set(re.findall(r"<li>demo/(\S+)", form)) == set(ON_WEB_1)
        assert "recorded for 4 attempts on web-1" in await attest(site, form)
        assert quiesced(voters[0], runs) == set(ON_WEB_1)
        assert f"{HOST_STATEMENT} (it is destroyed: OPS-9)" in await site.get(f"runs/{runs['close']}")
        assert "There is nothing to attest for web-1" in await site.get("act/attest-host?host=web-1")


@pytest.mark.parametrize(
    ("name", "advice", "ground"),
    [
        ("close", "processes</b> on host web-1", "its host has rebooted"),
        ("pod-away", "Check node node-7", "the kubelet confirmed"),
        ("remote", "Ask the service", "the service that received the job"),
    ],
)
async def test_advice_and_grounds_depend_on_where_the_work_runs(name, advice, ground):
    driver, runs = lost_host()
    async with console(served(driver)) as site:
        await site.sign_in()
        path = f"unknown?run={runs[name]}"
        text, form = await site.get(path), await dialog(site, path, "attest")
    assert (advice in text, ground in form) == (True, True)
    assert ("/proc/" in text, "its host is destroyed" in form) == (name == "close", name == "close")


@pytest.mark.parametrize("name", ["pod-away", "remote"])
async def test_a_pod_or_remote_job_is_attested_alone_on_its_own_grounds(name):
    driver, runs = lost_host()
    voters = served(driver)
    async with console(voters) as site:
        await site.sign_in(RECOVERY)
        form = await dialog(site, f"unknown?run={runs[name]}", "attest")
        ground = re.search(r'name="ground" value="([^"]+)"', form)[1]
        answers = {"ground": ground, "evidence": "OPS-9", "statement": STATEMENT, "attester": "Rita"}
        outcome = await (await site.post("act/attest", **hidden_fields(form), **answers)).text()
        assert ("Done." in outcome, f"review?run={runs[name]}" in outcome) == (True, True)
        assert f"({ground}: OPS-9)" in await site.get(f"runs/{runs[name]}")
    assert quiesced(voters[0], runs) == {name}


@pytest.mark.host
async def test_attesting_a_host_in_a_browser():
    driver, runs = lost_host()
    voters = served(driver)
    async with console(voters) as site, browser() as chromium, page(chromium, site.url) as window:
        await window.goto(f"{site.url}unknown?run={runs['pod-away']}")
        await window.fill("input[name=token]", TOKENS[OPERATOR].decode())
        await window.click("text=Sign in >> nth=-1")
        await window.wait_for_selector("text=Review and attest web-1")
        await window.set_viewport_size({"width": 390, "height": 600})
        await window.click("text=Review and attest web-1")
        assert (await window.locator("#question-title").bounding_box())["y"] > 0
        await window.set_viewport_size({"width": 1280, "height": 720})
        button = await window.locator("dialog >> button:has-text('Attest 4')").bounding_box()
        frame = await window.locator("#question").bounding_box()
        assert button["y"] + button["height"] <= frame["y"] + frame["height"] <= 720
        await window.check("input[name=ground] >> nth=0")
        await window.fill("input[name=evidence]", "instance terminated, OPS-9")
        await window.fill("input[name=statement]", HOST_STATEMENT)
        await window.fill("input[name=attester]", "Rita Meyer")
        await window.fill("input[name=credential]", TOKENS[RECOVERY].decode())
        assert await accessibility_violations(window) == []
        await window.click("dialog >> button:has-text('Attest 4')")
        await window.wait_for_selector("dialog h2:has-text('Done.')")
    assert quiesced(voters[0], runs) == set(ON_WEB_1)


async def test_a_proved_restart_leads_to_its_cause():
    driver, runs = lost_pods(close="fleet/a")
    proof = Quiet(run_id=runs["close"], attempt=1, incarnation="a", ledger="fleet-disk")
    driver.do(ReportOp(worker="fleet", report=proof))
    async with console(served(driver)) as site:
        await site.sign_in()
        for path in (f"unknown?run={runs['close']}", f"runs/{runs['close']}"):
            assert "kubectl describe pod -n apps shop-a" in await site.get(path)


@pytest.mark.parametrize("others", [{}, {"sync": "spare/b"}])
async def test_a_pod_is_checked_and_attested_without_its_node(others):
    driver, runs = lost_pods(close="fleet/a", report="fleet/a", **others)
    voters = served(driver)
    async with console(voters) as site:
        await site.sign_in()
        path = f"unknown?run={runs['close']}"
        text = await site.get(path)
        assert "<pre>crictl ps --label io.kubernetes.pod.uid=uid-a " in text
        assert ("Review and attest node-1" in text) is bool(others)
        assert "<dd>apps/shop-a</dd>" in await site.get(f"runs/{runs['close']}")
        assert "container has exited" in await dialog(site, path, "attest")
        form = await dialog(site, path, "attest-host")
        assert "2 runs in pod apps/shop-a have stopped" in form
        await attest(site, form)
        assert f"{HOST_STATEMENT}, in pod apps/shop-a only" in await site.get(f"runs/{runs['close']}")
    assert quiesced(voters[0], runs) == {"close", "report"}
