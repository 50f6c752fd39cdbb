"""Translates crontabs and anacrontabs, line by line. Pure."""

import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, Final, Literal

from msgspec import UNSET

from fencepost.config.nearest import quoted
from fencepost.models.definitions import CatchUpBody, ScheduleBody
from fencepost.runner.program_name import descriptive_name, program_name
from fencepost.schedules.importing import cron_time
from fencepost.schedules.importing.background import in_foreground, is_cut_short, without_comment
from fencepost.schedules.importing.cron_time import Entry
from fencepost.schedules.importing.inherited_variables import review_variables
from fencepost.schedules.importing.job import DAY_S, UNDECODED, Defaults, Job, Rejected, Review, Source, jitter_window_s
from fencepost.schedules.importing.limits import MAX_JOBS, MAX_LINE_CHARS, check_limit, split_lines
from fencepost.schedules.importing.pipelines import note_inner_pipeline, pipefail_for
from fencepost.schedules.importing.placeholders import is_control_line
from fencepost.worker.protocol import CommandTarget

Dialect = Literal["crontab", "supercronic", "anacrontab"]

HEADER: Final = """\
# An occurrence is skipped while the previous run is unfinished; set overlap = "allow" to match cron.
# The latest missed occurrence still runs, within its catch-up window; set catch_up.policy = "none" to match cron.
# cron starts jobs in the user's home directory. Commands with a visible relative path change to it first, but others
# start in the worker's directory; set command.cwd = "/home/NAME" to change that.
# Background processes are killed when the job exits.
# Commands do not inherit /etc/environment or a container's variables; they get the worker's PATH, HOME, LANG and TZ.
# Scripts and programs that read any other variable need it in command.env.
# Output is not mailed. Read it with `fencepost logs RUN`, and add a [[notify]] rule for failures."""

_VARIABLE: Final = re.compile(r"([A-Za-z_]\w*+)\s*+=\s*+(.*)", re.ASCII)
_QUOTED: Final = re.compile(r"""^(["'])(.*)\1$""")
_COMMAND: Final = re.compile(r"((?:[^%\\]|\\.?)*)(?:%(.*))?")
_OPTIONS: Final = re.compile(r"(?:-[nqs]+[ \t]+)+")
_RELATIVE_PATH: Final = re.compile(
    r"""(?:^|[\s;&|(=])["']?(?:[.*]|\w[\w-]*+[/.*])|(?:[<>]|\b(?:cd|find|rm(?: -\w++){0,4}) ) *+["']?\w"""
)
"""A false match is harmless: it only makes the job start where cron starts it."""
_SHELL: Final = "/bin/sh"
_CRON_ENVIRONMENT: Final = "/etc/environment or the cron daemon's environment"
"""PAM gives jobs the former. BusyBox passes on the latter, as does supercronic, whose files can look the same."""
_NOT_EXPORTED: Final = frozenset({"CRON_TZ", "MAILTO", "RANDOM_DELAY", "SHELL", "START_HOURS_RANGE"})
_DAEMON_SETTINGS: Final = (
    *("MAILFROM", "CONTENT_TYPE", "CONTENT_TRANSFER_ENCODING", "NO_MAIL_OUTPUT"),
    *("MLS_LEVEL", "XDG_SESSION_CLASS", "CRON_WITHIN", "PREFERRED_HOUR", "PERSISTENT"),
)
_USER_COLUMN: Final = re.compile(r"(\w[\w.@-]*+\$?)[ \t]++((?:-[nqs]++[ \t]++)*+)(?!\d*+[<>])([^\s&|;#-].*)", re.ASCII)
_ONLY_ACCOUNTS: Final = frozenset({"root", "www-data", "nobody", "apache", "wwwrun", "ubuntu", "ec2-user"})
_ALSO_ACCOUNTS: Final = frozenset({"backup", "git", "mail", "mysql", "nginx", "postgres"})
_PROGRAM: Final = re.compile(
    r"(python|php|perl|ruby)[\d.]*|(ba|da|z)?sh|.+\.(sh|py|pl|php|rb)|cd|command|echo|eval|exec|export|for|if|printf|set"
    r"|source|test|time|ulimit|umask|while|aws|bundle|cat|certbot|chmod|chown|chronic|cp|curl|date|docker|env|find|flock"
    r"|ionice|java|kubectl|logger|logrotate|make|mkdir|mv|nice|node|nohup|npm|rclone|restic|rm|rsync|run-parts|service"
    r"|setsid|sleep|ssh|su|sudo|systemctl|tar|timeout|touch|wget"
)


