"""`validate` and `apply --strict` print the same notes on timing, and exit with 0."""

import pytest

from fencepost.main import main
from tests.support.deployments import Site, hourly

ALL = {"catch_up": {"window": "1d", "policy": "all"}}
LATER = "2099-01-01T00:00:00Z"
QUEUE = 'set overlap = "queue_all"'
EXPIRES = f"expect expires before the next occurrence, at {LATER}"


@pytest.mark.parametrize(
    ("settings", "note"),
    [
        (ALL, QUEUE),
        (ALL | {"overlap": "queue_one"}, QUEUE),
        (ALL | {"overlap": "queue_all"}, None),
        (ALL | {"at": LATER}, None),
        ({"catch_up": {"window": "1d"}}, None),
        ({"expect": "2h", "start": LATER}, EXPIRES),
        ({"expect": "2h", "at": LATER}, EXPIRES),
        ({"expect": "2h", "after": "load"}, EXPIRES),
        ({"expect": "2h"}, None),
    ],
)
def test_a_note_names_the_schedule_and_changes_no_exit_code(tmp_path, capsys, settings, note):
    applied = Site(tmp_path).deploy(file=[hourly("load", start=LATER), hourly("pay", **settings)], options="--strict")
    assert main(["validate", str(tmp_path / "schedules.toml")]) == 0
    for output in (applied, capsys.readouterr().err):
        assert output.count("note: ") == output.count("note: demo/pay: ") == (note is not None)
        assert note is None or note in output
