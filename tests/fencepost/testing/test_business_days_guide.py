"""The examples of docs/jobs/business-days.md work as printed."""

import re
import runpy
import sys
from datetime import UTC, date, datetime, timedelta

import pytest

import fencepost.testing
from fencepost.commands.validate import format_report
from fencepost.schedules.schedule_set import load_schedule_files
from fencepost.schedules.validation import validate
from tests.support.examples import write_python_examples
from tests.support.once_shop import OnceShop
from tests.support.processes import ROOT

PAGE = "docs/jobs/business-days.md"
TEXT = (ROOT / PAGE).read_text()
JANUARY = datetime(2027, 1, 4, tzinfo=UTC)


@pytest.fixture
def transfers(tmp_path, monkeypatch):
    """Write the guide's files into the working directory, import its task, and return what that has paid."""
    write_python_examples(PAGE, tmp_path)
    (tmp_path / "payroll.toml").write_text(re.search(r"(?s)```toml\n(.*?)```", TEXT)[1])
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    yield __import__("payroll").transfers
    del sys.modules["payroll"]


def test_the_guides_test_pays_a_year_on_business_days(transfers):
    runpy.run_path("test_payroll.py")["test_every_month_is_paid_once"]()
    expected = []
    for month in range(1, 13):
        day = date(2027, month, 25)
        while day.weekday() >= 5 or day == date(2027, 12, 24):
            day -= timedelta(days=1)
        expected.append((f"2027-{month:02}", str(day)))
    assert transfers == expected


def test_withdrawing_a_holiday_after_its_payday_pays_nothing_again(transfers, tmp_path):
    client = fencepost.testing.Client(now=datetime(2027, 12, 1, tzinfo=UTC))
    client.load_schedules("payroll.toml")
    client.advance("23d")
    file = tmp_path / "payroll.toml"
    file.write_text(file.read_text().replace("2027-12-24..", "2027-12-25.."))
    assert client.load_schedules("payroll.toml").schedules[0].outcome == "changed"
    client.advance("7d")
    assert transfers == [("2027-12", "2027-12-23")]


@pytest.mark.usefixtures("transfers")
def test_next_prints_what_the_guide_shows():
    shop = OnceShop()
    shop.client = fencepost.testing.Client(now=JANUARY)
    shop.cli(re.search(r"\$ (fencepost apply .*)", TEXT)[1])
    command, expected = re.search(r"(?s)\$ (fencepost next [^\n]*)\n(.*?)```", TEXT).groups()
    assert shop.cli(command).strip() == expected.strip()


@pytest.mark.parametrize(
    ("options", "released"),
    [("", ["AT", "LOCAL", "RULE"]), ("--explain", ["AT", "LOCAL", "RUNS", "RULE", "BECAUSE"])],
)
@pytest.mark.usefixtures("transfers")
def test_a_shifted_time_moves_no_released_column_in_a_pipe(options, released):
    shop = OnceShop()
    shop.client = fencepost.testing.Client(now=JANUARY)
    shop.cli("fencepost apply -f payroll.toml")
    headings = shop.cli(f"fencepost next hr/payroll --after 2027-04-01 -n 1 {options}").splitlines()[0]
    assert re.split("  +", headings) == [*released, "SHIFTED TO"]


@pytest.mark.parametrize(
    ("day", "times"),
    [
        (22, "2027-04-25T09:00:00+02:00  once a month, on business days  2027-04-23T09:00:00+02:00"),
        # A new schedule does not shift April into the past.
        (24, "2027-05-25T09:00:00+02:00  once a month, on business days"),
    ],
)
@pytest.mark.usefixtures("transfers")
def test_validate_prints_both_times(tmp_path, day, times):
    now_ms = int(datetime(2027, 4, day, tzinfo=UTC).timestamp()) * 1000
    report, notes = validate(load_schedule_files([tmp_path / "payroll.toml"]), now_ms)
    assert format_report(report, json=False).rstrip().endswith(f"{times}  yes, by default")
    assert (report.warnings, notes) == ([], [])


def test_the_patterns_of_the_reference_run_on_the_days_that_it_names():
    reference = (ROOT / "docs/reference/cron-and-time-zones.md").read_text()
    rows = re.findall(r'(?m)^\| The .* \| `(0 9 .*)` \| `\{ to = "(\w+)"(?:, days = (\d))? \}` \|$', reference)
    ran = []

    @fencepost.task("pay")
    def pay(run: fencepost.Run, *, number: int):
        ran.append((number, run.shifted_to.day))

    client = fencepost.testing.Client(now=datetime(2027, 7, 2, tzinfo=UTC))
    for number, (cron, to, days) in enumerate(rows):
        options = {"cron": cron, "exclude": ["sat,sun"], "shift": {"to": to, "days": int(days or 0)}}
        client.put_schedule(f"hr/pay-{number}", task="pay", args={"number": number}, **options)
    client.advance("40d")
    assert ran == [(0, 23), (1, 30), (2, 5)]  # 25 July and 1 August are Sundays, and 31 July is a Saturday
