"""`validate` notes a cron expression of which either day field may match, and exits with 0."""

import pytest

from fencepost.main import main


@pytest.mark.parametrize(
    ("trigger", "is_noted"),
    [
        ('cron = "0 9 1-7 * tue"', True),
        ('trigger = [{ every = "1h" }, { cron = "0 0 9 1-7 * tue" }]', True),
        ('trigger = [{ cron = "0 9 1-7 * *" }, { cron = "0 9 * * tue" }]', False),
        ('cron = "0 9 * * tue#1"', False),
        ('cron = "0 0 9 */2 1 tue"', False),
        ('cron = "@monthly"', False),
    ],
)
def test_only_two_restricted_day_fields_are_noted(tmp_path, capsys, trigger, is_noted):
    path = tmp_path / "schedules.toml"
    path.write_text(f'[[schedule]]\nnamespace = "shop"\nname = "pay"\ncommand.shell = "true"\n{trigger}')
    assert main(["validate", str(path)]) == 0
    assert ("note: shop/pay: cron" in capsys.readouterr().err) == is_noted
