"""What `once` costs the state machine, counted in statements and records."""

import pytest
from msgspec import UNSET

from fencepost.runner.checkpoint.apply import machine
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
