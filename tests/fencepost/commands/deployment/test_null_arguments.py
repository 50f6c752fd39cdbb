"""Arguments with None, which TOML lacks, in the file that `show` prints."""

import msgspec
import pytest

from fencepost.errors import InputError
from fencepost.schedules.file_text import file_text
from fencepost.schedules.schedule_set import load_schedule_files

SCHEDULE = {"namespace": "demo", "name": "note", "cron": "0 * * * *"}


@pytest.mark.parametrize("args", [{"user": None}, {"z": 'a "é"\\n', "rows": [{"by": None}, 1.0]}])
def test_the_printed_file_has_the_same_arguments(tmp_path, args):
    (path := tmp_path / "s.toml").write_text(
        file_text({"schedules": [SCHEDULE | {"call": {"task": "t", "args": args}}]})
    )
    (schedule,) = load_schedule_files([path]).schedules
    assert msgspec.json.encode(schedule.call.args) == msgspec.json.encode(args)


@pytest.mark.parametrize("text", ["user", "[null]"])
def test_other_text_is_refused(tmp_path, text):
    printed = file_text({"schedules": [SCHEDULE | {"call": {"task": "t"}}]})
    (path := tmp_path / "s.toml").write_text(f"{printed}\ncall.args = '{text}'")
    with pytest.raises(InputError, match=r"call\.args"):
        load_schedule_files([path])
