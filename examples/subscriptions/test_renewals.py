"""Each test counts the charges at the provider. Unless it says otherwise, it runs with and without idempotency keys."""

import asyncio
import re
from datetime import timedelta

import httpx
import msgspec
import pytest
from sqlalchemy import event, text

import fencepost
from fake_provider import Fault
from subscriptions import charges, models, outbox, provider
from subscriptions.confirm_paid import confirm_paid
from subscriptions.confirm_unpaid import confirm_unpaid
from subscriptions.lookup import look_up_charges
from subscriptions.outbox import NAMESPACE, sweep
from subscriptions.web import Change, _apply

FIRST = "customer-1/period-1"
with_keys = pytest.mark.parametrize("has_keys", [True])
without_keys = pytest.mark.parametrize("has_keys", [False])


def raising(error):
    def fail(*_args, **_kwargs):
        raise error

    return fail


async def execute(sql):
    async with models.Session.begin() as session:
        await session.execute(text(sql))


def once_before_reply(shop, action):
    async def hook():
        shop.fake.before_reply = None
        await action()

    shop.fake.before_reply = hook


async def cancel_renewal():
    async with models.Session.begin() as session:
        _apply(Change(is_enabled=False), await models.lock_renewal(session, FIRST))


def cancel_job(shop, customer=1):
    shop.call(shop.client.cancel, shop.job(customer).run_id)


def resolve(shop, outcome, customer=1):
    shop.call(shop.client.resolve, shop.job(customer).run_id, outcome, because="checked by hand")


def rerun(shop, **flags):
    shop.call(shop.client.rerun, shop.job().run_id, **flags)
    shop.advance()


def confirm_as_advised(shop):
    run = shop.call(shop.client.get_run, shop.job().run_id)
    reference, version = re.findall(r"confirm_unpaid (\S+) (\d+)`", str(run.attempts))[-1]
    shop.call(confirm_unpaid, reference, int(version))
    with pytest.raises(ValueError, match="has changed"):  # a colleague repeats the command
        shop.call(confirm_unpaid, reference, int(version))


def test_each_period_is_charged_when_it_is_due(shop):
    shop.subscribe()
    assert shop.http.post("/customers/1/subscription").status_code == 409
    shop.advance("28d")
    shop.run(sweep)
    assert shop.charged() == [FIRST]
    shop.advance("3d")
    shop.call(shop.client.load_schedules)
    shop.advance("1m")
    assert shop.charged() == [FIRST, "customer-1/period-2"]


def test_a_declined_card_ends_the_subscription(shop):
    shop.fake.faults[1] = [Fault.DECLINED]
    shop.subscribe()
    assert shop.run(sweep).state == "Succeeded"
    assert (shop.state(), shop.state(period=2), shop.charged()) == ("declined", None, [])


def test_a_rollback_leaves_no_job(shop):
    event.listen(models.engine.sync_engine, "commit", raising(OSError()), once=True)
    assert shop.http.post("/customers/1/subscription").status_code == 500
    shop.run(sweep)
    assert (shop.state(), shop.charged()) == (None, [])
    with pytest.raises(fencepost.NotFound):
        shop.job()


@pytest.mark.parametrize(("error", "status"), [(fencepost.Unavailable("down"), 201), (RuntimeError("crash"), 500)])
def test_the_sweep_submits_what_a_request_could_not(shop, monkeypatch, error, status):
    with monkeypatch.context() as patch:
        patch.setattr(outbox, "submit", raising(error))
        assert shop.http.post("/customers/1/subscription").status_code == status
    shop.advance("1h")
    assert shop.charged() == []
    shop.run(sweep)
    assert shop.charged() == [FIRST]


def test_a_renewal_that_is_moved_after_its_submission_is_charged_at_the_new_time(shop):
    shop.subscribe()
    assert shop.change(due_at=(shop.client.now + timedelta(days=2)).isoformat()) == 200
    shop.advance("47h")
    assert shop.run(sweep).state == "Succeeded"
    assert (shop.job().state, shop.charged()) == ("Succeeded", [])
    shop.advance("1h")
    shop.run(sweep)
    assert shop.charged() == [FIRST]


@without_keys
@pytest.mark.parametrize("due_at", ["0001-01-01T00:00:00+05:00", "9999-12-31T23:00:00-05:00", "2030-01-01T00:00:00"])
def test_a_time_that_cannot_be_stored_is_refused(shop, due_at):
    shop.subscribe()
    assert shop.change(due_at=due_at) == 422


