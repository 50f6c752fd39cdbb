"""What `status` and pages report once a worker returns to a run whose outcome was unknown."""

from types import SimpleNamespace

import pytest

from fencepost.conditions.failing import of_schedule
from fencepost.runner.admission.listing import read_listing
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve
from fencepost.runner.checkpoint.ops.schedule_ops import Overdue
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import After, Retry
from fencepost.worker.protocol import ConfirmStopped, Held
from tests.runner.management.test_pages import scenario, start
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.failing_work import find_troubled
from tests.support.monitored import alerts, rule, serve, status
from tests.support.runner import cancel


def findings(driver):
    """Return the state of each unhealthy schedule's run, and whether it refers to `recover`."""
    troubled = find_troubled(driver.db, driver.now_ms)
    form = SimpleNamespace(errors={}, unresolved_hosts=(), failing_workers=(), workers=())
    return [(each.state, of_schedule(each, form).awaits_decision) for each in troubled]


def lose_and_cancel(driver, run_id, n=1):
    driver.lose(run_id, n)
    driver.cancel(run_id)
    return run_id


def confirm(driver, run_id, n=1):
    result = driver.report(ConfirmStopped, run_id, n, consumed=True, exit_code=None, ended_ms=driver.now_ms)
    assert driver.run(run_id).state.value == "Cancelled"
    return [each.kind for each in result.news]


@scenario
async def test_a_confirmed_cancellation_clears_the_status_and_ends_every_page(one, worker):
    await one.apply(rule("team", all_namespaces=False), rule("events", ("unknown",)), key="rules")
    (run_id,) = await start(one, "sync")
    claim = await worker.claim()
    await worker.permit(claim)
    await cancel(one, run_id)
    await worker.report(worker.cannot_tell(claim))
    pages = await serve(worker, 400)
    assert [action for action, _ in alerts(pages)] == ["trigger"] * 3
    await worker.report(worker.stopped(claim))
    assert status(one).troubled == []
    assert sorted(alerts(await serve(worker, 200))) == sorted(("resolve", key) for _, key in alerts(pages))


def test_a_schedule_recovers_with_the_last_of_its_confirmations():
    driver = owned_checkpoint(spec(overlap="allow"))
    first, second = driver.admitted(1_000), driver.admitted(2_000)
    for run_id in (first, second):
        lose_and_cancel(driver, run_id)
    assert (confirm(driver, first), findings(driver)) == ([], [("Cancelling", True)])
    assert (confirm(driver, second), findings(driver)) == (["recovered"], [])


def test_a_dependant_recovers_too():
    driver = owned_checkpoint(spec(), spec("payout", schedule_id="id of payout", trigger=After("tick")))
    driver.finish(driver.admitted())
    (run_id,) = driver.claimable()
    driver.claim(run_id)
    driver.admit(run_id)
    assert (confirm(driver, lose_and_cancel(driver, run_id)), findings(driver)) == (["recovered"], [])


def test_a_confirmation_does_not_hide_an_earlier_failure():
    driver = owned_checkpoint(spec(retry=Retry(1)))
    driver.finish(driver.admitted(1_000), succeeded=False)
    run_id = lose_and_cancel(driver, driver.admitted(2_000))
    assert (confirm(driver, run_id), findings(driver)) == ([], [("Failed", True)])


def test_a_confirmation_does_not_hide_that_a_success_is_overdue():
    driver = owned_checkpoint(spec(expect_s=60))
    run_id = lose_and_cancel(driver, driver.admitted())
    driver.now_ms = 61_000
    driver.do(Overdue(driver.run(run_id).schedule_id))
    assert confirm(driver, run_id) == []
    assert queries.schedule_named(driver.db, "demo", "tick").problem == "overdue"


def test_an_attested_cancellation_awaits_a_resolution():
    driver = owned_checkpoint()
    run_id = lose_and_cancel(driver, driver.admitted())
    driver.attest(run_id)
    assert findings(driver) == [("Quiesced", True)]
    driver.do(Resolve(driver.operation(), run_id, "not_needed"))
    assert findings(driver) == []


def test_the_rerun_of_a_failure_does_not_refer_to_recover_and_can_be_resolved_once_cancelled():
    driver = owned_checkpoint(spec(retry=Retry(1)))
    run_id = driver.admitted()
    driver.finish(run_id, succeeded=False)
    driver.do(Rerun(driver.operation(), run_id))
    driver.claim(run_id, 2)
    driver.admit(run_id, 2)
    assert findings(driver) == [("Active", False)]
    confirm(driver, lose_and_cancel(driver, run_id, 2), 2)
    assert findings(driver) == [("Cancelled", False)]
    driver.do(Resolve(driver.operation(), run_id, "not_needed"))
    assert findings(driver) == []


@pytest.mark.parametrize("unverified", [True, False])
def test_only_work_that_was_seen_running_contradicts_a_resolution(unverified):
    driver = owned_checkpoint()
    run_id = driver.admitted()
    driver.lose(run_id)
    driver.attest(run_id)
    driver.do(Resolve(driver.operation(), run_id, "done"))
    held = {(run_id, 1): Held(run_id, 1, "accepted", observable=True, unverified=unverified)}
    attempt = driver.attempt(run_id)
    listing = read_listing(driver.db, driver.machine, attempt.worker, "restarted", attempt.ledger, held)
    assert listing.resumed == (() if unverified else ((run_id, 1),))
