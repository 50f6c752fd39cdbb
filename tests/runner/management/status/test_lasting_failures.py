"""Which successes and resolutions clear a schedule's problem. Times are hours after the schedule's creation."""

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.tables import queries
from tests.runner.management.rerun.test_queued_reruns import fail
from tests.support.failing_work import find_troubled
from tests.support.live_management import NAME
from tests.support.occurrences import HOUR_MS, HOURLY, ScheduleDriver, at


@pytest.fixture
def site():
    """Return a driver whose `events` are the kinds of those that its commands raised."""
    site = ScheduleDriver()
    site.events, commit = [], site.live.commit

    def recording(op):
        result = commit(op)
        site.events += [each.kind for each in result.news]
        return result

    site.live.commit = recording
    return site


def schedule(site):
    return queries.schedule_named(site.db, "demo", "tick")


def problems(site):
    """Return the problem and run that `status` shows."""
    found = find_troubled(site.db, site.clock.now_ms)
    return [(each.problem, each.run_id) for each in found]


def finish(site, *results):
    """Run the next attempts with these results, and return their run IDs."""
    run_ids = []
    for succeeded in results:
        site.finish(attempt := site.start(), succeeded=succeeded)
        run_ids.append(attempt[0])
    return run_ids


async def rerun(site, *run_ids):
    await site.post("rerun/batch", {"run_ids": run_ids, "may_have_run": True})


async def resolve(site, run_id, outcome="done"):
    assert "state" in await site.post("resolve", {"run_id": run_id, "outcome": outcome}, because="paid by hand")


async def backfill_with_failure(site, **settings):
    """Backfill three hours, of which the second fails, and return its run ID."""
    await site.apply(HOURLY | settings)
    await site.backfill(-3, -1)
    return finish(site, True, False, True)[1]


async def test_the_failed_day_of_a_backfill_stays_until_its_own_rerun_succeeds(site):
    failed = await backfill_with_failure(site)
    assert (problems(site), site.events) == ([("failed", failed)], ["failed"])
    await rerun(site, failed)
    finish(site, True)
    assert (problems(site), site.events) == ([], ["failed", "recovered"])


async def test_the_next_live_success_clears_it_for_good(site):
    await backfill_with_failure(site)
    site.advance(1)
    finish(site, True)
    assert problems(site) == []
    (later,) = fail(site, 2)
    await rerun(site, later)
    finish(site, True)
    assert problems(site) == []


async def test_the_rerun_of_an_earlier_failure_does_not_clear_a_later_one(site):
    await site.apply(HOURLY)
    (monday,) = fail(site, 1)
    site.advance(2, work=True)
    site.advance(3)
    wednesday = site.start()
    await rerun(site, monday)
    site.finish(wednesday, succeeded=False)
    finish(site, True)
    assert problems(site) == [("failed", wednesday[0])]


async def test_a_bulk_rerun_recovers_with_its_last_run(site):
    await site.apply(HOURLY)
    await rerun(site, *fail(site, 1, 2, 3))
    finish(site, True, True)
    assert schedule(site).problem is not None
    finish(site, True)
    assert (problems(site), site.events.count("recovered")) == ([], 1)


async def test_a_failure_after_a_success_is_notified_although_the_problem_lasted(site):
    await site.apply(HOURLY)
    rule = NAME | {"name": "mail", "on": ["failed"], "command": {"argv": ["mail"]}, "pool": "idle"}
    await site.post("apply", {"notify": [rule], "pools": [{"name": "idle", "limit": 1}]})
    await site.backfill(-4, -1)
    for succeeded in (False, False, True, False):
        finish(site, succeeded)
    assert site.db.execute("SELECT count FROM notices").fetchall() == [(2,)]


async def test_a_catch_up_clears_missed_occurrences_but_no_failure(site):
    await site.apply(HOURLY | {"catch_up": {"policy": "latest", "window_s": 3_600}})
    site.advance(3.5)
    assert schedule(site).problem == "missed"
    finish(site, True)
    assert problems(site) == []
    (failed,) = fail(site, 4)
    site.advance(5.5)
    finish(site, True)
    assert problems(site) == [("failed", failed)]


async def test_missed_occurrences_outlast_an_older_rerun_but_not_their_backfill(site):
    await site.apply(HOURLY | {"catch_up": {"policy": "none"}})
    (failed,) = fail(site, 1)
    site.advance(3.5)
    await rerun(site, failed)
    finish(site, True)
    assert problems(site) == [("missed", None)]
    await site.backfill(2, 3, include_skipped=True)
    site.drain()
    assert problems(site) == []


async def test_a_released_unknown_run_outlasts_a_backfill(site):
    await site.apply(HOURLY | {"on_unknown": "release"})
    await site.backfill(-2, -1)
    lost = site.start()
    site.live.commit(LoseOp(*lost, "worker_out_of_contact"))
    finish(site, True)
    assert problems(site) == [("unknown", lost[0])]


async def test_a_failure_outlasts_the_pruning_of_its_run(site):
    await site.apply(HOURLY | {"keep": 1})
    await site.backfill(-4, -1)
    failed, *_ = finish(site, False, True, True)
    site.prune(0.5)
    assert queries.run(site.db, failed) is None
    finish(site, True)
    assert problems(site) == [("failed", None)]


async def test_a_failure_from_before_the_upgrade_outlasts_a_backfill_of_earlier_times(site):
    await site.apply(HOURLY)
    (failed,) = fail(site, 1)
    site.db.execute("DELETE FROM open_failures")
    await site.backfill(-1, -1)
    finish(site, True)
    assert problems(site) == [("failed", failed)]


async def test_a_backfill_restarts_expect_only_while_nothing_has_failed(site):
    await site.apply(HOURLY | {"expect_s": 7_200})
    await site.backfill(-3, -1)
    site.advance(0.25)
    finish(site, True, False)
    deadline_ms = site.clock.now_ms + 2 * HOUR_MS
    site.advance(0.5)
    finish(site, True)
    assert schedule(site).overdue_ms == deadline_ms


async def test_resolving_the_last_failure_recovers_and_undoing_that_fails_again(site):
    await site.apply(HOURLY | {"expect_s": 36_000})
    first, second = fail(site, 1, 2)
    await resolve(site, second)
    assert problems(site) == [("failed", first)]
    await resolve(site, first, "not_needed")
    assert (problems(site), schedule(site).overdue_ms) == ([], site.clock.now_ms + 10 * HOUR_MS)
    await resolve(site, first, "undo")
    assert problems(site) == [("failed", first)]


async def test_the_resolution_of_work_that_a_live_success_left_behind_changes_nothing(site):
    await site.apply(HOURLY | {"expect_s": 36_000})
    (failed,) = fail(site, 1)
    site.advance(2, work=True)
    deadline_ms = schedule(site).overdue_ms
    site.advance(2.5)
    for outcome in ("done", "undo"):
        await resolve(site, failed, outcome)
        assert (problems(site), schedule(site).overdue_ms) == ([], deadline_ms)


async def test_resolving_missed_occurrences_recovers(site):
    await site.apply(HOURLY | {"catch_up": {"policy": "none"}})
    site.advance(2.5)
    for first, last, outcome, expected in ((2, 2, "done", 1), (1, 1, "not_needed", 0), (1, 2, "undo", 1)):
        await site.post("resolve/range", NAME | {"from": at(first), "to": at(last), "outcome": outcome}, because="x")
        assert problems(site) == [("missed", None)] * expected
