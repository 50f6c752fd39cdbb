"""What a crontab runs, line by line. Pure."""

import re
import shlex
from collections.abc import Iterator
from typing import Final

from fencepost.config.nearest import quoted
from fencepost.errors import Mistake
from fencepost.models.requests import ScheduleBody
from fencepost.schedules.importing.background import in_foreground
from fencepost.schedules.importing.job import Defaults, Job, Left
from fencepost.schedules.importing.program_name import program_name
from fencepost.worker.protocol import CommandTarget

_HEAD: Final = """\
# cron starts a job whatever still runs of it. Here an instant is skipped while the run before it is open;
# write overlap = "allow" where that is not what you want.
# cron starts nothing that it missed. Here the latest missed instant still runs, up to an hour late;
# write catch_up = { policy = "none" } where that is not what you want.
# cron starts a job in the home folder of its user, where `> file` lands, too. Here both are where its worker was started:
# with `fencepost dev` the folder where you typed that, with a service /; write command.cwd = "/home/…" where that matters.
# cron ends nothing that a job leaves in the background. Here that is ended with the job.
# cron mails what a job writes. `fencepost logs RUN` has it here, and [[notify]] tells of failures."""

_VARIABLE: Final = re.compile(r"\s*([A-Za-z_][A-Za-z0-9_]*)\s*=\s*(.*?)\s*$")
_JOB: Final = re.compile(r"\s*(@\w+|(?:\S+\s+){4}\S+)\s+(.*\S)\s*$")
_SYSTEM_JOB: Final = re.compile(r"\s*(@\w+|(?:\S+\s+){4}\S+)\s+(\S+)\s+(.*\S)\s*$")
_QUOTED: Final = re.compile(r"""^(["'])(.*)\1$""")
_COMMAND: Final = re.compile(r"((?:[^%\\]|\\.?)*)(?:%(.*))?")
"""A command, and its standard input behind the first % that no backslash precedes."""
_PAIR: Final = re.compile(r"\\(.)")
_PERCENT: Final = re.compile(r"\\?%")
_SHELL: Final = "/bin/sh"
BEGINS: Final = "\0"
"""Begins the line that names a crontab, where a text holds several: what one of them sets is not set in the next."""


def head(text: str) -> str:
    """Return the head of the schedule files. It names whom cron mails: no schedule does."""
    variables = [each for line in text.split("\n") if (each := _VARIABLE.match(line))]
    mailed = dict.fromkeys(_QUOTED.sub(r"\2", each[2]) for each in variables if each[1] == "MAILTO")
    words = "is not taken over: write a [[notify]] whose command mails."
    lines = [f"\n# MAILTO={quoted(each)} {words}" for each in mailed if each]
    return _HEAD + "".join(lines)


def jobs(text: str, defaults: Defaults) -> Iterator[Job | Left]:
    """Yield what each line with a job comes to.

    Raises:
        Mistake: a line names a user, and nobody said that they do.
    """
    crontab, file, before = _Crontab(defaults), "", 0
    for number, line in enumerate(text.split("\n"), 1):
        if line.startswith(BEGINS):
            crontab, file, before = _Crontab(defaults), f"{line.removeprefix(BEGINS)} ", number
        else:
            yield from crontab.take(f"{file}line {number - before}", line)


class _Crontab:
    """What the lines so far have set."""

    def __init__(self, defaults: Defaults) -> None:
        self._namespace, self._timezone = defaults.namespace or "cron", defaults.clock
        self._clock = defaults.clock
        self._system, self._is_user = defaults.system, defaults.is_user
        self._env: dict[str, str] = {}

    def take(self, place: str, line: str) -> Iterator[Job | Left]:
        """Yield the job of a line, if it has one."""
        if not line.strip() or line.lstrip().startswith("#"):
            return
        variable = _VARIABLE.match(line)
        if variable is not None:
            self._set(variable[1], _QUOTED.sub(r"\2", variable[2]))
            return
        origin = f"{place}: {line.strip()}"
        job = (_SYSTEM_JOB if self._system else _JOB).match(line)
        if job is None:
            yield Left(origin, "it is no line of a crontab")
            return
        when, user, command = job[1], job[2] if self._system else None, job[job.lastindex or 2]
        first, *more = command.split(maxsplit=1)
        if not self._system and more and not more[0].startswith("-") and self._is_user(first):
            raise Mistake(
                f"{place}: {first} is a user here and no program: "
                "--system reads lines that name users; if it is a program, write its path"
            )
        if when == "@reboot":
            yield Left(origin, "a schedule has no start of a machine; a systemd unit has")
        else:
            yield self._job(origin, " ".join(when.split()), user, command)

    def _set(self, name: str, value: str) -> None:
        if name == "CRON_TZ":
            self._timezone = value
        else:  # TZ too: cron hands it to the job, and plans by the clock of the machine
            self._env[name] = value

    def _job(self, origin: str, when: str, user: str | None, text: str) -> Job:
        shell = self._env.get("SHELL", _SHELL)
        written, given = _parts(text)
        command, notes, off = in_foreground(written, shell)
        if self._timezone != self._clock:
            notes = (
                *notes,
                f"CRON_TZ is its timezone, as for cronie; Debian's cron ignores that, and means {self._clock}",
            )
        argv = (shell, "-c", command)
        if given is not None:
            argv = (_SHELL, "-c", f"printf '%s\\n' {shlex.quote(given)} | {shlex.join(argv)}")
        schedule = ScheduleBody(
            namespace=self._namespace,
            name=program_name(command) or "job",
            cron=when,
            timezone=self._timezone,
            command=CommandTarget(
                argv=argv,
                env={name: value for name, value in self._env.items() if name not in {"MAILTO", "SHELL"}},
                cwd=self._env.get("HOME"),
                user=user,
            ),
        )
        return Job(origin, schedule, notes, off)


def _parts(text: str) -> tuple[str, str | None]:
    """Return the command of a line, and what cron writes to its standard input, without the last line's end."""
    parts = _COMMAND.fullmatch(text)
    assert parts is not None
    command = _PAIR.sub(lambda pair: "%" if pair[1] == "%" else pair[0], parts[1])
    if not parts[2]:
        return command, None
    return command, _PERCENT.sub(lambda found: "\n" if found[0] == "%" else "%", parts[2]).removesuffix("\n")
