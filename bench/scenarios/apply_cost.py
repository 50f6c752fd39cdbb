"""The CPU time of `apply` and `validate` for schedules with `once` and `shift`, or with new times, beside that for plain ones."""

from collections.abc import Callable, Sequence
from datetime import date, timedelta
from functools import partial
from itertools import product
from pathlib import Path
from typing import Final

from bench.support.builds import Build
from bench.support.rounds import Figures, alternate, at_most, print_figures
from bench.support.table import print_line
from fencepost.models.common import MAX_SCHEDULES

TARGET: Final = at_most(3)
HOLIDAYS: Final = [str(date(2027, 1, 1) + timedelta(days=23 * n)) for n in range(48)]
NEW_HOLIDAY: Final = "2027-06-16"
PERIODS: Final = ("month", "week", "day")


def run(folder: Path, rounds: int, build: Build, sizes: Sequence[int], periods: Sequence[str]) -> None:
    """Print a table for each size and each `per`."""
    for size, per, (title, special) in product(sizes, periods, (("once and shift", _payments), ("retimed", _retimed))):
        kinds = {title: special, "plain": _plain}
        measurements = {}
        for name, render in kinds.items():
            home = folder / f"apply-cost-{size}-{per}-{special.__name__}-{render.__name__}"
            original = _write_files(home / "original", size, partial(render, per, is_edited=False))
            edited = _write_files(home / "edited", size, partial(render, per, is_edited=True))
            measurements[name] = partial(_measure, build, original, edited)
        results = alternate(rounds, measurements)
        print_line(f"\n{size:,} schedules, each due once a {per}, CPU time in ms:\n")
        print_figures(results, dict.fromkeys(results["plain"][0], TARGET))


def _measure(build: Build, original: Path, edited: Path) -> Figures:
    probe = partial(build.run_probe, "apply_probe")
    return probe("validate", str(original), str(edited)) | probe("apply", str(original), str(edited))


def _write_files(folder: Path, size: int, render: Callable[[range], str]) -> Path:
    """Write as many files as the limit of one apply requires."""
    folder.mkdir(parents=True)
    for first in range(0, size, MAX_SCHEDULES):
        customers = range(first, min(first + MAX_SCHEDULES, size))
        (folder / f"{first}.toml").write_text(render(customers), encoding="utf-8")
    return folder


def _plain(per: str, customers: range, *, is_edited: bool) -> str:
    return "".join(_schedule(per, n) + ('retention = "100d"\n' if is_edited else "") for n in customers)


def _retimed(per: str, customers: range, *, is_edited: bool) -> str:
    return "".join(_schedule(per, n, later_minutes=290 if is_edited else 0) for n in customers)


def _payments(per: str, customers: range, *, is_edited: bool) -> str:
    holidays = [*HOLIDAYS, NEW_HOLIDAY] if is_edited else HOLIDAYS
    shift = 'exclude = ["sat,sun", "calendar:bank"]\nshift = { to = "previous" }\n'
    tables = (f'{_schedule(per, n)}{shift}once = {{ id = "pay-{n}", per = "{per}" }}\n' for n in customers)
    return f'[[calendar]]\nname = "bank"\ndates = {holidays}\n' + "".join(tables)


def _schedule(per: str, customer: int, later_minutes: int = 0) -> str:
    """Return a table with a time of day of its own."""
    hour, minute = divmod((customer * 7 + later_minutes) % 1440, 60)
    days = {"month": f"{customer % 28 + 1} * *", "week": f"* * {customer % 7}", "day": "* * *"}[per]
    second = customer // 1440 % 60
    return (
        f'[[schedule]]\nnamespace = "bench"\nname = "pay-{customer}"\ncommand.argv = ["pay", "{customer}"]\n'
        f'cron = "{second} {minute} {hour} {days}"\ntimezone = "Europe/Berlin"\n'
    )
