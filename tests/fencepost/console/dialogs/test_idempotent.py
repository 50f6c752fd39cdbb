"""The console names the runs that an attestation retries, and does not ask whether they were done."""

import pytest

from fencepost.worker.protocol import CUT_OFF
from tests.fencepost.console.dialogs.test_bulk_actions import serve
from tests.fencepost.console.dialogs.test_review import lose
from tests.support.management import RECOVERY, decoded
from tests.support.shop import Shop


def submit(shop, job_id, **settings):
    body = {"namespace": "shop", "id": job_id, "call": {"task": "report"}, **settings}
    return decoded(shop.post("/v1/jobs", body))["run_id"]


@pytest.fixture
def lost():
    """An idempotent and an undeclared job, both Unknown."""
    shop = Shop()
    run_ids = submit(shop, "harmless", idempotent=True), submit(shop, "other")
    shop.attestations = [lose(shop, run_id) for run_id in run_ids]
    return shop, *run_ids


@pytest.fixture
def attested(lost):
    shop, *_ = lost
    for body in shop.attestations:
        assert shop.post("/v1/attest", body, principal=RECOVERY).status == 200
    return lost


@pytest.fixture
def repeated():
    shop = Shop()
    run_id = shop.run(submit(shop, "slow", retry={"attempts": 2}), reason="timeout", failure_kind=CUT_OFF)
    shop.owner.clock.now_ms += 1_000
    return shop, shop.run(run_id, succeeded=True)


@pytest.fixture
def lost_reply():
    shop = Shop()
    return shop, shop.run(submit(shop, "pay", idempotent=False), reason="raised", permanent=True, retry_excluded=True)


async def test_a_run_says_why_a_lost_reply_was_not_retried(lost_reply):
    shop, run_id = lost_reply
    async with serve(shop) as site:
        await site.sign_in()
        assert "the work is not idempotent and may have had its effect" in await site.get(f"runs/{run_id}")


async def test_the_preview_names_the_runs_that_will_be_retried(lost):
    shop, harmless, other = lost
    async with serve(shop) as site:
        await site.sign_in()
        assert "is retried once its stop is confirmed" in await site.get(f"runs/{harmless}")
        for run_id in (harmless, other):
            dialog = await site.get(f"act/attest?run_id={run_id}&attempt=1&row_revision=1")
            listed = dialog.partition("Attesting retries 1 idempotent run")[2].partition("</ul>")[0]
            assert (run_id in listed) is (run_id == harmless)


async def test_the_unknown_list_names_the_runs_that_will_be_retried(lost):
    shop, harmless, other = lost
    async with serve(shop) as site:
        await site.sign_in()
        pages = [await site.get(f"unknown?run={run_id}&attempt=1") for run_id in (harmless, other)]
    assert "1 idempotent run is retried once confirmed stopped" in pages[0]
    assert pages[0].count("; retried once confirmed stopped") == 1
    assert ["is then retried" in each for each in pages] == [True, False]
    assert ["then asked whether its work was done" in each for each in pages] == [False, True]


async def test_a_retried_run_is_not_reviewed(attested):
    shop, harmless, other = attested
    async with serve(shop) as site:
        await site.sign_in()
        questions = await site.get("review")
    assert (harmless in questions, other in questions) == (False, True)
