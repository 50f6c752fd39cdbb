"""The note on shell syntax in arguments that no shell will read. It never quotes an argument, which may be a secret."""

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Final

from fencepost.models.wording import abbreviate
from fencepost.runner.management.definitions.schedule import RESERVED_ENV_PREFIX, SHELL_OPERATORS
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol import CommandTarget, PodTarget

_INHERITED: Final = ("HOME", "LANG", "LOGNAME", "PATH", "SHELL", "TZ", "USER")
"""The variables that every command receives."""
_VARIABLE: Final = re.compile(r"\$\{?([A-Za-z_]\w*)")
_REDIRECTION: Final = re.compile(r"([12&]?>>?|<)(&[12-]|[/~.$][^\s<>]*|[A-Za-z][\w-]*[./][^\s<>]+)?")
"""An operator alone or with a file name, but not `<html>`, `<ops@example.com>` or `>=1.0`."""
_EVALUATORS: Final = re.compile(r"ssh|[gm]?awk|sed|[ef]?grep|make|envsubst|parallel|watch|systemd-run|expr")
"""Programs that pass their arguments to a shell, or give these characters a meaning of their own."""
_SHELLS: Final = re.compile(r"(a|ba|c|da|fi|k|mk|tc|z)?sh|su|runuser|flock|python[\d.]*")
_OPTION_C: Final = re.compile(r"-\w{0,8}c\w{0,8}$|--command")
_INTERPRETERS: Final = re.compile(r"(perl|ruby|node|php)[\d.]*")
_OPTION_E: Final = re.compile(r"-\w{0,8}[eEr]$|--eval")
_SCRIPT_OPTIONS: Final = {_SHELLS: _OPTION_C, _INTERPRETERS: _OPTION_E}
"""Programs that do so only after an option, as in `bash -ec` or `perl -e`. `bash pay.sh $HOME` expands nothing."""
_SCRIPT_FILES: Final = (".sh", ".py", ".pl", ".rb", ".js", ".php")


def describe_unread_syntax(spec: ScheduleSpec) -> Iterator[str]:
    target = spec.target
    if isinstance(target, CommandTarget):
        words = [word for word in target.argv if word not in SHELL_OPERATORS]  # those get a warning
        key, fix = "command.argv", "use command.shell"
    elif isinstance(target, PodTarget):
        words = [*(target.command or ("sh",)), *target.args]  # the image's entrypoint may be a shell
        key, fix = "the pod's command and args", 'use pod.command = ["sh", "-c", "..."]'
    else:
        return
    # Only the name of a variable that the job receives counts, because `$5` or `$USD` is probably meant as text.
    received = {*_INHERITED, *target.env, *(f"PARAM_{name.upper()}" for name in spec.params or ())}
    found = dict.fromkeys(syntax for word in _literal_words(words) for syntax in _find_syntax(word, received))
    if found:
        quoted = abbreviate([f'"{syntax}"' for syntax in found])
        yield f"no shell reads {key}, so the program receives {quoted} as text, the same in every run; {fix}"


def _literal_words(words: Sequence[str]) -> Sequence[str]:
    """Return the words before any that a program evaluates, which may follow a wrapper such as `timeout` or `env`."""
    script_option: re.Pattern[str] | None = None
    for index, word in enumerate(words):
        program = word.rpartition("/")[2]
        if _EVALUATORS.fullmatch(program) or (script_option and script_option.match(word)):
            return words[:index]
        if word.endswith(_SCRIPT_FILES):
            script_option = None  # any further options are the script's own
        for interpreter, option in _SCRIPT_OPTIONS.items():
            if interpreter.fullmatch(program):
                script_option = option
    return words


def _find_syntax(word: str, received: Collection[str]) -> Iterator[str]:
    """Yield the redirection, command substitution and variables of a word, without the text around them."""
    if redirection := _REDIRECTION.fullmatch(word):
        yield redirection[1]
    if "$(" in word:
        yield "$("
    for name in _VARIABLE.findall(word):
        if name in received or name.startswith(RESERVED_ENV_PREFIX):
            yield f"${name}"
