"""What systemd timers start, each with its service. Pure."""

import shlex
from collections.abc import Iterator, Mapping
from typing import Any, Final

from fencepost.models.requests import CatchUpBody, ScheduleBody, TriggerBody
from fencepost.runner.calendar import BadExpression
from fencepost.runner.calendar.expression import parse
from fencepost.schedules.importing import systemd_time, unit_files
from fencepost.schedules.importing.job import Defaults, Job, Left, NoEqual
from fencepost.schedules.importing.unit_files import Unit
from fencepost.worker.protocol import CommandTarget

HEAD: Final = """\
# systemd looks at the state of other units (After=, Requires=, …). Here a command starts at its time.
# systemd leaves out what recurs within the hour that the clock shows for the second time. Here it runs in both.
# Persistent=true catches up after any time. Here after 30 days at most.
# A user's own timer starts a command in the home folder. Here it starts in /, unless cwd names another."""

LONGEST_LATENESS_S: Final = 30 * 86_400
_AT_BOOT: Final = ("OnActiveSec", "OnBootSec", "OnStartupSec")
_MORE_EVENTS: Final = ("OnClockChange", "OnTimezoneChange")
_OF_A_TIMER: Final = frozenset(
    {
        *_AT_BOOT,
        *_MORE_EVENTS,
        "OnCalendar",
        "OnUnitActiveSec",
        "OnUnitInactiveSec",
        "Persistent",
        "RandomizedDelaySec",
        "Unit",
        "AccuracySec",  # here a command starts at its instant
        "RemainAfterElapse",
    }
)
_OF_A_SERVICE: Final = frozenset(
    {
        "Environment",
        "ExecStartPre",
        "ExecStart",
        "ExecStartPost",
        "LimitNOFILE",
        "RuntimeMaxSec",
        "TimeoutSec",
        "TimeoutStartSec",
        "TimeoutStopSec",
        "Type",
        "UMask",
        "User",
        "WorkingDirectory",
        "StandardOutput",
        "StandardError",
        "SyslogIdentifier",
    }
)
_IN_THIS_ORDER: Final = ("ExecStartPre", "ExecStart", "ExecStartPost")
_CHANGES_WHAT_RUNS: Final = frozenset(
    {
        "DynamicUser",
        "EnvironmentFile",
        "ExecCondition",
        "ExecStop",
        "ExecStopPost",
        "Group",
        "PassEnvironment",
        "RootDirectory",
        "RootImage",
        "StandardInput",
        "StandardInputData",
        "StandardInputText",
        "SupplementaryGroups",
        "UnsetEnvironment",
    }
)
_STAYS: Final = frozenset({"dbus", "forking", "notify", "notify-reload"})
_YES: Final = frozenset({"1", "yes", "y", "true", "t", "on"})
_PREFIXES: Final = "-@:+!|"
_PRIVILEGED: Final = frozenset("+!")


def jobs(text: str, defaults: Defaults) -> Iterator[Job | Left]:
    """Yield what each timer of a text comes to; its form is that of `systemctl cat`."""
    units = unit_files.units(text)
    for name, unit in units.items():
        if unit.keys("Timer"):
            try:
                yield _Translation(unit, units, defaults).job()
            except NoEqual as fault:
                yield Left(name or "timer", str(fault))


