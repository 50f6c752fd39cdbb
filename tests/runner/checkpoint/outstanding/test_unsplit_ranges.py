"""A forced backfill into skipped times from before a retiming, whose range no calendar can split any more."""

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled, SkipSlice
from fencepost.runner.checkpoint.states.attempt_numbers import next_attempt_number
from fencepost.runner.checkpoint.states.dependency import Records, Upstream, decide
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.schedule_spec import Every, Missed, Retry
from tests.runner.checkpoint.rerun.test_backfilling import backfill
from tests.support.checkpoint import CheckpointDriver, spec
from tests.support.dependants import after, record, row

FIRST_MS, INSIDE_MS, LAST_MS = 2_000, 4_000, 6_000
COPY = (FIRST_MS, "Skipped", "not_succeeded")


def retimed_after_an_outage(version=None):
    driver = CheckpointDriver(version=version)
    driver.acquire()
    driver.apply(spec(), after("b", required=True))
    driver.now_ms = LAST_MS
    driver.materialise(missed=(Missed(FIRST_MS, LAST_MS, 5, "missed_window"),))
    driver.now_ms += 500
    driver.apply(spec(trigger=Every(2), retry=Retry(1)))
    assert record(driver) == [COPY]
    return driver


def set_enabled(driver, *values):
    for enabled in values:
        assert driver.do(SetEnabled(driver.operation(), "demo", "b", enabled=enabled)).kind == "done"


def force_upstream(driver, *, succeeded=True, **fields):
    (run_id,) = backfill(driver, INSIDE_MS, include_skipped=True, force=True, **fields).detail["runs"]
    n = next_attempt_number(queries.head(driver.db), driver.run(run_id), [])
    assert driver.claim(run_id, n).kind == "claimed"
    assert driver.admit(run_id, n).kind == "granted"
    driver.finish(run_id, n, succeeded=succeeded)


@pytest.mark.parametrize("switches", [(), (False, True)])
def test_the_dependant_follows_whether_or_not_it_was_paused_since(switches):
    driver = retimed_after_an_outage()
    set_enabled(driver, *switches)
    force_upstream(driver)
    assert sorted(record(driver)) == [COPY, (INSIDE_MS, "Pending", None)]


@pytest.mark.parametrize("cause", ["failure", "pause", "restore", "resumption and restore"])
def test_a_dependant_that_does_not_run_keeps_its_range_whole(cause):
    driver = retimed_after_an_outage()
    set_enabled(driver, *{"pause": [False], "resumption and restore": [False, True]}.get(cause, []))
    if "restore" in cause:
        driver.restore()
        driver.acquire()
    force_upstream(driver, succeeded=cause != "failure")
    assert record(driver) == [COPY]
    assert queries.run_or_skip_at(driver.db, row(driver).schedule_id, LAST_MS).count == 5


@pytest.mark.parametrize("doubt", [{}, {"has_predecessor": True}, {"may_have_new_key": True}, {"reason": "pruned"}])
def test_any_other_doubt_still_holds_a_resumed_dependant_back(doubt):
    driver = retimed_after_an_outage()
    set_enabled(driver, False, True)
    head, dependant = queries.head(driver.db), row(driver)
    verdict = coverage.classify(driver.db, head, dependant, INSIDE_MS, assumed_success="run")
    success = Upstream(run_id="run", at_ms=INSIDE_MS, succeeded=True, is_backfilled=True)
    records = Records(has_run=False, skip=None, verdict=replace(verdict, **doubt))
    assert decide(head, dependant, success, records, 8).creates_run == (not doubt)


@pytest.mark.parametrize("slices", [(), (SkipSlice(FIRST_MS, 2, 3_000, (INSIDE_MS,), 5_000),)], ids=["whole", "split"])
def test_a_failed_backfill_leaves_times_that_were_skipped_while_optional_as_they_were(slices):
    driver = CheckpointDriver()
    driver.acquire()
    driver.apply(spec(retry=Retry(1)), after("b"), after("c", "b", required=True))
    driver.now_ms = LAST_MS
    driver.materialise(missed=(Missed(FIRST_MS, LAST_MS, 5, "missed_window"),))
    driver.apply(after("b", required=True))
    force_upstream(driver, succeeded=False, slices=slices)
    assert len(record(driver)) == (3 if slices else 1)
    outstanding = "SELECT schedule, SUM(count) FROM skips WHERE outstanding_revision IS NOT NULL GROUP BY schedule"
    assert driver.db.execute(outstanding).fetchall() == [("c", 5)]


def test_version_7_keeps_its_results():
    resumed, failed = retimed_after_an_outage(7), retimed_after_an_outage(7)
    set_enabled(resumed, False, True)
    force_upstream(resumed)
    assert record(resumed) == [COPY]
    force_upstream(failed, succeeded=False)
    assert sorted(record(failed)) == [COPY, (INSIDE_MS, "Skipped", "not_succeeded")]