def jobs(source: Source, dialect: Dialect, defaults: Defaults) -> Iterator[Job | Rejected]:
    """Yield a schedule or `Rejected` for each job line. Variables apply only within their own file.

    A file whose name Debian's cron would ignore is rejected as a whole.
    """
    for path, text in source.files.items():
        if re.fullmatch(r"[\w-]*", path.rpartition("/")[2], re.ASCII):
            yield from _Crontab(text, dialect, defaults).jobs(path)
        else:
            yield Rejected(path, "Debian's cron ignores this file name; if your cron reads it, import it separately")


def _active_lines(text: str, dialect: Dialect) -> Iterator[tuple[int, str]]:
    """Yield numbered lines without blanks and comments. Only anacron supports continuation lines."""
    lines = enumerate(split_lines(text), 1)
    for number, raw in lines:
        line = raw.strip()
        entry = cron_time.parse_entry(line) if line.endswith("\\") else None
        while line.endswith("\\") and (dialect == "anacrontab" or (entry and entry.anacron_id)):
            line = line[:-1] + next(lines, (0, ""))[1].rstrip()
            check_limit(len(line), MAX_LINE_CHARS, "characters per line")
        if line and not line.startswith("#"):
            yield number, line


class _Crontab:
    """Translates one crontab file. Holds its parsed lines, its detected dialect and the variables assigned so far."""

    def __init__(self, text: str, dialect: Dialect, defaults: Defaults) -> None:
        """Parse the lines and detect a user column or supercronic syntax, unless the options specify them."""
        lines = list(_active_lines(text, dialect))
        check_limit(len(lines), MAX_JOBS, "jobs and variables")
        self._lines = [(number, line, cron_time.parse_entry(line)) for number, line in lines]
        entries = [entry for _, _, entry in self._lines if entry and not entry.anacron_id]
        self._dialect, self._defaults = dialect, defaults
        self._has_cron_lines = bool(entries)
        self._is_template = any(is_control_line(line) for _, line in lines)
        self._variables: dict[str, str] = {}
        self._notes: list[str] = []
        self._supercronic = dialect == "supercronic"
        if self._supercronic:
            self._defaults = replace(defaults, system=False)
        elif defaults.system is None and is_system_table([each.rest for each in entries], defaults):
            self._defaults = replace(defaults, system=True)
        elif defaults.system is None and has_user_column([each.rest for each in entries]):
            self._defaults = replace(defaults, system=True)
            self._notes.append("detected a user column; import with --user if that is wrong")
        elif not defaults.system:
            self._supercronic = any(len(each.fields) == cron_time.WITH_SECONDS_AND_YEAR for each in entries)

    def jobs(self, path: str) -> Iterator[Job | Rejected]:
        """Yield a job or a rejection for each entry, storing variable assignments along the way.

        In a supercronic file, all assignments are applied first, wherever they appear.
        """
        lines = self._lines
        if self._supercronic:
            lines = sorted(lines, key=lambda each: _VARIABLE.fullmatch(each[1]) is None)
            if lines != self._lines:
                self._notes.append("variables apply to the whole file, as in supercronic")
        for number, line, entry in lines:
            origin = f"{path} line {number}: {line}"
            if variable := _VARIABLE.fullmatch(line):
                self._variables[variable[1]] = _QUOTED.sub(r"\2", variable[2])
            elif entry and (entry.anacron_id or self._dialect != "anacrontab"):
                yield self._translate(origin, entry)
            else:
                columns = "period, delay, name" if self._dialect == "anacrontab" else "five time fields"
                yield Rejected(origin, f"invalid line; expected NAME=value, or {columns} and a command")

    def _translate(self, origin: str, entry: Entry) -> Job:
        """Convert an entry to a schedule with review notes, using the variables assigned above it.

        The command runs in SHELL, without a trailing `&`. For standard cron, text after `%` becomes its standard
        input, and relative paths start at the home directory.
        """
        review = Review([*self._notes])
        if self._is_template:
            review.block(
                "the file has template statements that may enable or disable this line; import the rendered file"
            )
        is_cron = not (entry.anacron_id or self._supercronic or len(entry.fields) > cron_time.STANDARD_FIELDS)
        user, text = (None, entry.rest) if entry.anacron_id else split_user(entry.rest, self._defaults, review)
        text = _strip_options(text, review)
        text, stdin = _split_stdin(text) if is_cron else (text, None)
        text = without_comment(text) if UNDECODED in text else text
        if stdin is not None and is_cut_short(text):
            review.block(r"cron cuts this command at %, but BusyBox and supercronic do not; write \% and import again")
        elif stdin is not None:
            review.note("text after % is standard input, as in cron; for a literal %, import with --format supercronic")
        if text.endswith(" \\"):
            review.block("cron does not support continuation lines; write the whole command")
        shell, home = self._variables.get("SHELL", _SHELL), self._variables.get("HOME") if is_cron else None
        command = script = in_foreground(text, shell, review)
        if not home and not command.startswith(("cd /", "cd ~", "cd $")) and _RELATIVE_PATH.search(command):
            if is_cron:
                script = f"cd; {command}"
            else:
                review.note("relative paths start at the worker's directory unless you set command.cwd")
        self._review_settings(review)
        env = {name: value for name, value in self._variables.items() if name not in _NOT_EXPORTED}
        if is_cron:  # cron sets no HOSTNAME, so the shell's own applies as before
            review_variables((shell, "-c", command), {*env, "HOSTNAME"}, _CRON_ENVIRONMENT, review, trusts_files=True)
        else:
            scheduler = "anacron" if entry.anacron_id else "supercronic"
            review_variables((shell, "-c", command), env, f"{scheduler}'s environment", review)
        argv = _argv(shell, script, stdin)
        if stdin is not None:
            note_inner_pipeline((shell, "-c", script), review)
        schedule = ScheduleBody(
            namespace=self._defaults.namespace or "cron",
            name=entry.anacron_id or program_name(command) or "job",
            timezone=self._variables.get("CRON_TZ") or self._defaults.source_timezone,
            **self._translate_timing(entry, review, is_cron=is_cron),
            command=CommandTarget(
                argv=argv,
                env={**env},
                cwd=home or None,
                user=user,
                pipefail=UNSET if stdin is not None else pipefail_for(argv, review),
            ),
        )
        described = None if entry.anacron_id else descriptive_name(command)
        return Job(origin, schedule, review, identity=_argv(shell, command, stdin), descriptive_name=described)

    def _translate_timing(self, entry: Entry, review: Review, *, is_cron: bool) -> dict[str, Any]:
        """Read the entry's time as anacron, cron or supercronic; return schedule fields and add caveats to `review`.

        RANDOM_DELAY adds to the jitter, which is capped at a day and extends the default catch-up window.
        """
        start_hours = self._variables.get("START_HOURS_RANGE")
        if entry.anacron_id:
            timing = cron_time.anacron_timing(entry, start_hours, review)
            if self._dialect != "anacrontab" and (self._has_cron_lines or re.match(r"[\d*]", entry.rest)):
                review.block("read as an anacrontab line, but it may be a cron line with invalid time fields")
        elif is_cron:
            timing = cron_time.cron_timing(entry, review)
        else:
            if self._dialect != "supercronic":
                review.note("read as supercronic: [second] minute hour day month weekday [year], with % as plain text")
                cron_time.review_dialect(entry.fields, review)
                if self._defaults.system:
                    review.block("a system crontab has five time fields, but this line has more")
            timing = cron_time.supercronic_timing(entry.fields, review)
        jitter_s = min(DAY_S, timing.get("jitter_ms", 0) // 1000 + self._random_delay_s(review))
        if jitter_s:
            timing = {
                "catch_up": CatchUpBody(window_s=jitter_window_s(jitter_s)),
                **timing,
                "jitter_ms": jitter_s * 1000,
            }
        return timing

    def _random_delay_s(self, review: Review) -> int:
        """Return RANDOM_DELAY in seconds, or 0 if invalid; note a nonzero or invalid value in `review`."""
        minutes = self._variables.get("RANDOM_DELAY") or "0"
        if not re.fullmatch(r"[0-9]{1,4}", minutes) or int(minutes) * 60 > DAY_S:
            review.note(f"RANDOM_DELAY={minutes} is ignored: expected 0 to 1440 minutes")
            return 0
        if int(minutes):
            review.note(f"RANDOM_DELAY={minutes} became jitter, which varies per run, so jobs may start out of order")
        return int(minutes) * 60

    def _review_settings(self, review: Review) -> None:
        """Add notes for time zone, mail and daemon variables that behave differently after import."""
        variables, host_zone = self._variables, self._defaults.source_timezone
        zone = variables.get("CRON_TZ") or host_zone
        if zone != host_zone and not self._supercronic:
            review.note(f"CRON_TZ is applied as in cronie; Debian's cron ignores it and uses {host_zone}")
        if variables.get("TZ", zone) != zone:
            review.note(f"TZ affects only the command; the schedule uses {zone}")
        if variables.get("MAILTO"):
            review.note(f"MAILTO={quoted(variables['MAILTO'])} is not imported; add a [[notify]] rule")
        if settings := [name for name in _DAEMON_SETTINGS if name in variables]:
            review.note(f"passed to the command, with no other effect: {', '.join(settings)}")


def _strip_options(text: str, review: Review) -> str:
    """Return a command without its leading cron options, adding a note; an unknown one flags the job for review.

    The known ones are -n (mail on failure), -q (do not log) and -s (do not overlap).
    """
    if options := _OPTIONS.match(text):
        review.note(f"dropped {options[0].strip()}: runs are always logged, do not overlap, and send no mail")
        text = text[options.end() :]
    if text.startswith("-"):
        review.block(f"unknown cron option {text.split()[0]}; remove it from the command")
    return text


def _split_stdin(text: str) -> tuple[str, str | None]:
    """Split at the first unescaped `%` into command and standard input, without its final newline.

    Later `%` signs become newlines, and escaped ones are unescaped. The input is None if there is none.
    """
    parts = _COMMAND.fullmatch(text)
    assert parts is not None
    command = re.sub(r"\\(.)", lambda pair: "%" if pair[1] == "%" else pair[0], parts[1])
    if not parts[2]:
        return command, None
    return command, re.sub(r"\\?%", lambda found: "\n" if found[0] == "%" else "%", parts[2]).removesuffix("\n")


def _argv(shell: str, command: str, stdin: str | None) -> tuple[str, ...]:
    """Return the arguments that run `command` in `shell`, piping in `stdin` and a newline if given."""
    argv = (shell, "-c", command)
    return argv if stdin is None else (_SHELL, "-c", f"printf '%s\\n' {shlex.quote(stdin)} | {shlex.join(argv)}")


def has_user_column(commands: Sequence[str]) -> bool:
    """Return whether every command starts with a possible user name, and at least one with an unmistakable one."""
    users = [match[1] for each in commands if (match := _USER_COLUMN.fullmatch(each))]
    return len(users) == len(commands) and not _ONLY_ACCOUNTS.isdisjoint(users)


def is_system_table(commands: Sequence[str], defaults: Defaults) -> bool:
    """Return whether an `etc/crontab` has its usual user column: every line can have one, or some line clearly does."""
    users = [
        match[1] for each in commands if (match := _USER_COLUMN.fullmatch(each)) and _can_be_user(match[1], defaults)
    ]
    return defaults.in_etc_crontab and (len(users) == len(commands) or not _ONLY_ACCOUNTS.isdisjoint(users))


def _can_be_user(word: str, defaults: Defaults) -> bool:
    return not _PROGRAM.fullmatch(word) or defaults.is_user(word) or word == "node"


def split_user(text: str, defaults: Defaults, review: Review) -> tuple[str | None, str]:
    """Split the text after the time fields into user and command; the user is None unless `defaults.system` is set.

    Flags the job for review if an expected user is missing, or if the crontab's kind is unknown and it may have one.
    """
    match = _USER_COLUMN.fullmatch(text)
    if defaults.system:
        if match and _can_be_user(match[1], defaults):
            return match[1], match[2] + match[3]
        review.block("this line seems to lack the user column; set command.user, or import a user crontab with --user")
    elif defaults.system is None and match and _may_be_user(match, defaults):
        review.block(
            f"{match[1]} may be a user or a program; import again with --system if the crontab has a user column, "
            "or with --user if it does not (assumed below)"
        )
    return None, text


def _may_be_user(match: re.Match[str], defaults: Defaults) -> bool:
    """Guess whether the first word after the time fields is a user name rather than a program."""
    word, options, following = match[1], match[2], match[3].split(" ")[0]
    if word in _ONLY_ACCOUNTS:
        return True
    if _PROGRAM.fullmatch(word):
        return False
    if options or (defaults.is_program(word) and (word in _ALSO_ACCOUNTS or defaults.is_user(word))):
        return bool(re.search(r"[/=\[(]", following) or _PROGRAM.fullmatch(following)) or defaults.is_program(following)
    return not defaults.is_program(word)
