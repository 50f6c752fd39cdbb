"""Which runs may take their schedule's edited definition."""

import pytest
from msgspec import UNSET

from fencepost.models.params import Param
from fencepost.runner.checkpoint.ops.attempt_ops import FenceOp, FollowEdit
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import PoolSpec, Retry
from fencepost.worker.protocol import Forfeit, TaskTarget
from tests.support.checkpoint import SCHEDULE, owned_checkpoint, spec

OLD, NEW = TaskTarget("old"), TaskTarget("new", {"fast": True})
RETRY = Retry(attempts=3, backoff_ms=0, factor_milli=1_000, max_ms=0)


def edit_and_follow(driver, run_id, **changes):
    """Return the run's target afterwards."""
    assert driver.apply(spec(**{"target": NEW, **changes}), pools=(PoolSpec("other", 1),)).kind == "done"
    driver.do(FollowEdit(run_id, queries.schedule(driver.db, SCHEDULE).definition_revision))
    run = driver.run(run_id)
    return queries.verified_target(driver.db, run.schedule_id, run.digest)


def test_a_run_takes_the_call_pool_and_retries_and_keeps_its_identity():
    driver = owned_checkpoint(spec(target=OLD))
    before = driver.run(driver.create_run())
    assert edit_and_follow(driver, before.run_id, pool="other", retry=RETRY) == NEW
    after = driver.run(before.run_id)
    assert (after.needs, after.pool, after.attempts_allowed) == ("new", "other", 3)
    assert (after.occurrence, after.start_deadline_ms, after.holds_slot) == (
        before.occurrence,
        before.start_deadline_ms,
        True,
    )
    assert queries.verified_target(driver.db, before.schedule_id, before.digest) is None
    assert driver.claim(before.run_id, authorities=("other",)).kind == "claimed"


def test_a_claim_must_be_fenced_first_and_then_gets_no_permit():
    driver = owned_checkpoint(spec(target=OLD))
    driver.claim(run_id := driver.create_run())
    assert edit_and_follow(driver, run_id) == OLD
    driver.do(FenceOp(run_id, 1, "claim_deadline"))
    assert edit_and_follow(driver, run_id) == NEW
    assert driver.admit(run_id).kind == "denied"


def end_unstarted(driver, run_id, reason, n=1):
    if reason == "not_consumed":
        driver.report(Forfeit, run_id, n)
    else:
        driver.finish(run_id, n, succeeded=False, reason=reason, exit_code=None)
    assert (driver.run(run_id).state.value, driver.attempt(run_id, n).reason) == ("Pending", reason)


@pytest.mark.parametrize("reason", ["not_consumed", "not_started"])
@pytest.mark.parametrize(("version", "expected"), [(7, OLD), (8, NEW)])
def test_a_run_whose_permit_started_nothing_follows_from_version_8(reason, version, expected):
    driver = owned_checkpoint(spec(target=OLD))
    driver.version = version
    end_unstarted(driver, run_id := driver.admitted(), reason)
    assert edit_and_follow(driver, run_id, retry=Retry(1)) == expected
    assert driver.admit(run_id).kind == "denied"
    driver.now_ms = max(driver.now_ms, driver.run(run_id).not_before_ms)
    assert (driver.claim(run_id, 2).kind, driver.admit(run_id, 2).kind) == ("claimed", "granted")


def test_a_forfeited_retry_of_work_that_started_keeps_its_call():
    driver = owned_checkpoint(spec(target=OLD, retry=RETRY))
    driver.finish(run_id := driver.admitted(), succeeded=False)
    assert (driver.claim(run_id, 2).kind, driver.admit(run_id, 2).kind) == ("claimed", "granted")
    end_unstarted(driver, run_id, "not_consumed", 2)
    assert edit_and_follow(driver, run_id) == OLD


def test_a_run_that_started_keeps_its_call():
    driver = owned_checkpoint(spec(target=OLD, retry=RETRY))
    driver.finish(run_id := driver.admitted(), succeeded=False)
    assert (driver.run(run_id).state.value, edit_and_follow(driver, run_id)) == ("Pending", OLD)


def test_a_run_does_not_follow_into_shadow_mode_or_a_deletion():
    driver = owned_checkpoint(spec(target=OLD))
    run_id = driver.create_run()
    assert edit_and_follow(driver, run_id, shadow=True) == OLD
    driver.apply(spec(target=NEW))
    driver.do(Delete(driver.operation(), "demo", "tick"))
    assert driver.do(FollowEdit(run_id, queries.schedule(driver.db, SCHEDULE).definition_revision)).kind == "refused"


def test_an_operation_for_a_superseded_edit_is_refused():
    driver = owned_checkpoint(spec(target=OLD))
    run_id = driver.create_run()
    driver.apply(spec(target=NEW))
    revision = queries.schedule(driver.db, SCHEDULE).definition_revision
    driver.apply(spec(target=TaskTarget("newer")))
    assert driver.do(FollowEdit(run_id, revision)).kind == "refused"


@pytest.mark.parametrize(
    ("params", "args"),
    [
        ({"day": Param(default="1"), "region": Param(default="us")}, {"day": "7", "region": "eu", "fast": True}),
        ({"day": Param(type="integer"), "region": Param()}, None),
        ({"day": Param(), "region": Param(choices=("us",))}, None),
        ({"day": Param(), "region": Param(), "required": Param()}, None),
        ({"day": Param()}, None),
        (UNSET, None),
    ],
)
def test_a_trigger_follows_only_with_all_its_values(params, args):
    driver = owned_checkpoint(spec(target=OLD, params={"day": Param(), "region": Param(default="eu")}))
    run_id = driver.do(Trigger(driver.operation(), "demo", "tick", False, {"day": "7"})).detail["run_id"]
    expected = TaskTarget("old", {"day": "7", "region": "eu"}) if args is None else TaskTarget("new", args)
    assert edit_and_follow(driver, run_id, params=params) == expected
