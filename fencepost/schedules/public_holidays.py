"""Generates calendar date files with the optional `holidays` package."""

import re
from importlib import import_module
from typing import Any, Final

from fencepost.config.nearest import quoted, suggestion
from fencepost.errors import InputError

MAX_YEARS: Final = 100
YEARS: Final = range(1970, 9996)

_YEAR_RANGE: Final = re.compile(r"([0-9]{4})(?:\.\.([0-9]{4}))?")
_PAYMENT_SYSTEMS: Final = frozenset({"XECB", "ECB", "TAR", "XFED", "FED", "USNY"})
"""Two systems, with their aliases. The other markets are exchanges, whose trading days differ from the banks' business days."""


def parse_years(text: str) -> range:
    """Parse `2026` or `2026..2028`; raises InputError if it is invalid or out of range."""
    match = _YEAR_RANGE.fullmatch(text)
    if match is None:
        raise InputError(f"--years {quoted(text)} is invalid; write 2026 or 2026..2028")
    years = range(int(match[1]), int(match[2] or match[1]) + 1)
    if not 1 <= len(years) <= MAX_YEARS or years[0] not in YEARS or years[-1] not in YEARS:
        bounds = f"1 to {MAX_YEARS} years between {YEARS[0]} and {YEARS[-1]}, earliest first"
        raise InputError(f"--years {quoted(text)} is out of range; specify {bounds}")
    return years


def holidays_file_text(code: str, subdivision: str | None, years: range) -> str:
    """Return the TOML text of a calendar's date file, listing holidays from the `holidays` package.

    Args:
        code: a country's ISO 3166 code, such as `DE`, or a financial market's, such as `XECB`.
        subdivision: a code such as `BY`; None for national holidays only.

    Raises:
        InputError: the package is not installed, or does not support the code, the subdivision or a year.
    """
    package, code = _import_holidays(), code.upper()
    markets: dict[str, list[str]] = package.list_supported_financial()
    known: dict[str, list[str]] = markets | package.list_supported_countries()
    if code not in known:
        raise InputError(
            f"{quoted(code)} is not a country or market that holidays {package.__version__} supports;"
            " use an ISO 3166 code, such as DE, or a market code, such as XECB"
        )
    if subdivision is not None and subdivision not in known[code]:
        parts = suggestion(subdivision, known[code]) if known[code] else "omit --part"
        raise InputError(f"--part {quoted(subdivision)} is not a subdivision of {code}; {parts}")
    is_market = code in markets
    list_holidays = package.financial_holidays if is_market else package.country_holidays
    found = list_holidays(code, subdiv=subdivision, years=years)
    if years[0] < found.start_year or years[-1] > found.end_year:
        raise InputError(f"--years: the holidays of {code} are known only for {found.start_year}..{found.end_year}")
    region = code if subdivision is None else f"{code}, {subdivision}"
    title = f"{'Market' if is_market else 'Public'} holidays ({region}) from {years[0]} to {years[-1]}"
    head = [f"# {title}, generated with holidays {package.__version__}."]
    if code not in _PAYMENT_SYSTEMS:
        head.append("# Banks may close on other days. For payments, use XECB (euro), XFED (US) or your bank's list.")
    holidays = [(day, name) for day, name in sorted(found.items()) if day.year in years]
    lines = [f'  "{day.isoformat()}",  # {_printable(name)}' for day, name in holidays]
    return "\n".join([*head, "dates = [", *lines, "]"])


def _import_holidays() -> Any:  # noqa: ANN401 -- an optional dependency, absent during type checking
    """Import the optional `holidays` package; raise InputError if it is not installed."""
    try:
        return import_module("holidays")
    except ImportError as error:
        message = "the holidays package is not installed; install fencepost[holidays], or write the dates yourself"
        raise InputError(message) from error


def _printable(name: str) -> str:
    """Replace unprintable characters with spaces."""
    return "".join(letter if letter.isprintable() else " " for letter in name)
