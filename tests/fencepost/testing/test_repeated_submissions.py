"""Submitting a job again, through the public clients and the owner's real loop."""

import inspect

import pytest

import fencepost

JOB = {"namespace": "shop", "id": "a", "delay": "1h"}


async def result_of(call):
    return await call if inspect.isawaitable(call) else call


@pytest.mark.parametrize("kind", [fencepost.testing.Client, fencepost.testing.AsyncClient])
async def test_a_key_that_found_a_job_never_runs_the_job_again(kind):
    client, calls, key = kind(), [], fencepost.new_key()
    fencepost.task("work")(lambda: calls.append(1))
    await result_of(client.submit("work", **JOB))
    await result_of(client.advance(60))

    assert not (await result_of(client.submit("work", key=key, **JOB))).created
    await result_of(client.advance(8 * 86_400))
    with pytest.raises(fencepost.OutcomeUnknown) as raised:
        await result_of(client.submit("work", key=key, **JOB))

    await result_of(client.advance(2 * 3_600))
    assert (raised.value.code, calls) == ("job_outcome_unknown", [1])


@pytest.mark.parametrize(("idempotent", "runs"), [(None, 1), (False, 1), (True, 4)])
def test_a_daily_submission_of_a_monthly_invoice_runs_again_only_if_it_is_idempotent(idempotent, runs):
    client, calls, refusals = fencepost.testing.Client(), [], set()
    invoice = fencepost.task("invoice", idempotent=idempotent)(lambda: calls.append(1))
    for _ in range(31):
        try:
            client.submit(fencepost.call(invoice), namespace="shop", id="customer-7/invoice-2027-03")
        except fencepost.Conflict as refusal:
            refusals.add(refusal.code)
        client.advance(86_400)
    assert (len(calls), refusals) == (runs, set() if idempotent else {"job_id_used"})
