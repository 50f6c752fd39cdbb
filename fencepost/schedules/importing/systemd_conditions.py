"""Translates a unit's Condition and Assert directives to shell tests, as in systemd.unit(5). Pure."""

from collections.abc import Iterator
from typing import Final

from fencepost.schedules.importing.job import Review
from fencepost.schedules.importing.unit_files import FALSE, Unit
from fencepost.schedules.importing.unit_words import Specifiers, shell_quote

EXIT_CODES: Final = {"Condition": 0, "Assert": 1}
"""The exit code of a run whose check fails, by the directive's prefix."""
_PATH_TESTS: Final = {
    "PathExists": "[ -e {0} ]",
    "PathIsDirectory": "[ -d {0} ]",
    "PathIsSymbolicLink": "[ -L {0} ]",
    "FileNotEmpty": "{{ [ -f {0} ] && [ -s {0} ]; }}",
}


def guards(unit: Unit, review: Review, *, system: bool | None) -> Iterator[str]:
    """Yield a shell command for each check of a unit, which exits if the check fails.

    Each adds a note to `review`. A check that cannot be translated flags the job for review instead.
    """
    for prefix, exit_code in EXIT_CODES.items():
        keys = {key for _, key, _ in unit.settings if key.startswith(prefix)}
        for key, value in dict.fromkeys(unit.assignments("Unit", *keys)):
            directive = f"{key}={value}"
            if key == "ConditionACPower" and value.lower() in {"true", "yes", "on", "1"}:
                review.note(f"{directive} is not checked, so the job also runs on battery power")
            elif test := _shell_test(key.removeprefix(prefix), value, Specifiers(unit, review, system=system)):
                review.note(
                    f"{directive} is tested at each run, as the job's user; "
                    f"if it does not hold, the run {'fails' if exit_code else 'succeeds'} without doing the work"
                )
                yield f"{test} || {{ echo {shell_quote(f'not met: {directive}')} >&2; exit {exit_code}; }}"
            else:
                review.block(f"{directive} is not checked; test for it in the command")


def _shell_test(kind: str, value: str, specifiers: Specifiers) -> str | None:
    """Return a shell command that succeeds if a check holds; None for other kinds and for `|` alternatives."""
    if kind == "Virtualization" and (value == "!container" or value.lower() in FALSE):
        return f'[ "$(systemd-detect-virt{" --container" if value == "!container" else ""})" = none ]'
    if kind not in _PATH_TESTS:
        return None
    path = specifiers.expand(value.removeprefix("!"))
    if not path.startswith(("/", "\0")):
        return None
    return ("! " if value.startswith("!") else "") + _PATH_TESTS[kind].format(shell_quote(path))
