"""Following the advice in a cron error must yield the schedule that the original meant."""

import re
import shutil
import subprocess
import tomllib
from datetime import UTC, datetime
from itertools import islice, product
from pathlib import Path

import pytest

from fencepost.runner.calendar import BadExpression, Timing, occurrences, parse_timestamp_ms
from fencepost.runner.calendar.cron.expression import parse
from fencepost.runner.calendar.cron.fields import HOUR, MONTH, WEEKDAY, expand_field
from fencepost.runner.schedule_spec import Cron

NOW_MS = 1_767_225_600_000  # Thursday, 2026-01-01
QUARTZ_JAR = Path("/usr/share/java/quartz2.jar")


def error_of(expression):
    with pytest.raises(BadExpression) as caught:
        parse(expression)
    return str(caught.value)


def advice(expression, dialect):
    """Parse the settings that the error message suggests for a dialect."""
    message = error_of(expression)
    suggestion = re.search(rf"{dialect}(?: syntax;|,) write ([^;]+)", message)
    assert suggestion, message
    return tomllib.loads(f"settings = {{ {suggestion[1]} }}")["settings"]


def fire_times(settings, count):
    bounds = {f"{key}_ms": parse_timestamp_ms(settings[key], "UTC") for key in ("start", "end") if key in settings}
    return [each.at_ms for each in islice(occurrences(Timing(Cron(settings["cron"]), "UTC", **bounds), NOW_MS), count)]


@pytest.mark.parametrize("field", [HOUR, MONTH, WEEKDAY], ids=lambda field: field.name)
def test_every_wrapping_range_continues_past_the_end_of_its_field(field):
    for first, last, step in product(range(field.low, field.high + 1), range(field.low, field.high), (1, 2, 3)):
        if last < first:
            with pytest.raises(BadExpression) as caught:
                expand_field(field, f"{first}-{last}" + (f"/{step}" if step > 1 else ""))
            suggested = expand_field(field, str(caught.value).partition("write ")[2])
            expected = range(first, last + field.size + 1, step)
            assert {each % field.size for each in suggested} == {each % field.size for each in expected}


@pytest.mark.parametrize(
    ("expression", "ending"),
    [
        ("0 22-6 * * *", "write 22-23,0-6"),
        ("0 9 * * fri-mon", "write fri-sun,mon"),
        ("0 9 1 NOV-FEB *", "write nov-dec,jan-feb"),
        ("0 9 * * weekdays", "did you mean mon-fri?"),
        ("0 0 12 ? * 2", 'for Quartz, write cron = "0 12 * * mon"; for Spring, write cron = "0 12 * * 2"'),
        ("0 0 12 ? * MON", 'Quartz syntax; write cron = "0 12 * * mon"'),
        ("@every 1h30m", 'write every = "90m"'),
        ("CRON_TZ=Asia/Tokyo 0 6 * * *", 'write cron = "0 6 * * *", timezone = "Asia/Tokyo"'),
        ("0 15 4 * * * *", 'write cron = "15 4 * * *"'),
    ],
)
def test_suggestion(expression, ending):
    assert error_of(expression).endswith(ending)


@pytest.mark.parametrize(
    "expression", ["H 3 1-7 * 1", "0 0 12 * * ? 2027,2029", "@biweekly", "@quarterly", "@minutely"]
)
def test_no_suggestion_without_an_equivalent(expression):
    assert not re.search(r"cron = |did you mean", error_of(expression))


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("0 12 * * ? *", ["Thu 2026-01-01 12:00", "Fri 2026-01-02 12:00"]),
        ("cron(30 7 ? * 1 *)", ["Sun 2026-01-04 07:30", "Sun 2026-01-11 07:30"]),
        ("0 8 ? * 3#2 *", ["Tue 2026-01-13 08:00", "Tue 2026-02-10 08:00"]),
        ("0 8 ? * 6L 2027", ["Fri 2027-01-29 08:00", "Fri 2027-02-26 08:00"]),
        ("1/10 * * * ? *", ["Thu 2026-01-01 00:01", "Thu 2026-01-01 00:11"]),
    ],
)
def test_eventbridge(expression, expected):
    """Expected times follow the field definitions in the EventBridge user guide."""
    times = fire_times(advice(expression, "AWS EventBridge"), 2)
    assert [f"{datetime.fromtimestamp(each / 1000, UTC):%a %F %R}" for each in times] == expected


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        ("H * * * *", {"cron": "0 * * * *", "jitter": "59m"}),
        ("H(10-35)/10 * * * *", {"cron": "10-35/10 * * * *", "jitter": "5m"}),
        ("H H(2-4) * * 1-5", {"cron": "0 2 * * 1-5", "jitter": "179m", "catch_up": {"window": "4h"}}),
        ("H/30 H * * *", {"cron": "*/30 0 * * *", "jitter": "29m"}),
        ("0 3 H/7 * *", {"cron": "0 3 1-28/7 * *"}),
    ],
)
def test_jenkins(expression, expected):
    """`cron` is the schedule that Jenkins derives from a hash of zero, and jitter stays within the range of `H`."""
    assert advice(expression, "Jenkins") == expected


def test_documented_suggestions():
    page = (Path(__file__).parents[3] / "docs/reference/cron-and-time-zones.md").read_text()
    section = page.partition("## Quartz, AWS and Jenkins syntax\n")[2].partition("\n## ")[0]
    rows = re.findall(r"^\| [A-Za-z ]+ \| `(.+)` \| `(.+)` \|$", section, re.MULTILINE)
    assert rows
    for expression, suggestion in rows:
        assert suggestion in error_of(expression)


@pytest.mark.host
@pytest.mark.skipif(not (QUARTZ_JAR.exists() and shutil.which("javac")), reason="needs libquartz2-java and a JDK")
def test_quartz_fires_at_the_suggested_times():
    times = ["0 0 12", "30 15 22-2", "0 0/20 9", "0 50-10/7 3", "0 5 20-4/3"]
    weekdays = [
        "*",
        "1",
        "7",
        "2-6",
        "6-2",
        "7-1",
        "1,4",
        "*/2",
        "2/3",
        "6-3/2",
        "L",
        "6L",
        "1#3",
        "FRI-MON",
        "SUN-TUE",
    ]
    dates = [*(f"? * {each}" for each in weekdays), "L * ?", "L-2 * ?", "15W * ?", "28-3 * ?", "1/10 NOV-FEB ?"]
    expressions = [" ".join(each).strip() for each in product(times, dates, ["", "*", "2027", "2027-2028"])]
    command = ["java", "-cp", QUARTZ_JAR, Path(__file__).with_name("QuartzTimes.java"), str(NOW_MS), "40"]
    output = subprocess.run(command, input="\n".join(expressions), capture_output=True, text=True, check=True).stdout
    for expression, line in zip(expressions, output.splitlines(), strict=True):
        assert fire_times(advice(expression, "Quartz"), 40) == list(map(int, line.split())), expression
