from pathlib import Path

import pytest

from fencepost.errors import InputError
from fencepost.schedules.schedule_set import load_schedule_files

ONE = '[[schedule]]\nnamespace = "ops"\nname = "{}"\nevery = "1m"\ncommand.argv = ["true"]\n'
CALENDAR = '[[calendar]]\nname = "de"\ndates = ["{}"]\n'


def files(folder: Path, *texts: str) -> list[Path]:
    paths = [folder / f"{name}.toml" for name in "abc"[: len(texts)]]
    for path, text in zip(paths, texts, strict=True):
        path.write_text(text)
    return paths


def test_files_are_merged_in_order(tmp_path: Path) -> None:
    same = CALENDAR.format("2026-12-25")
    body = load_schedule_files(files(tmp_path, ONE.format("b") + same, ONE.format("a") + same))
    assert [each.name for each in body.schedules] == ["b", "a"]
    assert [each.name for each in body.calendars] == ["de"], "each file brings the calendars that it names"


@pytest.mark.parametrize(
    ("first", "second", "name"),
    [
        (ONE.format("a"), ONE.format("a"), "ops/a"),
        (
            ONE.format("a") + CALENDAR.format("2026-12-25"),
            ONE.format("b") + CALENDAR.format("2026-12-26"),
            "calendar de",
        ),
        ('[[pool]]\nname = "p"\nlimit = 1\n', '[[pool]]\nname = "p"\nlimit = 1\n', "pool p"),
    ],
)
def test_a_name_defined_in_two_files_is_rejected(tmp_path: Path, first: str, second: str, name: str) -> None:
    paths = files(tmp_path, first, second)
    with pytest.raises(InputError) as caught:
        load_schedule_files(paths)
    assert caught.value.lines == (f"{paths[1]}: {name} is also defined in {paths[0]}; remove or rename one",)


def test_errors_from_all_files_are_reported_together(tmp_path: Path) -> None:
    wrong = ONE.format("a").replace('every = "1m"', 'every = "1"\ntimezon = "UTC"') + ONE.format("B")
    paths = files(tmp_path, wrong, ONE.format("c"), ONE.format("c").replace("argv", "arg"))
    with pytest.raises(InputError) as caught:
        load_schedule_files(paths)
    assert [line.partition(": schedule")[0] for line in caught.value.lines] == [
        f"{paths[0]}:4",
        f"{paths[0]}:5",
        f"{paths[0]}:9",
        f"{paths[2]}:5",
    ]
    assert 'did you mean "timezone"?' in caught.value.lines[1]


def test_one_error_neither_hides_others_nor_causes_spurious_ones(tmp_path: Path) -> None:
    text = ONE.format("a").replace('every = "1m"', 'cron = "61 * * * *"\ntimezone = "Mars"')
    with pytest.raises(InputError) as caught:
        load_schedule_files(files(tmp_path, text))
    cron, zone = caught.value.lines
    assert "61 is out of range" in cron, "that it then has no trigger is no mistake of the file"
    assert "Mars" in zone


@pytest.mark.parametrize(
    ("old", "new"),
    [('every = "1m"', 'evry = "1m"'), ("name =", "nme ="), ("command.", "comand."), ("every", 'at = ""\nevery')],
)
def test_an_invalid_key_hides_neither_a_bad_zone_nor_a_duplicate_name(tmp_path: Path, old: str, new: str) -> None:
    text = ONE.format("a").replace(old, new) + 'timezone = "Mars"\n' + 2 * ONE.format("b")
    with pytest.raises(InputError) as caught:
        load_schedule_files(files(tmp_path, text))
    _, zone, twice = caught.value.lines
    assert "Mars" in zone
    assert "ops/b: defined twice" in twice
