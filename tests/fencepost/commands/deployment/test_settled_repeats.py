"""A repeat that release 0.12.0 marked pages only if a person must decide. Hour 24 is the second midnight."""

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.owner.retention import RetentionScan, scan_expired
from fencepost.worker.protocol import Acceptance, Finish
from tests.fencepost.commands.deployment.test_retimed_payments import (
    load,
    outstanding,
    paid_until,
    payment,
    payout,
    skipped_repeats,
    surplus,
)
from tests.support.deployments import Site, hourly
from tests.support.occurrences import FIXED

DAY = 24
ONCE = {"once": {"id": "pay", "per": "month"}}


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def plain(hour, name="tick", **settings):
    return hourly(name, **{"cron": f"0 {hour} * * *"} | settings)


def monthly(day, **settings):
    return hourly("tick", **{"cron": f"0 9 {day} * *"} | settings)


@pytest.mark.parametrize("required", [True, False])
def test_other_work_is_outstanding_until_it_is_triggered(site, required):
    site.send(plain(6, required=required))
    site.advance(6, work=True)
    site.move_as_0_12(plain(7, required=required, **FIXED))
    assert (paid_until(site, 8), outstanding(site)) == ([6], surplus(7))
    site.cli("trigger demo/tick")
    assert (site.drain(), outstanding(site)) == ([6, 8], [])


@pytest.mark.parametrize(
    ("succeeded", "required", "expected"),
    [(True, True, []), (False, True, [("tick", 6, "exit")]), (False, False, surplus(7))],
)
def test_the_skip_waits_for_an_unfinished_run(site, succeeded, required, expected):
    site.send(plain(6, required=required, retention="1m"))
    site.advance(6)
    attempt = site.start()
    site.move_as_0_12(plain(7, required=required, retention="1m"))
    site.advance(7)
    site.prune(9)
    assert (outstanding(site), skipped_repeats(site)) == ([], surplus(7))
    site.finish(attempt, succeeded=succeeded)
    assert outstanding(site) == expected


def test_a_settled_skip_expires_with_the_history(site):
    site.send(plain(6, retention="1m"))
    site.advance(6)
    attempt = site.start()
    site.move_as_0_12(plain(7, retention="1m"))
    site.advance(7)
    site.finish(attempt)
    site.prune(9)
    assert skipped_repeats(site) == []


def test_the_skip_follows_the_resolution_of_a_failed_run_with_its_dependant(site):
    site.send(plain(6, "load"), payout())
    site.advance(6)
    attempt = site.start()
    site.finish(attempt, succeeded=False)
    site.move_as_0_12(plain(7, "load"))
    site.advance(7)
    waiting = [("tick", 6, "not_succeeded")]
    assert outstanding(site) == [("load", 6, "exit"), *waiting]
    site.cli(f"resolve {attempt[0]} --done --because paid")
    assert outstanding(site) == waiting
    site.cli(f"resolve {attempt[0]} --not-needed --because 'the new time pays'")
    assert outstanding(site) == [*surplus(7, name="load"), *waiting, ("tick", 7, "not_succeeded")]
    site.cli(f"resolve {attempt[0]} --undo --because mistake")
    assert outstanding(site) == [("load", 6, "exit"), *waiting]


def sweep(site, hour):
    """Prune as the owner does, and return how many runs were deleted."""
    site.advance(hour)
    now_ms, retention, deleted = site.clock.now_ms, RetentionScan(60.0), 0
    retention.record_scan(scan_expired(site.db, "", now_ms, now_ms), 0.0)
    for op in retention.due_prunes(0.0, now_ms, lambda _: False):
        deleted += site.live.commit(op).detail["runs"]
    return deleted


def test_retention_deletes_a_month_only_when_it_has_ended(site):
    site.send(monthly(1, retention="1m"))
    site.advance(9, 31 * DAY + 9, work=True)
    assert [sweep(site, hour) for hour in (40 * DAY, 58 * DAY + 23, 59 * DAY + 1)] == [1, 0, 1]


@pytest.mark.parametrize("settings", [{"idempotent": True}, ONCE, {"cron": "0 9 * * thu"}], ids=str)
def test_other_schedules_keep_no_history_beyond_their_retention(site, settings):
    site.send(monthly(1, retention="1d", **settings))
    site.advance(9, work=True)
    assert sweep(site, 3 * DAY) == 1


def test_a_dependant_that_has_not_followed_the_earlier_run_is_not_lost(site):
    site.send(plain(6, "load"), payment(18))
    site.advance(6, 6.5, work=True)
    site.move_as_0_12(plain(7, "load"), payout())
    assert (paid_until(site, 8), outstanding(site)) == ([], [*surplus(7, name="load"), ("tick", 7, "not_succeeded")])


def test_a_payout_after_an_idempotent_load_is_judged_by_its_own_run(site):
    site.send(load(6), payout())
    site.advance(6, work=True)
    site.move_as_0_12(load(7))
    assert (paid_until(site, 8), site.launched["load"], outstanding(site)) == ([6], [6, 7], [])


def test_a_success_on_the_short_path_settles_the_skip(site):
    site.send(plain(6))
    site.advance(6, work=True)
    site.move_as_0_12(plain(7, **FIXED))
    site.advance(7, 8)
    site.cli("trigger demo/tick")
    run_id, n = site.start()
    now_ms = site.clock.now_ms
    accepted = Acceptance(execution_id="x", started_ms=now_ms)
    finish = Finish(
        run_id=run_id, attempt=n, incarnation="a", ledger="l", ended_ms=now_ms, succeeded=True, accepted=accepted
    )
    assert site.live.commit(ReportOp("w1", finish)).kind == "recorded"
    assert outstanding(site) == []
