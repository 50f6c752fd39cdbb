"""An apply that prunes in several steps, among schedules whose paydays are waiting."""

import pytest

from fencepost.runner.checkpoint.apply.deployment import pruning
from tests.support.payroll import NEXT, PAYSLIPS, Payroll


@pytest.mark.parametrize("count", [8, 20])
async def test_every_step_leaves_its_waiting_paydays_outstanding(monkeypatch, count):
    monkeypatch.setattr(pruning, "MAX_ROWS", 6)
    monkeypatch.setattr(pruning, "DELETIONS_PER_STEP", 3)
    payroll = await Payroll.declared(NEXT)
    names = [f"pay-{n:02}" for n in range(count)]
    for name in names:
        await payroll.apply(payroll.settings | {"name": name, "command": {"argv": [name]}}, source="file")
    payroll.live_until("01-25 12:00")
    reply = await payroll.apply(PAYSLIPS | {"after": None, "cron": "0 0 1 1 *"}, source="file", prune="true")
    assert sorted(each["name"] for each in reply["deleted"]) == [*names, "tick"]
    assert {name: payroll.outstanding(name) for name in names} == {name: {"01-25": "shift_removed"} for name in names}
