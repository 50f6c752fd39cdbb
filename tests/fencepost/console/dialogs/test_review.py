"""After an attestation the console asks whether the work was done, and acts on each answer at most once."""

import html
import re
import sys

import pytest

from fencepost.cluster.errors import OutcomeUnknown
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.states.resolution import resolution_of
from fencepost.runner.checkpoint.tables import queries
from tests.fencepost.console.dialogs.test_bulk_actions import serve
from tests.support.management import OPERATOR, RECOVERY, TOKENS, VIEWER, decoded
from tests.support.shop import Shop

NAMES = ("paid", "unpaid", "obsolete", "unclear")
ANSWERS = dict(zip(NAMES, ("done", "not_done", "not_needed", "not_known"), strict=True))
UNTOUCHED = dict.fromkeys(NAMES, ("Quiesced", None))
ANSWERED = UNTOUCHED | {
    "paid": ("Quiesced", "done"),
    "unpaid": ("Pending", None),
    "obsolete": ("Quiesced", "not_needed"),
}


def lose(shop, run_id):
    """Start a run and lose its worker; return the attestation that closes it."""
    n = shop.start(run_id)
    shop.live.commit(LoseOp(run_id, n, "worker_out_of_contact"))
    shop.owner.clock.now_ms += 120_000
    revision = queries.attempts(shop.owner.db, run_id)[-1].revision
    statement = dict.fromkeys(("attester", "statement", "evidence"), "checked")
    return {"run_id": run_id, "attempt": n, "row_revision": revision, **statement}


@pytest.fixture
def shop():
    shop = Shop()
    shop.runs = {name: shop.submit(f"shop/{name}") for name in NAMES}
    for run_id in shop.runs.values():
        assert shop.post("/v1/attest", lose(shop, run_id), principal=RECOVERY).status == 200
    return shop


def outcomes(shop):
    runs = {name: queries.run(shop.owner.db, run_id) for name, run_id in shop.runs.items()}
    return {name: (run.state.value, (found := resolution_of(run)) and found.outcome) for name, run in runs.items()}


def form_of(text):
    """Return what a browser would submit: the hidden fields and the checked answers."""
    found = re.findall(r'hidden" name="([^"]+)" value="([^"]*)"', text.partition('id="review"')[2])
    found += re.findall(r'(?:radio|checkbox)" name="([^"]+)" value="([^"]*)"[^>]* checked', text)
    return {name: html.unescape(value) for name, value in found} | {"because": "bank statement"}


def confirmations(text):
    """Return the fields that confirm each rerun with a caution."""
    return dict(re.findall(r'checkbox" name="(confirm[^"]+)" value="([^"]*)"', text))


async def filled_in(site, shop, answers=ANSWERS):
    text = await site.get("review")
    return form_of(text) | confirmations(text) | {f"answer.{shop.runs[name]}": each for name, each in answers.items()}


async def send(site, form, **more):
    return await (await site.post("review", **form | more)).text()


@pytest.mark.parametrize("is_running", [False, True])
async def test_attested_work_that_its_worker_lists_is_shown_as_running(shop, is_running):
    shop.live.is_still_running = lambda *_: is_running
    async with serve(shop) as site:
        await site.sign_in()
        details = await site.get(f"runs/{shop.runs['paid']}")
        questions = await site.get("review")
    assert ("It is confirmed stopped" in details) is not is_running
    assert ("lists it as still running" in details) is is_running
    assert ("lists it as still running" in questions) is is_running


async def test_no_answer_is_preselected_and_an_unanswered_form_changes_nothing(shop):
    async with serve(shop) as site:
        await site.sign_in()
        text = await site.get("review")
        assert (
            text.count('value="not_known"'),
            " checked" in text.partition("<main")[2].replace("you checked", ""),
        ) == (4, False)
        assert "0 of 4 runs settled" in await send(site, form_of(text))
    assert outcomes(shop) == UNTOUCHED


@pytest.fixture
def lost_payout():
    shop = Shop()
    call = {"task": "charge", "args": {"customer": "<b>7"}}
    run_id = decoded(shop.post("/v1/jobs", {"namespace": "shop", "id": "c7/payout", "call": call}))["run_id"]
    return shop, lose(shop, run_id)


async def test_a_job_is_named_as_submitted_and_its_question_shows_its_call(lost_payout):
    shop, attestation = lost_payout
    async with serve(shop) as site:
        await site.sign_in()
        assert ">shop/c7/payout</a>" in await site.get("unknown")
        assert ">shop/job:c7%2Fpayout<" not in await site.get("")
        assert (await shop.owner.ask("POST", "/v1/attest", attestation, principal=RECOVERY)).status == 200
        asked = await site.get("review")
        for text in (asked, await send(site, form_of(asked))):
            assert (">shop/c7/payout</a>" in text, "<b>7" in text) == (True, False)
            assert 'charge {"customer": "<b>7"}' in html.unescape(text)


