"""What `once` costs the state machine, counted in statements and records."""

from datetime import date

import pytest
from msgspec import UNSET

from fencepost.models.once import Once
from fencepost.runner.checkpoint.apply import machine
from fencepost.runner.checkpoint.apply.once import adoption, holders
from fencepost.runner.checkpoint.tables.transaction import Commit
from tests.support.checkpoint import spec
from tests.support.once import DAILY, Payout


@pytest.mark.parametrize(
    ("once", "expected"), [(UNSET, []), (DAILY, ["SELECT", "SELECT", "INSERT", "UPDATE"])], ids=["without", "with"]
)
def test_an_ordinary_run_keeps_the_short_path_and_needs_few_statements(once, expected, monkeypatch):
    payout = Payout.declared(once=once, timezone="Asia/Tokyo", required=True, idempotent=False)
    payout.pay(payout.due(1))
    statements = []
    monkeypatch.setattr(payout, "compare", lambda *_: None)
    monkeypatch.setattr(machine, "_apply_op", lambda _, op: pytest.fail(f"the general path applied {op}"))
    payout.db.set_trace_callback(statements.append)
    payout.pay(payout.due(2))
    assert payout.paid == [1, 2]
    assert [each.split()[0] for each in statements if "period_records" in each] == expected


@pytest.mark.parametrize(
    ("succeeded", "expected"),
    [
        pytest.param(True, ["possibly_held", "possibly_held", "held", "free"], id="all share the successes"),
        pytest.param(False, ["possibly_held", "held", "held", "free"], id="only those with failures share those"),
    ],
)
def test_the_schedules_of_an_apply_share_the_budget_of_adoption(succeeded, expected, monkeypatch):
    monkeypatch.setattr(adoption, "MAX_PER_APPLY", 2)
    monkeypatch.setattr(adoption, "MAX_SUCCESSES_PER_APPLY", 2)
    payout = Payout.declared(once=UNSET)
    payout.edit(spec("other"))
    for day in (1, 2, 3):
        payout.pay(payout.due(day), succeeded=succeeded)
    payout.edit(spec("other", once=Once("other", "day")), once=DAILY)
    commit = Commit.read_only(payout.db, payout.now_ms, payout.version)
    assert [holders.holding_of(commit, "demo", DAILY, date(2026, 1, day)).state for day in (1, 2, 3, 4)] == expected
