"""With two processes under one worker name, only the ledger that reserved an attempt can report its result."""

import msgspec

from fencepost.cluster.http.problem import Problem
from fencepost.runner.management.forms.fact_text import evidence_lines
from tests.support.admission import post
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, Voter, running, tick, trigger_run, voter

LEDGER = "5d1c7e20b94f4a6c8e3f0a2b6d7c9e11"


def readable_history(one: Voter) -> str:
    rows = one.log.db.execute("SELECT * FROM events").fetchall()
    return str([*rows, *(evidence_lines(attempt) for attempt in one.attempts())])


async def answer_to(one: Voter, rival: FakeWorker) -> str:
    try:
        return (await post(one, "/v1/poll", msgspec.json.encode(rival.message()))).body.decode()
    except Problem as refused:
        return refused.detail


def test_a_credential_without_the_ledger_cannot_finish_an_attempt() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            await trigger_run(one)
            worker = FakeWorker(one, ledger=LEDGER)
            claim = await worker.launched()
            accepted = [attempt.state for attempt in one.attempts()]
            # The incarnation stands in `fencepost status`, so it is no secret.
            for incarnation, life in (("i9", 1), ("i9", 2**53 - 1), (worker.incarnation, 1)):
                rival = FakeWorker(one, incarnation=incarnation, ledger="invented", life=life, number=1_000)
                answer = await answer_to(one, rival)
                assert "is connected as" in answer
                assert LEDGER not in answer
                for word in (rival.finish(claim, succeeded=False), rival.stopped(claim), rival.cannot_tell(claim)):
                    assert (await rival.report(word)).kind in {"evidence", "denied"}
            assert [attempt.state for attempt in one.attempts()] == accepted
            assert LEDGER not in readable_history(one)
            assert (await worker.report(worker.finish(claim))).kind == "recorded"
            assert one.states() == ["Succeeded"]

    simulate(scenario)


def test_a_claim_reveals_its_ledger_id_only_to_that_ledger() -> None:
    """A new owner has heard nobody yet, so that it takes the first who polls for the worker."""

    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            await trigger_run(one)
            worker = FakeWorker(one, ledger=LEDGER)
            claim = await worker.claim()
        another = voter(one.log)
        async with running(another):
            rival = FakeWorker(another, incarnation=worker.incarnation, ledger="invented")
            answers = [await answer_to(another, rival) for _ in range(3)]
            rival.number = 0  # an answer to an old poll lists claims, too
            answers.append(await answer_to(another, rival))
            assert all('"claims":[]' in answer for answer in answers)
            assert [attempt.state.value for attempt in another.attempts()] == ["Claimed"]
            assert claim.binding.ledger == LEDGER
            assert LEDGER not in str(answers)

    simulate(scenario)


def test_evidence_from_another_ledger_does_not_reveal_its_id() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            await trigger_run(one)
            claim = await FakeWorker(one, ledger="before-the-disk-was-lost").launched()
            after = FakeWorker(one, incarnation="i2", ledger=LEDGER)
            assert (await after.report(after.cannot_tell(claim))).kind == "evidence"
            assert "w1/i2 from another ledger" in readable_history(one)
            assert LEDGER not in readable_history(one)

    simulate(scenario)
