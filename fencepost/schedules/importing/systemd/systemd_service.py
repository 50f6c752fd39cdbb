"""Translates a systemd service to a command, as in systemd.service(5) and systemd.exec(5). Pure."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from msgspec import UNSET, UnsetType

from fencepost.schedules.importing.background import review_detaching
from fencepost.schedules.importing.inherited_variables import review_variables
from fencepost.schedules.importing.job import Review, Untranslatable
from fencepost.schedules.importing.limits import MAX_LINE_CHARS, check_limit
from fencepost.schedules.importing.pipelines import note_inner_pipeline, pipefail_for
from fencepost.schedules.importing.secret_variables import is_secret
from fencepost.schedules.importing.systemd import systemd_time
from fencepost.schedules.importing.systemd.systemd_conditions import require_visible
from fencepost.schedules.importing.systemd.unit_files import Unit
from fencepost.schedules.importing.systemd.unit_words import (
    Specifiers,
    deferred,
    is_deferred,
    shell_quote,
    split_variable,
    split_words,
    unquote,
)
from fencepost.worker.protocol import CommandTarget

_NAME: Final = re.compile(r"[A-Za-z_]\w*", re.ASCII)
_REFERENCE: Final = re.compile(r"\0[^\0]*\0|\$(\$|\{([^{}:\0]*)\})")
_LOGIN_VARIABLES: Final = frozenset({"HOME", "USER", "LOGNAME", "SHELL"})
_LOGGED: Final = re.compile(r"|inherit|(journal|syslog|kmsg)(\+console)?")
_OUTPUT_OPERATORS: Final = {"file": "<>", "append": ">>", "truncate": ">"}
_LOAD_ENV: Final = (
    r"""load_env() { while read -r _l || [ -n "$_l" ]; do case $_l in [\#\;]*) continue;; *=*) ;; *) continue;; esac; """
    r"""_k=${_l%%=*}; _k=${_k%"${_k##*[![:space:]]}"}; """
    r"""_v=${_l#*=}; _v=${_v#"${_v%%[![:space:]]*}"}; _v=${_v%"${_v##*[![:space:]]}"}; """
    r"""case $_v in *\\*|\"*\"?*|\'*\'?*) false;; \"*\"|\'*\') _v=${_v#?}; _v=${_v%?};; [\"\']*) false;; esac """
    r"""|| { echo "$1: unsupported quoting in $_k" >&2; exit 78; }; """
    r"""case $_k in ''|[0-9]*|*[!A-Za-z0-9_]*) ;; *) export "$_k=$_v";; esac; done <"$1"; }"""
)
"""Reads an environment file at run time, so that its secrets stay out of the schedule.

Sourcing the file would be wrong: a shell expands `$` in values and runs the `b` of `A=a b`.
"""
_CHECK_SPLIT: Final = r"""case ${0} in *[\"\'\\]*) echo 'unsupported quoting in {0}' >&2; exit 78;; esac"""
"""systemd honours quotes inside a variable that it splits into arguments; a shell does not."""


@dataclass(frozen=True, slots=True)
class _SplitVariable:
    """A `$NAME` argument that is split into words at run time."""

    name: str


@dataclass(frozen=True, slots=True)
class _Step:
    words: list[str | _SplitVariable]
    may_fail: bool


class ServiceTranslator:
    """Builds the command of one service: plain argv where possible, otherwise a shell script."""

    def __init__(self, service: Unit, review: Review, *, system: bool | None) -> None:
        """Expand the service's user and environment. `system` is False for a user unit and None if unknown.

        Problems with either are added to `review`.
        """
        self._service, self._review, self._system = service, review, system
        self._expand = Specifiers(service, review, system=system).expand
        self._env_files = [self._expand(each) for each in service.values("Service", "EnvironmentFile")]
        self._env = dict(self._environment())
        self._user = self._expand(self._value("User"))
        self._expanded_chars = 0

    def command(self, guards: Sequence[str]) -> CommandTarget:
        """Return the service as a target with its argv, environment, directory, user, timeout, umask and file limit.

        `guards` are shell commands that run first. Adds caveats to the review.
        Raises `Untranslatable` if there is no valid ExecStart=.
        """
        self._review_process()
        if not self._service.values("Service", "ExecStart"):
            raise Untranslatable(f"{self._service.name} has no ExecStart=")
        cwd, setup = self._working_directory()
        setup += [f"export {name}={shell_quote(value)}" for name, value in self._env.items() if is_deferred(value)]
        umask = self._validated_value("UMask", "0*[0-7]{1,3}")
        nofile = self._validated_value("LimitNOFILE", "[1-9][0-9]{0,9}")
        argv, pipefail = self._build_argv([*guards, *setup])
        return CommandTarget(
            argv=argv,
            env={name: value for name, value in self._env.items() if not is_deferred(value)},
            cwd=cwd,
            timeout_ms=self._timeout_ms(),
            user=self._user or None,
            umask=umask.zfill(3)[-3:] if umask else None,
            nofile=int(nofile) if nofile else None,
            pipefail=pipefail,
        )

    def _value(self, *keys: str) -> str:
        """Return the last effective [Service] value of any of the keys, unexpanded; "" if there is none."""
        return self._service.value("Service", *keys)

    def _validated_value(self, key: str, pattern: str) -> str:
        """Return a directive's value if it matches `pattern`; otherwise add a review note and return ""."""
        value = self._value(key)
        if value and not re.fullmatch(pattern, value):
            self._review.note(f"not translated: {key}={value}")
            return ""
        return value

    def _review_process(self) -> None:
        """Add notes and blockers for the service's Type=, Group= and default user."""
        kind, group = self._value("Type"), self._expand(self._value("Group"))
        if kind not in {"", "simple", "exec", "oneshot", "idle"}:
            self._review.block(f"Type={kind}: the command must do its work in the foreground and exit")
        elif kind != "oneshot" and len(self._service.values("Service", "ExecStart")) > 1:
            self._review.block("systemd refuses several ExecStart= lines without Type=oneshot; keep the intended ones")
        elif kind != "oneshot" and self._value("ExecStartPost"):
            self._review.block("without Type=oneshot, ExecStartPost= ran concurrently with ExecStart=, not after it")
        if group:
            report = self._review.note if group == (self._user or "root") else self._review.block
            report(f"Group={group} is not applied; the command runs with its user's groups")
        if self._system and not self._user:
            self._review.note("systemd ran this as root; it runs as the worker's user unless you set command.user")

    def _environment(self) -> Iterator[tuple[str, str]]:
        """Yield the expanded Environment= assignments, noting invalid ones in the review."""
        for line in self._service.values("Service", "Environment"):
            for word in split_words(line):
                name, equals, value = self._expand(unquote(word)).partition("=")
                if equals and _NAME.fullmatch(name):
                    yield name, value
                else:
                    self._review.note("Environment= contains an invalid assignment, which systemd also ignores")

    def _timeout_ms(self) -> int | None:
        """Return the run time limit, or None: the start timeout for `Type=oneshot`, otherwise RuntimeMaxSec=.

        Timeouts that do not apply are noted in the review; an invalid one flags the job for review.
        """
        start, runtime = ("TimeoutStartSec", "TimeoutSec"), ("RuntimeMaxSec",)
        used, unused = (start, runtime) if self._value("Type") == "oneshot" else (runtime, start)
        for key, value in self._service.assignments("Service", *unused):
            self._review.note(f"{key}={value} does not limit the run time of this service type; not translated")
        limit = self._value(*used)
        try:
            return None if limit in {"", "infinity"} else round(systemd_time.parse_duration_s(limit) * 1000) or None
        except Untranslatable as error:
            self._review.block(f"{used[0]}: {error}; set command.timeout")
            return None

    def _working_directory(self) -> tuple[str, list[str]]:
        """Return `command.cwd`, and the shell command that changes directory if that must happen at run time.

        A relative path flags the job for review.
        """
        value = self._value("WorkingDirectory") or ("~" if self._system is False else "/")
        path = value.removeprefix("-")
        if path == "~":
            path = deferred("${HOME:?}") if self._user else "%h"
        path = self._expand(path)
        if not path.startswith(("/", "\0")):
            self._review.block(f"WorkingDirectory={value} is not an absolute path; set command.cwd")
        if value.startswith("-"):
            return "/", [f"cd {shell_quote(path)} 2>/dev/null || :"]
        return ("/", [f"cd {shell_quote(path)}"]) if is_deferred(path) else (path, [])

    def _build_argv(self, setup: list[str]) -> tuple[tuple[str, ...], bool | UnsetType]:
        """Return a single plain command as is, or else a `/bin/sh` script that runs `setup` and every step.

        The second value is its `pipefail`. Caveats about the steps, environment files and redirections are added to the review.

        Raises Untranslatable if the service has no commands.
        """
        steps, loads, redirections = list(self._translate_steps()), list(self._env_file_loads()), self._redirections()
        if not steps:
            raise Untranslatable(f"{self._service.name} has no ExecStart=")
        literal = [word for word in steps[0].words if isinstance(word, str) and not is_deferred(word)]
        if not (setup or loads or redirections) and steps == [_Step([*literal], may_fail=False)]:
            return tuple(literal), pipefail_for(literal, self._review)
        self._count_expansion(len(steps) * sum(map(len, [*loads, *redirections])))
        script = [*([_LOAD_ENV] if loads else []), *setup]
        for step in steps:  # systemd rereads environment files and reopens output files for each command
            checks = [_CHECK_SPLIT.format(word.name) for word in step.words if isinstance(word, _SplitVariable)]
            words = [shell_quote(word) if isinstance(word, str) else f"${word.name}" for word in step.words]
            note_inner_pipeline([word for word in step.words if isinstance(word, str)], self._review)
            line = " ".join([*words, *redirections])
            script += [*loads, *(["set -f", *checks] if checks else [])]
            script.append(f"{line} || :" if step.may_fail else line if len(steps) > 1 else f"exec {line}")
        return ("/bin/sh", "-ec", "; ".join(script)), UNSET

    def _translate_steps(self) -> Iterator[_Step]:
        """Yield the commands of ExecStartPre=, ExecStart= and ExecStartPost=, in that order.

        Their specifiers and variables are expanded, which may add notes and blockers to the review.
        """
        for key in ("ExecStartPre", "ExecStart", "ExecStartPost"):
            for line in self._service.values("Service", key):
                for is_separator, words in groupby(split_words(line), lambda word: word == ";"):
                    if not is_separator:
                        yield self._translate_step(*(";" if word == "\\;" else unquote(word) for word in words))

    def _translate_step(self, first: str, *arguments: str) -> _Step:
        """Expand one Exec command's specifiers and variables; an unsupported prefix flags the job for review."""
        program = first.lstrip("-@:+!|")
        prefix = first.removesuffix(program)
        if self._user and ("+" in prefix or "!" in prefix):
            self._review.block(f"{first} ran as root, but would run as {self._user}")
        if "|" in prefix:
            self._review.block(f"{first} ran in the user's login shell; start that shell explicitly")
        if "@" in prefix and arguments:
            self._review.block(f"{first} ran with argv[0] set to {arguments[0]}, which is not supported")
            arguments = arguments[1:]
        words: list[str | _SplitVariable] = [self._expand(program)]
        for word in map(self._expand, arguments):
            words += [word] if ":" in prefix else self._substitute(word)
        literal = [word for word in words if isinstance(word, str)]
        if self._value("KillMode") in {"process", "none"}:  # otherwise systemd also kills what is left
            review_detaching(literal, self._review)
        if not self._env_files:
            # Specifiers that are expanded on the worker are not the unit's own shell code.
            argv = ["_".join(word.split("\0")[::2]) for word in literal]
            review_variables(argv, {*self._env, "HOSTNAME"}, "the service manager's environment", self._review)
        return _Step(words, may_fail="-" in prefix)

    def _substitute(self, word: str) -> list[str | _SplitVariable]:
        """Expand variables: `${NAME}` within a word, and a word `$NAME` to any number of words.

        An unset variable is kept and flags the job for review.
        A `$NAME` known only at run time becomes a `_SplitVariable`.
        """
        if word.startswith("$") and not word.startswith(("${", "$$")):
            value = self._resolve_variable(word[1:])
            if value is None:
                return [word]
            return [_SplitVariable(word[1:])] if is_deferred(value) else [*split_variable(value)]

        def expand_reference(match: re.Match[str]) -> str:
            """Return the expansion of a variable reference or escape.

            An unset variable is kept and flags the job for review.
            """
            value = match[1] if match[2] is None else self._resolve_variable(match[2])
            return match[0] if value is None else value

        return [_REFERENCE.sub(expand_reference, word)]

    def _resolve_variable(self, name: str) -> str | None:
        """Return a variable's value or a run-time reference; if it is unset, flag the job for review and return None.

        A value counts toward the job's limit on expanded characters.
        """
        if is_secret(name, self._env.get(name, "")):
            return deferred(f"${{{name}}}")
        if name in self._env and not self._env_files:
            self._count_expansion(len(self._env[name]))
            return self._env[name]
        is_login = name in _LOGIN_VARIABLES and (self._user or self._system is False)
        if is_login or (self._env_files and _NAME.fullmatch(name)):
            return deferred(f"${{{name}}}")
        self._review.block(f"the command uses ${name}, which the unit does not set; replace it with its value")
        return None

    def _count_expansion(self, chars: int) -> None:
        """Add to the job's total of expanded characters; raise `InputError` if it exceeds the limit."""
        self._expanded_chars += chars
        check_limit(self._expanded_chars, MAX_LINE_CHARS, "characters of expanded variables per job")

    def _env_file_loads(self) -> Iterator[str]:
        """Yield a shell command and add a review note for each EnvironmentFile=.

        A wildcard flags the job for review.
        """
        for value in self._env_files:
            path = shell_quote(value.removeprefix("-"))
            self._review.note(
                f"EnvironmentFile={path} is read on the worker at each run and must be readable by the job's user; "
                "a backslash or multi-line value in it fails the run"
            )
            if re.search(r"[*?\[]", "".join(value.split("\0")[::2])):
                self._review.block(f"EnvironmentFile={path} has a wildcard; load each file by name")
            if value.startswith("-"):
                yield f"{require_visible(path, 'EnvironmentFile')}; [ ! -e {path} ] || load_env {path}"
            else:
                yield f"load_env {path}"

    def _redirections(self) -> list[str]:
        """Return the shell redirections equivalent to StandardInput, StandardOutput and StandardError."""
        stdin = "" if self._value("StandardInput") == "null" else self._redirection("StandardInput", 0, {"file": "<"})
        stdout = self._redirection("StandardOutput", 1, _OUTPUT_OPERATORS)
        if self._value("StandardError") in {"", "inherit", self._value("StandardOutput")}:
            stderr = "2>&1" if stdout else ""
        else:
            stderr = self._redirection("StandardError", 2, _OUTPUT_OPERATORS)
        return [each for each in (stdin, stdout, stderr) if each]

    def _redirection(self, key: str, descriptor: int, operators: dict[str, str]) -> str:
        """Return a stream's shell redirection, if any.

        A file adds a note and an unsupported value flags the job for review.
        """
        value = self._value(key)
        mode, _, path = value.partition(":")
        if value == "null":
            return f"{descriptor}>/dev/null"
        if mode in operators and path:
            self._review.note(f"{key}={value} is opened on the worker, with the permissions of the job's user")
            return f"{descriptor}{operators[mode]}{shell_quote(self._expand(path))}"
        if not _LOGGED.fullmatch(value):
            self._review.block(f"{key}={value} is not translated; redirect it in the command")
        return ""
