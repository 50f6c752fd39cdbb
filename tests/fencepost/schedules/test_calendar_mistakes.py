"""Common slips with calendars and time zones get a note or an error that names their cause."""

import msgspec
import pytest

from fencepost.errors import InputError
from fencepost.schedules.schedule_set import load_schedule_files
from fencepost.schedules.validation import validate
from fencepost.testing import Client

BANK = '[[calendar]]\nname = "bank"\ndates = ["2027-03-29", "2099-12-25"]\n'
SHIFT = 'shift = { to = "previous" }\n'
WEEKEND = 'hr/pay: it has shift but excludes no day of the week, so it can run on a weekend; add "sat,sun" to exclude'
UNUSED = 'calendar bank: no schedule excludes it, so jobs run on its dates; add "calendar:NAME" to their exclude'


def write(tmp_path, settings, calendar=""):
    path = tmp_path / "schedules.toml"
    path.write_text(f'{calendar}[[schedule]]\nnamespace = "hr"\nname = "pay"\ncommand.argv = ["pay"]\n{settings}')
    return path


@pytest.mark.parametrize(
    ("exclude", "expected"),
    [('["calendar:bank"]', [WEEKEND]), ('["sat,sun"]', [UNUSED]), ('["fri,sat", "calendar:bank"]', [])],
)
def test_half_a_business_calendar_is_noted_by_validate_and_apply(tmp_path, exclude, expected):
    path = write(tmp_path, f'cron = "0 9 * * mon"\n{SHIFT}exclude = {exclude}\n', BANK)
    body = msgspec.structs.replace(load_schedule_files([path]), sources=msgspec.UNSET)
    _, notes = validate(body, 1_800_000_000_000)
    assert notes == expected
    with Client() as client:
        assert list(client.apply(msgspec.to_builtins(body)).definition_notes or ()) == expected


@pytest.mark.parametrize(
    ("settings", "calendar", "expected"),
    [
        ('cron = "0 9 * * *"\nexclude = ["Sat, Sun"]', "", "has a space that is not allowed; write Sat,Sun"),
        ('cron = "0 8 28-31 * * Asia/Tokyo"', "", 'write cron = "0 8 28-31 * *", timezone = "Asia/Tokyo"'),
        (f'cron = "0 9 32 * *"\n{SHIFT}exclude = ["sat,sun"]', "", "32 is out of range; write 1 to 31"),
        ('cron = "0 9 * * *"', BANK.replace("2027-03-29", "25.05.2027"), "is not a date; use forms like 2026-12-25"),
    ],
)
def test_the_only_error_names_the_cause(tmp_path, settings, calendar, expected):
    with pytest.raises(InputError) as raised:
        load_schedule_files([write(tmp_path, settings, calendar)])
    (line,) = raised.value.lines
    assert expected in line