def test_a_repeated_request_to_renew_early_charges_one_period(shop):
    shop.subscribe()
    shop.advance()
    for status in (200, 409):
        assert shop.change(period=2, due_at=shop.client.now.isoformat()) == status
        shop.advance()
    shop.advance("31d")
    shop.run(sweep)
    assert shop.charged() == [FIRST, "customer-1/period-2"]


@pytest.mark.parametrize("gap", [None, "1s", "100d"])
def test_a_renewal_that_is_cancelled_and_enabled_again_is_charged_once(shop, gap):
    shop.subscribe()
    shop.change(is_enabled=False)
    if gap:
        shop.advance(gap)
        shop.run(sweep)
    assert shop.charged() == []
    shop.change(is_enabled=True)
    for _ in range(2):
        assert shop.run(sweep).state == "Succeeded"
    assert shop.charged() == [FIRST]


def test_cancelling_during_a_charge_stops_the_next_period(shop):
    once_before_reply(shop, cancel_renewal)
    shop.subscribe()
    shop.advance("31d")
    shop.run(sweep)
    assert (shop.state(), shop.charged()) == ("paid", [FIRST])


def test_a_renewal_can_be_cancelled_while_the_provider_is_busy(shop):
    shop.fake.faults[1] = [Fault.BUSY]
    once_before_reply(shop, cancel_renewal)
    shop.subscribe()
    shop.advance("1h")
    assert (shop.state(), shop.charged()) == ("planned", [])


@pytest.mark.parametrize(
    ("module", "name", "error"),
    [(httpx.AsyncClient, "post", httpx.ConnectError("refused")), (charges, "lock_renewal", ConnectionRefusedError())],
    ids=["provider", "database"],
)
def test_a_charge_waits_for_an_outage(shop, monkeypatch, module, name, error):
    shop.subscribe()
    with monkeypatch.context() as patch:
        patch.setattr(module, name, raising(error))
        shop.advance("10s")
    assert (shop.state(), shop.charged()) == ("queued", [])
    shop.advance("1m")
    assert (shop.state(), shop.charged()) == ("paid", [FIRST])


@pytest.mark.parametrize("fault", ["lost reply", "deployment", "database"])
def test_a_charge_whose_answer_is_lost_needs_nobody(shop, has_keys, fault):
    async def interrupt():
        if fault == "deployment":
            fencepost.current_run().cancel()
            raise asyncio.CancelledError
        if fault == "database":
            event.listen(models.engine.sync_engine, "commit", raising(OSError()), once=True)

    shop.fake.faults[1] = [Fault.LOST_REPLY] if fault == "lost reply" else []
    once_before_reply(shop, interrupt)
    shop.subscribe()
    shop.advance("1h")
    assert shop.state() == ("paid" if has_keys else "sent")
    shop.run(look_up_charges)
    shop.run(sweep)
    assert (shop.state(), shop.state(period=2), shop.charged()) == ("paid", "planned", [FIRST])
    assert not shop.job().outstanding


@with_keys
def test_a_refusal_does_not_hide_an_earlier_charge(shop):
    shop.fake.faults[1] = [Fault.LOST_REPLY, Fault.BUSY]
    once_before_reply(shop, cancel_renewal)
    shop.subscribe()
    shop.advance("1h")
    assert (shop.state(), shop.charged()) == ("paid", [FIRST])


@without_keys
@pytest.mark.parametrize(
    "found",
    [[], [("succeeded", 1)], [("declined", 900)], [("succeeded", 900)] * 2, [("succeeded", 900), ("pending", 900)]],
)
def test_the_lookup_leaves_any_other_answer_to_a_person(shop, found):
    shop.fake.faults[1] = [Fault.LOST_REQUEST]
    shop.subscribe()
    shop.advance()
    shop.fake.charges += [{"id": "ch", "reference": FIRST, "status": status, "cents": cents} for status, cents in found]
    assert shop.run(look_up_charges).state == "Succeeded"
    shop.run(sweep)
    assert shop.job().outstanding
    assert (shop.state(), len(shop.fake.charges)) == ("sent", len(found))


