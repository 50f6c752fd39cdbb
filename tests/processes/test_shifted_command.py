"""A real worker gives a command and its dependant both times of an occurrence that `shift` has moved."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.support.processes import running_cluster, wait_for

pytestmark = pytest.mark.processes


def schedules(effects, scheduled, holidays):
    command = f"""command.shell = 'echo "$FENCEPOST_SCHEDULED_FOR_LOCAL $FENCEPOST_SHIFTED_TO" >> {effects}'"""
    return f"""
[[schedule]]
namespace = "hr"
name = "payroll"
at = "{scheduled.isoformat()}"
exclude = {[str(each.date()) for each in holidays]}
shift = {{ to = "previous" }}
{command}

[[schedule]]
namespace = "hr"
name = "payslips"
after = "payroll"
{command}
"""


def test_new_holidays_bring_a_payment_forward_to_today(tmp_path):
    effects = tmp_path / "paid"
    effects.touch()
    shifted = datetime.now(UTC).replace(microsecond=0) - timedelta(minutes=2)
    tomorrow, scheduled = shifted + timedelta(days=1), shifted + timedelta(days=2)
    with running_cluster(tmp_path, voters=1) as cluster:
        cluster.apply(schedules(effects, scheduled, []))
        cluster.apply(schedules(effects, scheduled, [tomorrow, scheduled]))
        wait_for("both launches", lambda: effects.read_text().count("\n") == 2)
    assert effects.read_text().splitlines() == [f"{scheduled.isoformat()} {shifted.isoformat()}"] * 2


def test_a_pause_leaves_a_payment_that_new_holidays_bring_forward_outstanding(tmp_path):
    effects = tmp_path / "paid"
    effects.touch()
    shifted = datetime.now(UTC).replace(microsecond=0) - timedelta(minutes=2)
    tomorrow, scheduled = shifted + timedelta(days=1), shifted + timedelta(days=2)
    with running_cluster(tmp_path, voters=1) as cluster:
        cluster.apply(schedules(effects, scheduled, []))
        assert cluster.call("disable", "hr/payroll").returncode == 0
        cluster.apply(schedules(effects, scheduled, [tomorrow, scheduled]))
        assert "is outstanding, because a pause did not cover" in cluster.call("enable", "hr/payroll").stdout
        assert "partly_paused" in cluster.call("runs", "--outstanding").stdout
        span = ("--from", scheduled.isoformat(), "--to", scheduled.isoformat())
        assert cluster.call("backfill", "hr/payroll", *span, "--include-skipped").returncode == 0
        wait_for("both launches", lambda: effects.read_text().count("\n") == 2)
    assert effects.read_text().splitlines() == [f"{scheduled.isoformat()} {shifted.isoformat()}"] * 2