class _Translation:
    """One timer on its way, and what is to be said of it."""

    def __init__(self, timer: Unit, units: Mapping[str, Unit], defaults: Defaults) -> None:
        """Find its service; raises NoEqual where it is not there."""
        self._timer, self._defaults = timer, defaults
        if timer.name.endswith("@.timer"):
            raise NoEqual(
                f"it is a template; `systemctl cat {timer.name.replace('@', '@NAME')}` tells of one of its timers"
            )
        self._stem = timer.name.removesuffix(".timer")
        name = timer.last("Timer", "Unit") or f"{self._stem}.service"
        template = f"{name.partition('@')[0]}@.service"
        found = units.get(name) or units.get(template) or (timer if timer.keys("Service") else None)
        if found is None:
            raise NoEqual(f"{name} is not there: give both, as `systemctl cat {timer.name} {name}` prints them")
        self._service = Unit(name, found.settings)
        self._notes: list[str] = []
        self._off: list[str] = []

    def job(self) -> Job:
        """Return its equal; raises NoEqual."""
        self._look_at_conditions()
        late = CatchUpBody(policy="none")
        if (self._timer.last("Timer", "Persistent") or "").lower() in _YES:
            late = CatchUpBody(window_s=LONGEST_LATENESS_S)
        delay = self._timer.last("Timer", "RandomizedDelaySec")
        schedule = ScheduleBody(
            namespace=self._defaults.namespace or "systemd",
            name=self._stem or "job",
            **self._timing(),
            catch_up=late,
            jitter_ms=round(systemd_time.seconds(delay) * 1000) if delay else 0,
            command=self._command(),
        )
        return Job(self._timer.name or "timer", schedule, tuple(self._notes), tuple(self._off))

    def _look_at_conditions(self) -> None:
        said = [
            f"{key}={value}"
            for unit in (self._timer, self._service)
            for key in unit.keys("Unit")
            if key.startswith(("Condition", "Assert"))
            for value in unit.all("Unit", key)
        ]
        if said:
            self._off.append(f"its command has to look by itself at {', '.join(dict.fromkeys(said))}")
        if self._service.all("Unit", "OnFailure"):
            self._notes.append("OnFailure=: a [[notify]] tells of failures")

    def _timing(self) -> dict[str, Any]:
        """Return when it runs, as members of a `ScheduleBody`."""
        texts = self._timer.all("Timer", "OnCalendar")
        since_start = self._timer.last("Timer", "OnUnitActiveSec")
        since_end = self._timer.last("Timer", "OnUnitInactiveSec")
        at_boot = [key for key in _AT_BOOT if self._timer.last("Timer", key)]
        if not (texts or since_start or since_end):
            raise NoEqual(f"{', '.join(at_boot) or 'it'} starts it once after a boot, and a schedule knows of no boot")
        if at_boot:
            self._notes.append(f"{', '.join(at_boot)}: there it also runs after each boot")
        if since_end:
            self._off.append("OnUnitInactiveSec counts from the end of a run; every counts from start to start")
        if texts and (since_start or since_end):
            self._off.append("OnUnitActiveSec counts anew from each run there, one by OnCalendar included")
        found = [systemd_time.calendar(text) for text in texts]
        triggers = [each.trigger for each in found]
        triggers += [TriggerBody(every_s=_whole_seconds(each)) for each in (since_start, since_end) if each]
        zones = {each.timezone or self._defaults.clock for each in found} or {self._defaults.clock}
        if len(zones) > 1:
            raise NoEqual(
                f"it names the time zones {' and '.join(sorted(zones))}, and a schedule has one: make two of it"
            )
        excluded = [each.exclude for each in found if each.exclude]
        if excluded and len(triggers) > 1:
            raise NoEqual("a date and a weekday have to match in one of several expressions: make a schedule of each")
        timing: dict[str, Any] = {"timezone": zones.pop(), "exclude": tuple(excluded)}
        if timing["timezone"] != "UTC" and any(each.cron and not _recurs(each.cron) for each in triggers):
            timing["dst_gap"] = "skip"
        if len(triggers) > 1:
            return {**timing, "triggers": tuple(triggers)}
        return {**timing, "cron": triggers[0].cron, "every_s": triggers[0].every_s, "at": triggers[0].at}

    def _command(self) -> CommandTarget:
        service = self._service
        self._look_at_keys()
        env = unit_files.assignments(service.all("Service", "Environment"))
        lines = [line for key in _IN_THIS_ORDER for line in service.all("Service", key)]
        found = [command for line in lines for command in _commands(line)]
        if not (found and service.all("Service", "ExecStart")):
            raise NoEqual(f"{service.name} has no ExecStart=")
        argvs = [[part for word in words for part in self._part(word, env)] for _, words in found]
        may_fail = ["-" in signs for signs, _ in found]
        argv = argvs[0]
        if len(argvs) > 1 or may_fail[0]:
            parts = (shlex.join(each) + (" || :" if may else "") for each, may in zip(argvs, may_fail, strict=True))
            argv = ["/bin/sh", "-ec", "; ".join(parts)]
        user = service.last("Service", "User")
        if user and any(not _PRIVILEGED.isdisjoint(signs) for signs, _ in found):
            self._off.append(f"what stands behind + or ! runs as root there, and here as {user} like the rest")
        files = service.last("Service", "LimitNOFILE") or ""
        return CommandTarget(
            argv=tuple(argv),
            env={**env},
            cwd=self._folder(),
            timeout_ms=self._limit_ms(),
            user=user,
            umask=(service.last("Service", "UMask") or "")[-3:] or None,
            nofile=int(files) if files.isdigit() else None,
        )

    def _limit_ms(self) -> int | None:
        """Return how long it may run; the time that a start may take is that of the whole run where it is `oneshot`."""
        is_oneshot = self._service.last("Service", "Type") == "oneshot"
        limit = self._service.last(
            "Service", *(("TimeoutStartSec", "TimeoutSec") if is_oneshot else ("RuntimeMaxSec",))
        )
        return None if limit in {None, "0", "infinity"} else round(systemd_time.seconds(str(limit)) * 1000)

    def _look_at_keys(self) -> None:
        service = self._service
        kind = service.last("Service", "Type")
        if kind in _STAYS:
            self._off.append(
                f"Type={kind}: it stays in the background, and what a command leaves there is ended with it"
            )
        others = [key for key in self._timer.keys("Timer") if key not in _OF_A_TIMER]
        for key in service.keys("Service"):
            if key in _CHANGES_WHAT_RUNS and service.all("Service", key):
                self._off.append(
                    f"{key}={', '.join(service.all('Service', key))} has no equal: see to it in the command"
                )
            elif key not in _OF_A_SERVICE | _CHANGES_WHAT_RUNS:
                others.append(key)
        events = [key for key in _MORE_EVENTS if (self._timer.last("Timer", key) or "").lower() in _YES]
        if others or events:
            self._notes.append(f"without an equal: {', '.join([*events, *others])}")

    def _part(self, word: str, env: Mapping[str, str]) -> list[str]:
        try:
            return unit_files.expanded(word, env)
        except NoEqual as fault:
            self._off.append(str(fault))
            return [word]

    def _folder(self) -> str:
        folder = (self._service.last("Service", "WorkingDirectory") or "/").removeprefix("-")
        if folder == "~":
            self._off.append("WorkingDirectory=~: write the home of its user as cwd")
            return "/"
        return folder


def _whole_seconds(text: str) -> int:
    return max(1, round(systemd_time.seconds(text)))


def _recurs(cron: str) -> bool:
    """Return whether it follows the clock's hand, so that no change of the clock matters."""
    try:
        return parse(cron).wildcard
    except BadExpression as fault:
        raise NoEqual(str(fault)) from fault


def _commands(line: str) -> Iterator[tuple[str, list[str]]]:
    """Yield the signs before the program of each command of a line, and its words without them."""
    for first, *others in unit_files.commands(line):
        program = first.lstrip(_PREFIXES)
        prefix = first.removesuffix(program)
        words = [program, *(others[1:] if "@" in prefix else others)]
        yield prefix, [word.replace("$", "$$") for word in words] if ":" in prefix else words
