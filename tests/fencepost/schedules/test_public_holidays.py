"""`fencepost calendar write`, with a stand-in for the `holidays` package, which the lock file does not have."""

import os
import subprocess
import sys
import tomllib
from datetime import date
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from fencepost.main import main
from fencepost.schedules.schedule_file import load_schedules


class Holidays(dict):
    start_year, end_year = 1991, 2100


def country_holidays(country: str, subdiv: str | None, years: range) -> dict[date, str]:
    assert country == "DE"
    found = {date(year, 12, 25): "Erster\nWeihnachtstag" for year in (*years, years[-1] + 1)}
    return Holidays(found | ({date(years[0], 8, 15): "Mariä Himmelfahrt"} if subdiv == "BY" else {}))


@pytest.fixture
def package(monkeypatch: pytest.MonkeyPatch) -> None:
    known: Any = lambda: {"DE": ["BY", "BE"], "VA": []}  # noqa: E731 -- as short as the package's own answer
    stand_in = SimpleNamespace(__version__="0.1", list_supported_countries=known, country_holidays=country_holidays)
    stand_in.list_supported_financial = dict
    monkeypatch.setitem(sys.modules, "holidays", stand_in)


@pytest.mark.usefixtures("package")
def test_the_written_file_loads_as_a_calendar(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["calendar", "write", "DE", "--part", "BY", "--years", "2026..2027"]) == 0
    (tmp_path / "de.toml").write_text(capsys.readouterr().out)
    path = tmp_path / "schedules.toml"
    path.write_text('[[pool]]\nname = "a"\nlimit = 1\n[[calendar]]\nname = "de"\nfile = "de.toml"\n')
    (calendar,) = load_schedules(path).calendars
    assert calendar.dates == ("2026-08-15", "2026-12-25", "2027-12-25")
    assert main(["calendar", "write", "DE", "--years", "2026"]) == 0
    assert capsys.readouterr().out.count('",  # ') == 1


@pytest.mark.usefixtures("package")
@pytest.mark.parametrize(("code", "is_cautioned"), [("DE", True), ("XNYS", True), ("XFED", False), ("xecb", False)])
def test_only_a_payment_system_has_no_caution_about_banks(code, is_cautioned, capsys):
    stand_in = sys.modules["holidays"]
    stand_in.list_supported_financial = lambda: {"XNYS": [], "XFED": [], "XECB": []}
    stand_in.financial_holidays = lambda *_, **__: Holidays()
    assert main(["calendar", "write", code, "--years", "2027"]) == 0
    assert ("Banks may close on other days" in capsys.readouterr().out) is is_cautioned


@pytest.mark.usefixtures("package")
@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["DR", "--years", "2026"], '"DR" is not a country or market that holidays 0.1 supports; use an ISO 3166'),
        (
            ["DE", "--part", "BX", "--years", "2026"],
            '--part "BX" is not a subdivision of DE; expected one of: BE, BY',
        ),
        (["VA", "--part", "X", "--years", "2026"], "omit --part"),
        (["DE", "--years", "soon"], '--years "soon" is invalid; write 2026 or 2026..2028'),
        (["DE", "--years", "2027..2026"], '--years "2027..2026" is out of range'),
        (["DE", "--years", "2026..2126"], "1 to 100 years between 1970 and 9995"),
        (["DE", "--years", "2099..2101"], "known only for 1991..2100"),
        (["DE", "--years", "1990"], "known only for 1991..2100"),
        (["DE", "--years", "1969"], '--years "1969" is out of range'),
    ],
)
def test_invalid_input_gives_a_one_line_error(
    words: list[str], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["calendar", "write", *words]) == 2
    err = capsys.readouterr().err
    assert message in err
    assert err.count("\n") == 1


def test_a_missing_holidays_package_gives_install_advice(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setitem(sys.modules, "holidays", None)
    assert main(["calendar", "write", "DE", "--years", "2026"]) == 2
    assert "install fencepost[holidays]" in capsys.readouterr().err


@pytest.mark.host
@pytest.mark.gate
def test_the_real_package_gives_the_closing_days_of_a_market(capsys):
    """The ECB closes TARGET on 1 January, Good Friday, Easter Monday, 1 May, and 25 and 26 December."""
    assert main(["calendar", "write", "xecb", "--years", "2027"]) == 0
    text = capsys.readouterr().out
    assert tomllib.loads(text)["dates"] == [
        f"2027-{day}" for day in ("01-01", "03-26", "03-29", "05-01", "12-25", "12-26")
    ]
    assert "Banks may close on other days" not in text
    assert main(["calendar", "write", "GB", "--years", "2027"]) == 0
    assert "Banks may close on other days" in capsys.readouterr().out


@pytest.mark.host
def test_the_real_package_gives_utf_8_and_no_plain_sundays():
    """Swedish law (1989:253) names 13 public holidays, besides every Sunday."""
    command = [sys.executable, "-m", "fencepost", "calendar", "write", "SE", "--years", "2027"]
    text = subprocess.check_output(
        command, env={**os.environ, "PYTHONIOENCODING": "latin-1", "LANGUAGE": "sv"}
    ).decode()
    assert "Påskdagen" in text
    assert len(tomllib.loads(text)["dates"]) == 13
    beyond = subprocess.run([*command[:-1], "2101"], capture_output=True, text=True, check=False)
    assert (beyond.returncode, beyond.stdout) == (2, "")
