"""The commands, tables and limits in `docs/reference/cron-and-time-zones.md` match the code."""

import re
import shlex
import tomllib
from pathlib import Path

import pytest

from fencepost.duration import parse_duration_ms
from fencepost.main import main
from fencepost.runner.calendar import exclusions, plan, timing
from fencepost.runner.calendar.cron import wall
from fencepost.runner.calendar.cron.expression import ALIASES, MAX_CHARS, parse
from fencepost.runner.checkpoint.limits import MAX_JITTER_MS
from fencepost.runner.schedule_spec import CatchUp, Cron
from fencepost.schedules.schedule_file import load_schedules

PAGE = Path(__file__).parents[3] / "docs" / "reference" / "cron-and-time-zones.md"
TEXT = PAGE.read_text()
CONSOLE = re.findall(r"^```console\n(.*?)^```$", TEXT, re.MULTILINE | re.DOTALL)
COMMANDS = [
    tuple(part.partition("\n")[::2]) for block in CONSOLE for part in re.split(r"^\$ ", block, flags=re.MULTILINE)[1:]
]


@pytest.mark.parametrize(("command", "answer"), COMMANDS)
def test_documented_commands_print_the_documented_output(
    command: str, answer: str, capsys: pytest.CaptureFixture[str]
) -> None:
    words = shlex.split(command)
    assert words[0] == "fencepost"
    main(words[1:])
    captured = capsys.readouterr()
    assert captured.out + captured.err == answer


def test_the_page_has_an_example_of_each_part() -> None:
    for word in ("--dst-gap", "--dst-fold", "--exclude", "--explain", "LW"):
        assert any(word in command for command, _ in COMMANDS), word


def test_the_catch_up_examples_match_the_planner() -> None:
    hour = 3_600_000
    rows = re.findall(r"^\| `(\{.*\})` \|(.*)\|(.*)\|$", TEXT, re.MULTILINE)
    assert rows
    for setting, runs, skipped in rows:
        keys = tomllib.loads(f"catch_up = {setting}")["catch_up"]
        policy = CatchUp(window_s=parse_duration_ms(keys.pop("window")) // 1000, **keys)
        result = plan(timing.Timing(Cron("@hourly"), "UTC"), policy, int(11.5 * hour), int(15.5 * hour))
        (missed,) = result.missed
        assert ", ".join(f"{ms // hour}:00" for ms in result.due) == runs.strip()
        assert " to ".join(f"{ms // hour}:00" for ms in sorted({missed.first_ms, missed.last_ms})) == skipped.strip()


def test_the_page_lists_each_alias_and_its_expansion() -> None:
    rows = re.findall(r"^\| (`@.*?) \| `(.*?)` \|$", TEXT, re.MULTILINE)
    documented = {name: meaning for names, meaning in rows for name in re.findall(r"`(@\w+)`", names)}
    assert documented == dict(ALIASES)


def test_documented_expressions_are_valid() -> None:
    section = TEXT.partition("## Expressions")[2].partition("\n\nSpecial days")[0]
    for forms, meaning in re.findall(r"^\| (`[^@].*?) \| (.*?) \|$", section, re.MULTILINE):
        for form in re.findall(r"`(.*?)`", forms):
            weekly = "day of week" in meaning or "#" in form or form in {"sun", "sat"}
            parse(f"0 0 * * {form}" if weekly else f"0 0 1 {form} *" if form in {"jan", "dec"} else _dated(form))


def _dated(form: str) -> str:
    return f"{form} * * * *" if "/" in form or form == "*" else f"0 0 {form} * *"


@pytest.mark.parametrize("cron", ["0 12 LW * *", "*/20 * * * * *", "@Daily", "0 9 * * mon#2,friL"])
def test_a_schedule_file_accepts_extended_expressions(tmp_path: Path, cron: str) -> None:
    path = tmp_path / "schedules.toml"
    path.write_text(
        f'[[schedule]]\nnamespace = "a"\nname = "b"\ncron = "{cron}"\ncommand = {{ argv = ["/bin/true"] }}\n'
    )
    (schedule,) = load_schedules(path).schedules
    assert schedule.cron == cron


def test_documented_limits_match_the_code() -> None:
    limits = TEXT.partition("## Limits")[2]
    assert f"at most {MAX_CHARS:,} characters" in limits
    assert f"at most {MAX_JITTER_MS // 3_600_000} h" in limits
    assert f"{exclusions.MAX_ENTRIES:,} entries of at most {exclusions.MAX_CHARS} characters" in limits
    assert f"{exclusions.MAX_DATES:,} dates" in limits
    assert f"years {exclusions.YEARS[0]} to {exclusions.YEARS[-1]}" in limits
    assert f"{wall.SEARCH_DAYS // 366} years" in limits
    assert f"{timing.MAX_SKIPS} skips" in limits