@without_keys
def test_the_lookup_keeps_a_resolution_that_a_person_makes_meanwhile(shop, monkeypatch):
    shop.fake.faults[1] = [Fault.LOST_REPLY]
    shop.subscribe()
    shop.advance()
    run_id, find_charges = shop.job().run_id, provider.find_charges

    async def resolve_first(reference):
        await shop.client.resolve(run_id, "not_needed", because="refunded")
        return await find_charges(reference)

    monkeypatch.setattr(provider, "find_charges", resolve_first)
    assert shop.run(look_up_charges).state == "Succeeded"
    assert shop.job().resolution.because == "refunded"


@without_keys
@pytest.mark.parametrize(("is_enabled", "charged"), [(True, [FIRST]), (False, [])])
def test_a_rerun_charges_unless_the_customer_has_cancelled(shop, is_enabled, charged):
    shop.fake.faults[1] = [Fault.LOST_REQUEST]
    shop.subscribe()
    shop.advance()
    assert shop.change(due_at=shop.client.now.isoformat()) == 409
    assert shop.change(is_enabled=is_enabled) == 200
    rerun(shop)
    assert (shop.job().state, shop.charged()) == ("Succeeded", charged)


def test_bad_rows_fail_every_sweep_and_do_not_stop_the_others(shop, monkeypatch):
    shop.subscribe(1)
    shop.advance()
    shop.call(execute, "update renewals set state = 'QUEUED' where period = 1")  # as after a restore of the database
    for customer in (2, 3, 4):
        shop.subscribe(customer)
        cancel_job(shop, customer)
    resolve(shop, "done", customer=3)
    resolve(shop, "not_needed", customer=4)
    shop.call(execute, "update renewals set starts_on = '9999-12-31' where customer = 3")  # no next period fits
    shop.call(shop.client.submit, "other", namespace=NAMESPACE, id="customer-5/period-1/job-1")
    shop.subscribe(5)
    with monkeypatch.context() as patch:
        patch.setattr(outbox, "submit", raising(fencepost.Unavailable("down")))
        shop.subscribe(6)

    for _ in range(2):
        run = shop.call(shop.client.get_run, shop.run(sweep).run_id)
        assert run.state == "Failed"
        assert set(re.findall(r"customer-(\d)/period-1/job-1: ", str(run.attempts))) == {"1", "2", "3", "5"}
    assert (shop.state(4), shop.charged()) == ("waived", [FIRST, "customer-6/period-1"])


