"""Only a request that was made under `idempotent = false`, and before any stop request, says that nothing was done."""

import pytest
from msgspec import UNSET

from fencepost.runner.checkpoint.ops.attempt_ops import FollowEdit
from tests.support.idempotent import Payouts, payout, started

ASKS = {"failure_kind": "retry_requested"}
"""All that a 0.8.0 worker reports of a listed exception."""
OLD_RETRY_LATER = ASKS | {"retry_in_ms": 5}
LISTED = ASKS | {"retry_request": "listed"}
RETRY_LATER = OLD_RETRY_LATER | {"retry_request": "explicit"}
EXITS = {"reason": "exit", "exit_code": 1}
LISTED_FAILURES = [("command", EXITS), ("pod", EXITS), ("task", LISTED), ("task", ASKS)]


def listing(idempotent, kind, *, has_failure=True, **settings):
    """Return a schedule whose list has a refusal, and perhaps the failure of these tests."""
    if kind == "task":
        names = ["bank.Busy", "ConnectionError"] if has_failure else ["bank.Busy"]
        return payout(idempotent, call={"task": "pay", "retry_on": names}, **settings)
    codes = [1, 75] if has_failure else [75]
    return payout(idempotent, kind, retry={"attempts": 3, "on_exit_codes": codes}, **settings)


async def queued(schedule):
    site = Payouts()
    await site.define(schedule)
    site.run_id = site.due(1)
    return site


def launches_until_final(site, report, declared=UNSET):
    """Fail every attempt that gets a permit in the same way, and count them."""
    count = 0
    while site.claim().kind == "claimed" and site.admit(declared).kind == "granted":
        site.fails(**report)
        count += 1
    return count


async def has_caution(site):
    """Return whether the advice has a caution, after checking that a bulk rerun agrees."""
    (item,) = await site.items()
    is_cautioned = item["action"]["caution"] is not None
    await site.cli("rerun --outstanding")
    assert site.states[0] == ("Failed" if is_cautioned else "Pending")
    return is_cautioned


@pytest.mark.parametrize("before", [None, True])
@pytest.mark.parametrize("when", ["running", "waiting", "claimed"])
@pytest.mark.parametrize(("kind", "report"), [("command", EXITS), ("task", LISTED), ("task", RETRY_LATER)])
async def test_an_edit_to_false_withdraws_a_request_whose_permit_preceded_it(kind, report, when, before):
    site = await queued(listing(before, kind))
    site.start()
    if when != "running":
        site.fails(**report)
    if when == "claimed":
        site.claim()
    await site.define(listing(False, kind))
    if when == "running":
        site.fails(**report)
    assert (site.states[0], site.events) == ("Failed", ["failed"])
    assert await has_caution(site)


async def test_the_permit_of_a_worker_that_declares_false_withdraws_an_earlier_request():
    site = await started(None)
    site.fails(**ASKS)
    assert launches_until_final(site, ASKS, declared=False) == 0
    assert await has_caution(site)


@pytest.mark.parametrize(("kind", "report"), [*LISTED_FAILURES, ("task", LISTED | {"retry_in_ms": 5})])
async def test_the_list_of_a_run_that_was_queued_before_the_edit_does_not_count(kind, report):
    site = await queued(listing(None, kind))
    await site.define(listing(False, kind, has_failure=False))
    assert launches_until_final(site, report) == 1
    assert await has_caution(site)

    await site.post("/v1/rerun", {"run_id": site.run_id})  # it keeps its list, and stores `false` by now
    assert launches_until_final(site, report) == 1

    await site.define(listing(None, kind))  # a rollback
    await site.post("/v1/rerun", {"run_id": site.run_id})
    assert launches_until_final(site, report) == 1


async def test_the_rerun_of_a_withdrawn_retry_uses_a_list_only_with_the_current_definition():
    site = await queued(listing(None, "command"))
    site.start()
    site.fails(**EXITS)
    await site.define(listing(False, "command", has_failure=False))
    await site.post("/v1/rerun", {"run_id": site.run_id})
    assert launches_until_final(site, EXITS) == 1
    await site.post("/v1/rerun", {"run_id": site.run_id, "current": True})
    assert launches_until_final(site, EXITS | {"exit_code": 75}) == 3


async def test_a_stranded_run_that_keeps_false_does_not_trust_the_list_of_an_undeclared_schedule():
    site = await queued(payout(False))
    await site.define(listing(None, "command"))
    assert site.live.commit(FollowEdit(site.run_id, site.row().definition_revision)).kind == "done"
    assert launches_until_final(site, EXITS) == 1


@pytest.mark.parametrize("report", [RETRY_LATER, OLD_RETRY_LATER])
async def test_retry_later_counts_beside_an_outdated_list(report):
    site = await queued(listing(None, "task"))
    await site.define(payout(False))
    assert launches_until_final(site, report) == 3
    assert not await has_caution(site)


@pytest.mark.parametrize(("kind", "report"), LISTED_FAILURES)
@pytest.mark.parametrize(
    ("before", "after", "has_failure", "is_cautioned"),
    [(False, False, True, False), (False, False, False, True), (False, None, False, False), (None, False, True, False)],
)
async def test_a_list_that_was_in_force_with_false_keeps_its_retries(
    kind, report, before, after, has_failure, is_cautioned
):
    """Dropping a failure from the list under `false` suggests that it can follow an effect."""
    site = await queued(listing(before, kind))
    await site.define(listing(after, kind, has_failure=has_failure))
    assert launches_until_final(site, report) == 3
    assert await has_caution(site) is (is_cautioned or kind == "task")  # a listed exception rules out no effect


@pytest.mark.parametrize("report", [LISTED, ASKS])
@pytest.mark.parametrize(
    ("schedule", "declared", "may_have_run"),
    [
        (payout(False), False, False),
        (payout(None), False, False),
        (payout(False), UNSET, True),
        (listing(None, "task"), False, True),
    ],
)
async def test_a_list_that_was_declared_apart_from_false_is_retried_with_a_caution(
    schedule, declared, may_have_run, report
):
    site = await queued(schedule)
    assert launches_until_final(site, report, declared) == 3
    assert (await site.items())[0]["may_have_run"] is may_have_run
    assert await has_caution(site)


@pytest.mark.parametrize(("has_failure", "state"), [(False, "Failed"), (True, "Pending")])
async def test_the_apply_that_follows_a_restart_decides_about_the_schedules_list(has_failure, state):
    site = await queued(listing(None, "task"))
    site.start(idempotent=False)
    site.fails(**LISTED)
    assert site.states[0] == "Pending"
    await site.define(listing(False, "task", has_failure=has_failure))
    assert site.states[0] == state


@pytest.mark.parametrize(
    ("kind", "report"),
    [
        ("task", ASKS | {"retry_request": "after_stop"}),
        ("task", OLD_RETRY_LATER | {"retry_request": "after_stop"}),
        ("task", ASKS | {"reason": "timeout"}),
        ("task", OLD_RETRY_LATER | {"evidence": "was asked to stop, and raised fencepost.RetryLater: later"}),
        ("command", EXITS | {"failure_kind": "cut_off"}),
        ("pod", EXITS | {"failure_kind": "cut_off"}),
    ],
)
async def test_giving_up_is_retried_but_may_have_had_an_effect(kind, report):
    site = await queued(listing(False, kind))
    site.start()
    site.fails(**report)
    assert launches_until_final(site, RETRY_LATER if kind == "task" else EXITS) == 2
    assert (await site.items())[0]["may_have_run"]
    assert await has_caution(site)
    await site.cli("rerun --outstanding --may-have-run")
    assert site.states[0] == "Pending"
