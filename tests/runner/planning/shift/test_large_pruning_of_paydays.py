"""An apply that prunes in several steps, among schedules whose paydays are waiting."""

from datetime import UTC, datetime

import pytest

import fencepost.testing
from fencepost.runner.checkpoint.apply.deployment import pruning
from tests.support.once_shop import OnceShop
from tests.support.payroll import NEXT, PAYSLIPS, Payroll

_TABLE = """
[[schedule]]
namespace = "hr"
name = "{name}"
cron = "0 9 25 * *"
exclude = ["sat,sun"]
shift.to = "next"
command.argv = ["{name}"]
"""


@pytest.mark.parametrize("count", [8, 20])
async def test_every_step_leaves_its_waiting_paydays_outstanding(monkeypatch, count):
    monkeypatch.setattr(pruning, "MAX_ROWS", 6)
    monkeypatch.setattr(pruning, "DELETIONS_PER_STEP", 3)
    payroll = await Payroll.declared(NEXT)
    names = [f"pay-{n:02}" for n in range(count)]
    others = [payroll.settings | {"name": name, "command": {"argv": [name]}} for name in names]
    await payroll.apply(payroll.settings, *others, source="file", set="hr")
    payroll.live_until("01-25 12:00")
    reply = await payroll.apply(PAYSLIPS | {"after": None, "cron": "0 0 1 1 *"}, source="file", set="hr", prune="true")
    assert sorted(each["name"] for each in reply["deleted"]) == [*names, "tick"]
    assert {name: payroll.outstanding(name) for name in names} == {name: {"01-25": "shift_removed"} for name in names}


def test_the_owner_replans_each_step(monkeypatch, tmp_path):
    monkeypatch.setattr(pruning, "MAX_ROWS", 6)
    monkeypatch.setattr(pruning, "DELETIONS_PER_STEP", 3)
    monkeypatch.chdir(tmp_path)
    shop = OnceShop()
    shop.client = fencepost.testing.Client(now=datetime(2026, 1, 24, tzinfo=UTC))
    tables = [_TABLE.format(name=f"pay-{n:02}") for n in range(20)]
    (tmp_path / "old.toml").write_text("".join(tables))
    (tmp_path / "new.toml").write_text(tables[0])
    shop.cli("fencepost apply --file old.toml --set hr")
    shop.client.advance("36h")
    shop.cli("fencepost apply --file new.toml --set hr --prune --yes")
    assert shop.cli("fencepost runs --outstanding").count("Skipped (shift_removed)") == 19
