"""Translates a unit's Condition and Assert directives to shell tests, as in systemd.unit(5). Pure."""

from collections.abc import Iterator
from typing import Final

from fencepost.schedules.importing.job import Review
from fencepost.schedules.importing.systemd.unit_files import FALSE, Unit
from fencepost.schedules.importing.systemd.unit_words import Specifiers, shell_quote

EXIT_CODES: Final = {"Condition": 0, "Assert": 1}
"""The exit code of a run whose check fails, by the directive's prefix."""
_CANNOT_EVALUATE: Final = 78
"""The exit code of a run whose check has no answer: EX_CONFIG."""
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
            elif test := _shell_test(key, value, Specifiers(unit, review, system=system)):
                review.note(
                    f"{directive} is tested at each run; if it does not hold, the run "
                    f"{'fails' if exit_code else 'succeeds'} without doing the work, "
                    "and if the job's user cannot test it, the run fails"
                )
                yield f"{test} || {{ echo {shell_quote(f'not met: {directive}')} >&2; exit {exit_code}; }}"
            else:
                review.block(f"{directive} is not checked; test for it in the command")


def require_visible(quoted_path: str, key: str, *, follow_links: bool = True) -> str:
    """Return a shell command that fails the run unless the job's user can tell whether a path exists.

    systemd tests paths as root, but `test` reports a path in a directory that it may not search as missing.
    """
    return (
        f"_e=$(LC_ALL=C command -p ls -d{'L' * follow_links} -- {quoted_path} 2>&1) || "
        f"case $_e in *': No such file or directory'|*': Not a directory') ;; *) {_give_up(key, '$_e')};; esac"
    )


def _give_up(key: str, reason: str) -> str:
    return f'printf "%s\\n" "cannot evaluate {key}: {reason}" >&2; exit {_CANNOT_EVALUATE}'


def _shell_test(key: str, value: str, specifiers: Specifiers) -> str | None:
    """Return shell commands that succeed if a check holds; None for other kinds and for `|` alternatives."""
    kind = key.removeprefix("Condition") if key.startswith("Condition") else key.removeprefix("Assert")
    if kind == "Virtualization" and (value == "!container" or value.lower() in FALSE):
        detect = f"_v=$(systemd-detect-virt{' --container' if value == '!container' else ''}) || :"
        return f'{detect}; [ -n "$_v" ] || {{ {_give_up(key, "systemd-detect-virt failed")}; }}; [ "$_v" = none ]'
    if kind not in _PATH_TESTS:
        return None
    path = specifiers.expand(value.removeprefix("!"))
    if not path.startswith(("/", "\0")):
        return None
    visible = require_visible(shell_quote(path), key, follow_links=kind != "PathIsSymbolicLink")
    return f"{visible}; {'! ' if value.startswith('!') else ''}{_PATH_TESTS[kind].format(shell_quote(path))}"