@without_keys
def test_a_row_whose_reference_is_no_valid_id_does_not_stop_the_others(shop, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(outbox, "submit", raising(fencepost.Unavailable("down")))
        shop.subscribe(1)
        shop.subscribe(2)
    shop.call(execute, f"update renewals set reference = '{'é ' * 500}' where customer = 2")
    assert shop.run(sweep).state == "Failed"
    assert shop.charged() == [FIRST]


@pytest.mark.parametrize("was_charged", [True, False])
def test_the_sweeps_advice_repairs_a_row_that_a_restore_of_the_database_reopened(shop, was_charged):
    shop.fake.faults[1] = [] if was_charged else [Fault.DECLINED]
    shop.subscribe()
    shop.advance()
    shop.call(execute, "delete from renewals where period = 2")
    shop.call(execute, "update renewals set state = 'QUEUED', charge_id = null")
    run = shop.call(shop.client.get_run, shop.run(sweep).run_id)
    reference = re.search(r"confirm_paid (\S+)`", str(run.attempts))[1]
    if was_charged:
        shop.call(confirm_paid, reference)
    else:
        with pytest.raises(ValueError, match="exactly one successful charge"):
            shop.call(confirm_paid, reference)
        shop.fake.by_key.clear()  # or the provider would repeat its refusal
        rerun(shop, succeeded=True)
    shop.advance("31d")
    assert shop.run(sweep).state == "Succeeded"
    assert shop.charged() == [FIRST, "customer-1/period-2"]


@without_keys
def test_a_contradicted_resolution_is_not_copied(shop, monkeypatch):
    read_status = fencepost.AsyncJob.status

    async def contradict(job):
        """Only a lost worker that returns can contradict a resolution, and the test client has none."""
        status = await read_status(job)
        if not status.resolution:
            return status
        resolution = msgspec.structs.replace(status.resolution, contradiction="failed")
        return msgspec.structs.replace(status, resolution=resolution)

    shop.fake.faults[1] = [Fault.LOST_REQUEST]
    shop.subscribe()
    shop.advance()
    resolve(shop, "done")
    with monkeypatch.context() as patch:
        patch.setattr(fencepost.AsyncJob, "status", contradict)
        assert shop.run(sweep).state == "Succeeded"  # Fencepost reports the contradiction itself
    assert (shop.state(), shop.state(period=2)) == ("sent", None)
    resolve(shop, "not_needed")
    shop.run(sweep)
    assert (shop.state(), shop.charged()) == ("waived", [])


def test_a_job_that_finishes_during_a_sweep_is_not_reported(shop):
    async def read_row():
        async with models.Session() as session:
            return await session.get(models.Renewal, FIRST)

    shop.subscribe()
    seen = shop.call(read_row)
    shop.advance()
    (job,) = shop.call(outbox.submit, shop.client, [seen]).values()
    assert job.state == "Succeeded"
    assert shop.call(outbox._check, seen, job) is None


def test_a_resolution_reaches_a_renewal_that_was_moved_and_cancelled(shop):
    shop.subscribe()
    cancel_job(shop)
    resolve(shop, "done")
    shop.change(due_at=(shop.client.now + timedelta(days=10)).isoformat(), is_enabled=False)
    shop.run(sweep)
    shop.advance("11d")
    assert shop.change(is_enabled=True) == 409
    assert (shop.state(), shop.charged()) == ("paid", [])


def test_a_rerun_does_not_silently_overrule_a_copied_resolution(shop):
    shop.subscribe()
    cancel_job(shop)
    resolve(shop, "not_needed")
    shop.run(sweep)
    rerun(shop)
    assert (shop.job().state, shop.charged()) == ("Failed", [])
    confirm_as_advised(shop)
    rerun(shop)
    assert (shop.state(), shop.charged()) == ("paid", [FIRST])


def test_a_resolution_that_expired_before_any_sweep_is_not_overruled(shop):
    shop.subscribe()
    cancel_job(shop)
    resolve(shop, "done")
    shop.advance("8d")
    shop.run(sweep)
    assert shop.job().outstanding
    assert shop.charged() == []


@with_keys
def test_an_expired_key_is_not_sent_again(shop):
    shop.fake.faults[1] = [Fault.LOST_REPLY]
    shop.subscribe()
    shop.advance()
    cancel_job(shop)
    shop.advance("25h")
    shop.fake.by_key.clear()
    rerun(shop)
    assert (shop.job().state, shop.charged()) == ("Failed", [FIRST])


def test_a_restore_neither_loses_nor_repeats_a_charge(shop, has_keys):
    shop.fake.faults = {1: [Fault.LOST_REQUEST], 2: [Fault.LOST_REPLY]}
    for customer in (1, 2, 3):
        shop.subscribe(customer)
    shop.advance()
    shop.subscribe(4)
    shop.lose_jobs()
    for task in (sweep, look_up_charges, sweep):
        shop.run(task)
    if not has_keys:
        rerun(shop)
        assert FIRST not in shop.charged()
        confirm_as_advised(shop)
        rerun(shop)
    assert sorted(shop.charged()) == [f"customer-{customer}/period-1" for customer in (1, 2, 3, 4)]
    assert {shop.state(customer) for customer in (1, 2, 3, 4)} == {"paid"}


def test_an_old_job_leaves_the_charge_to_the_current_one(shop):
    shop.subscribe()
    shop.change(is_enabled=False)
    shop.advance()
    shop.change(is_enabled=True)
    shop.call(shop.client.job(f"{FIRST}/job-2", namespace=NAMESPACE).cancel)
    rerun(shop, succeeded=True)
    assert (shop.state(), shop.charged()) == ("queued", [])


@with_keys
def test_a_claim_that_was_overtaken_is_not_released(shop):
    """After a restore, an attempt of the lost job can run beside one of the new job."""

    async def claim_again():
        async with models.Session.begin() as session:
            row = await models.lock_renewal(session, FIRST)
            run = fencepost.Run(id="other", instant=shop.client.now, idempotency_key="other", fencing_token=1)
            assert charges._claim(row, run, 1)

    shop.fake.faults[1] = [Fault.BUSY]
    once_before_reply(shop, claim_again)
    shop.subscribe()
    shop.advance()
    assert "RetryLater" in shop.job().error
    assert shop.state() == "sent"
