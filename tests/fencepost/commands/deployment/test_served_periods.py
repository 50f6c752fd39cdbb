"""What release 0.12.0 stored for a change of time keeps its effect. Hours count from midnight on 1 January."""

import json
from datetime import date
from functools import partial

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Omitted, Review, SetEnabled
from fencepost.runner.schedule_spec import After, Cron, Omission
from tests.fencepost.commands.deployment.test_retimed_payments import load, occurrence, paid_until, payment, payout
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.deployments import Site
from tests.support.once import at

KEYS = {"catch_up": {"window": "10m"}, "retention": "1m"}
LONDON = {"timezone": "Europe/London"}


@pytest.fixture
def missed(tmp_path):
    site = Site(tmp_path)
    site.send(payment(6, **KEYS))
    site.advance(7)
    return site


@pytest.mark.parametrize(("is_made_up", "expected"), [(False, [9]), (True, [7])])
def test_the_new_time_pays_unless_a_manual_run_has(missed, is_made_up, expected):
    if is_made_up:
        missed.cli("trigger demo/tick")
        missed.drain()
    missed.move_as_0_12(payment(9, **KEYS))
    assert paid_until(missed, 10) == expected


def test_a_kept_backfill_does_not_repeat_a_pruned_payment(missed):
    missed.move_as_0_12(payment(9, **KEYS))
    (item,), _ = json.JSONDecoder().raw_decode(missed.cli("decisions --json"))
    assert paid_until(missed, 10) == [9]
    missed.advance(11)
    missed.prune(11)
    assert not missed.db.execute("SELECT 1 FROM runs").fetchall()
    missed.cli(item["advice"]["action"]["command"].removeprefix("fencepost "), status=1)
    assert missed.drain() == [9]


@pytest.mark.parametrize(("served", "expected"), [(date(2026, 1, 1), [6]), (date(2026, 1, 2), [6, 7])])
def test_a_dependant_follows_a_backfill_unless_its_local_date_is_the_served_one(
    tmp_path, monkeypatch, served, expected
):
    monkeypatch.setattr("tests.support.occurrences.ClaimOp", partial(ClaimOp, utc_offset_s=0))  # as the owner claims
    site = Site(tmp_path)
    site.send(load(6) | LONDON, payout())
    site.advance(6, work=True)
    site.move_as_0_12(load(7) | LONDON | KEYS, payout(), day=served)
    site.advance(8)
    site.cli(f"backfill {occurrence(7, 'load')} --include-skipped")
    assert site.drain() == expected


def test_no_pause_excuses_a_period_in_lost_history():
    driver = owned_checkpoint(spec("unrelated", schedule_id="unrelated"))
    driver.now_ms = at(1)
    driver.apply(spec(trigger=Cron("0 20 * * *"), required=True), spec("mail", trigger=After("tick"), required=True))
    for name in ("tick", "mail"):
        driver.do(SetEnabled(driver.operation(), "demo", name, False))
    driver.now_ms = at(1, 12)
    lost = Omitted("demo/tick", Omission(at(1, 6), 0, "day"), is_lost=True)
    edited = spec(trigger=Cron("0 6 * * *"), required=True)
    driver.do(Apply(driver.operation(), (), (edited,), review=Review(2**31, omitted=(lost,))))
    outstanding = driver.db.execute("SELECT schedule, first_ms FROM skips WHERE outstanding_revision IS NOT NULL")
    assert sorted(outstanding) == [("mail", at(1, 6)), ("tick", at(1, 6))]