async def test_an_operator_answers_with_one_credential_and_the_unknown_run_is_asked_again(shop):
    async with serve(shop) as site:
        await site.sign_in()
        assert 'name="credential"' not in await site.get("review")
        assert "3 of 4 runs settled" in await send(site, await filled_in(site, shop))
        assert [name for name in NAMES if f"shop/{name}" in await site.get("review")] == ["unclear"]
        assert 'href="./review"' in await site.get(""), "the overview leads back to the question"
        assert 'href="./review"' in await site.get("unknown")
    assert outcomes(shop) == ANSWERED


@pytest.mark.parametrize("wrong", ["", "not-a-known-token", TOKENS[RECOVERY].decode()])
async def test_recovery_staff_rerun_only_with_an_operator_credential(shop, wrong):
    async with serve(shop) as site:
        await site.sign_in(RECOVERY)
        text = await send(site, await filled_in(site, shop), credential=wrong)
        assert ("2 of 4 runs settled" in text, "1 answer needs your attention" in text) == (True, True)
        assert outcomes(shop) == ANSWERED | {"unpaid": ("Quiesced", None)}
        token = TOKENS[OPERATOR].decode()
        text = await send(site, form_of(text), credential=token)
        assert ("Queued for rerun." in text, token in text) == (True, False)
    assert outcomes(shop) == ANSWERED


async def test_an_old_form_does_not_rerun_work_that_has_run_and_stopped_again(shop):
    run_id = shop.runs["unpaid"]
    async with serve(shop) as site:
        await site.sign_in()
        first, other_tab = await filled_in(site, shop), await filled_in(site, shop, ANSWERS | {"paid": "not_needed"})
        await send(site, first)
        await shop.owner.ask(
            "POST", "/v1/attest", lose(shop, run_id), key=site.site.keys.generate(), principal=RECOVERY
        )
        for form in (first, other_tab):
            text = await send(site, form)
            assert ("It ran again" in text, "Already resolved as done, by olga." in text) == (True, True)
    assert outcomes(shop) == ANSWERED | {"unpaid": ("Quiesced", None)}


@pytest.mark.parametrize("was_committed", [True, False])
async def test_a_rerun_with_an_unknown_outcome_is_settled_by_submitting_again(shop, was_committed):
    commit, keys = shop.live.submit, set()

    async def lose_reruns(op):
        if not isinstance(op, Rerun):
            return await commit(op)
        keys.add(op.operation.key)
        if was_committed:
            await commit(op)
        raise OutcomeUnknown

    async def record_key(op):
        keys.add(op.operation.key)
        return await commit(op)

    async with serve(shop) as site:
        await site.sign_in()
        shop.live.submit = lose_reruns
        text = await send(site, await filled_in(site, shop))
        assert ("2 of 4 runs settled" in text, "Outcome unknown." in text) == (True, True)
        shop.live.submit = record_key
        assert ("is now Pending" if was_committed else "Queued for rerun.") in await send(site, form_of(text))
    assert (outcomes(shop), len(keys)) == (ANSWERED, 1)


async def test_a_viewer_sees_the_questions_and_cannot_answer(shop):
    async with serve(shop) as site:
        await site.sign_in(VIEWER)
        text = await site.get("review")
        assert ("shop/paid" in text, "Submit answers" in text) == (True, False)
        assert "0 of 4 runs settled" in await send(site, await filled_in(site, shop))
    assert outcomes(shop) == UNTOUCHED


async def test_an_outage_is_not_reported_as_nothing_to_answer(shop):
    async with serve(shop) as site:
        await site.sign_in()
        form = await filled_in(site, shop)
        site.voters.unreachable |= {"node1", "node2"}
        text = await site.get("review")
        assert ("Unavailable." in text, "left to answer" in text) == (True, False)
        assert "3 answers need your attention" in await send(site, form)
    assert outcomes(shop) == UNTOUCHED


async def test_questions_are_sorted_by_job_id_across_pages_and_show_each_idempotency_key(shop, monkeypatch):
    monkeypatch.setattr(sys.modules["fencepost.console.pages.review"], "MAX_QUESTIONS", 3)
    async with serve(shop) as site:
        await site.sign_in()
        first = await site.get("review")
        text = first + await site.get(html.unescape(re.search(r'href="[./]*([^"]+)" rel="next"', first)[1]))
    assert re.findall(r'target="_blank">shop/(\w+)', text) == sorted(NAMES)
    runs = [decoded(await shop.owner.ask("GET", f"/v1/runs/{shop.runs[name]}")) for name in sorted(NAMES)]
    assert re.findall("Idempotency key <code>(.*?)<", text) == [run["idempotency_key"] for run in runs]
