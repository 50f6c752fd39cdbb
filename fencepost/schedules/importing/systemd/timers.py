"""Translates systemd timers, each with its service. Pure."""

from collections.abc import Iterator
from typing import Any, Final

from fencepost.errors import InputError
from fencepost.models.definitions import CatchUpBody, ScheduleBody, TriggerBody
from fencepost.runner.calendar import BadExpression
from fencepost.runner.calendar.cron.expression import parse
from fencepost.schedules.importing.job import (
    DAY_S,
    MAX_CATCH_UP_S,
    PLACEHOLDER,
    Defaults,
    Job,
    Rejected,
    Review,
    Source,
    Untranslatable,
    jitter_window_s,
)
from fencepost.schedules.importing.limits import MAX_JOBS, MAX_TRIGGERS, check_limit
from fencepost.schedules.importing.systemd import unit_names
from fencepost.schedules.importing.systemd.systemd_conditions import guards
from fencepost.schedules.importing.systemd.systemd_directives import review_directives
from fencepost.schedules.importing.systemd.systemd_service import ServiceTranslator
from fencepost.schedules.importing.systemd.systemd_time import Calendar, parse_calendar, parse_duration_s
from fencepost.schedules.importing.systemd.unit_files import Unit, UnitFiles, split_listing
from fencepost.schedules.importing.systemd.unit_words import Specifiers

HEADER: Final = """\
# Disabled timers are imported too; compare with `systemctl list-timers`.
# When DST ends, systemd skips the repeated hour for hourly and more frequent timers. Fencepost runs in both hours.
# Persistent=true catches up for at most 30 days."""

_AT_BOOT: Final = ("OnActiveSec", "OnBootSec", "OnStartupSec")
_INTERVALS: Final = ("OnUnitActiveSec", "OnUnitInactiveSec")


def jobs(source: Source, defaults: Defaults) -> Iterator[Job | Rejected]:
    """Translate each timer in unit files or `systemctl cat` output.

    Yields `Rejected` for an untranslatable timer. Raises InputError if there are no timers, or too many.
    """
    files = source.files if source.timers else split_listing("\n".join(source.files.values()))
    units = UnitFiles(files, source.aliases)
    names = _instantiate([*source.timers] or units.timers(), units, defaults.instances)
    if not names:
        raise InputError(
            "no timer found; import the .timer file or the output of `systemctl cat NAME.timer NAME.service`"
        )
    check_limit(len(names), MAX_JOBS, "jobs")
    for name in names:
        try:
            yield _translate(name, units, defaults)
        except Untranslatable as error:
            yield Rejected(name or "timer", str(error))


def _instantiate(names: list[str], units: UnitFiles, instances: tuple[str, ...]) -> list[str]:
    """Return distinct timer names, with each template (`a@.timer`) expanded to one name per instance.

    Uses `instances`, or else the instances found in `names` and in drop-ins, or else a placeholder.
    """
    known: dict[str, list[str]] = {}
    for name in (*names, *units.configured_instances()):
        if instance := unit_names.split(name)[1]:
            known.setdefault(unit_names.template_of(name), []).append(instance)
    return list(
        dict.fromkeys(
            name.replace("@.timer", f"@{instance}.timer")
            for name in names
            for instance in instances or known.get(name, [PLACEHOLDER])
        )
    )


def _translate(name: str, units: UnitFiles, defaults: Defaults) -> Job:
    """Convert the named timer and its service into a job; raise `Untranslatable` if a unit is missing.

    Settings without an equivalent become notes or blockers in the job's review.
    """
    review = Review()
    timer = units.load(name)
    if timer is None:
        raise Untranslatable(f"the unit file is missing; import the output of `systemctl cat {name}` with its service")
    if unit_names.split(name)[1] == PLACEHOLDER:
        review.block("this timer is a template; import again with --instance NAME for each instance")
    specifiers = Specifiers(timer, review, system=True)
    service = _service_of(timer, units, specifiers)
    own_units = (timer.name, service.name)
    for alias in (*units.unmerged_aliases(timer.name), *units.unmerged_aliases(service.name)):
        review.block(f"the drop-ins of the alias {alias} are not applied; add their settings")
    if service is timer:
        review_directives(timer, ("Timer", "Service"), own_units, review)
    else:
        review_directives(timer, ("Timer",), own_units, review)
        review_directives(service, ("Service",), own_units, review)
    try:
        timing = _translate_timing(timer, specifiers, defaults.source_timezone, review)
    except (Untranslatable, BadExpression) as error:
        review.block(str(error))
        timing = {"cron": PLACEHOLDER, "timezone": defaults.source_timezone}
    system = _is_system(service, defaults)
    checked = [timer] if service is timer else [timer, service]
    checks = dict.fromkeys(guard for unit in checked for guard in guards(unit, review, system=system))
    schedule = ScheduleBody(
        namespace=defaults.namespace or "systemd",
        name=name.removesuffix(".timer") or "job",
        **timing,
        **_translate_delays(timer, review),
        command=ServiceTranslator(service, review, system=system).command([*checks]),
    )
    return Job(name or "timer", schedule, review, ran_as_root=bool(system))


def _service_of(timer: Unit, units: UnitFiles, specifiers: Specifiers) -> Unit:
    """Return the service that a timer starts; the timer itself if both were concatenated into one file.

    Raises Untranslatable if that unit is missing or is not a service.
    """
    named = timer.values("Timer", "Unit")  # systemd ignores all but the first
    name = specifiers.expand(named[0]) if named else f"{timer.name.removesuffix('.timer') or 'NAME'}.service"
    prefix, instance, _ = unit_names.split(timer.name)
    name = name.replace("@.service", f"@{instance or prefix}.service")
    if not name.endswith(".service"):
        raise Untranslatable(f"Unit={name} is not a service; create a schedule for each service that it starts")
    service = units.load(name) or (timer if timer.has_section("Service") else None)
    if service is None:
        raise Untranslatable(
            f"{name} is missing; import the output of `systemctl cat {timer.name or 'NAME.timer'} {name}`"
        )
    return service


def _is_system(service: Unit, defaults: Defaults) -> bool | None:
    """Return True for a system unit, False for a user unit, and None without evidence.

    `defaults.system` decides if it is set; otherwise the unit's path does, and then the presence of User=.
    """
    if defaults.system is not None:
        return defaults.system
    if "/systemd/user/" in service.path:
        return False
    return True if "/systemd/system/" in service.path or service.value("Service", "User") else None


def _parse_triggers(timer: Unit, specifiers: Specifiers, review: Review) -> tuple[list[Calendar], list[int]]:
    """Return calendars and intervals in seconds. Boot triggers add a note.

    OnUnitInactiveSec flags the job for review.
    """
    calendars, intervals = [], []
    assignments = dict.fromkeys(timer.assignments("Timer", "OnCalendar", *_INTERVALS, *_AT_BOOT))
    check_limit(len(assignments), MAX_TRIGGERS, "triggers per timer")
    for key, value in assignments:
        if key in _AT_BOOT:
            review.note(f"{key}={value}: the run after boot or activation is not imported")
        elif key in _INTERVALS:
            intervals.append(max(1, round(parse_duration_s(specifiers.expand(value)))))
        else:
            calendars.append(parse_calendar(specifiers.expand(value)))
        if key == "OnUnitInactiveSec":
            review.block("OnUnitInactiveSec counts from the end of a run; `every` counts from start to start")
    return calendars, intervals


def _translate_timing(timer: Unit, specifiers: Specifiers, timezone: str, review: Review) -> dict[str, Any]:
    """Return a timer's trigger, time zone, exclusion and DST fields; of several intervals, only the shortest is kept.

    Flags the job for review if its triggers cannot be combined. Raises Untranslatable if it has none.
    """
    calendars, intervals = _parse_triggers(timer, specifiers, review)
    triggers = [each.trigger for each in calendars]
    if intervals:
        triggers.append(TriggerBody(every_s=min(intervals)))  # each run restarts all intervals
    if not triggers:
        raise Untranslatable("the timer has no calendar or interval; set `cron`, or leave this job in systemd")
    if calendars and intervals:
        review.block("systemd restarts the interval after each OnCalendar run; Fencepost's triggers are independent")
    zones = {each.timezone or timezone for each in calendars} or {timezone}
    if len(zones) > 1:
        review.block(f"OnCalendar uses the time zones {' and '.join(sorted(zones))}; create one schedule for each")
    excluded = tuple(each.exclude for each in calendars if each.exclude)
    if excluded and len(triggers) > 1:
        review.block("`exclude` would apply to all OnCalendar expressions; create one schedule for each")
    timing: dict[str, Any] = {"timezone": min(zones), "exclude": excluded}
    if timing["timezone"] != "UTC" and any(each.cron and not parse(each.cron).wildcard for each in triggers):
        timing["dst_gap"] = "skip"
    if len(triggers) > 1:
        return {**timing, "triggers": tuple(triggers)}
    return {**timing, "cron": triggers[0].cron, "every_s": triggers[0].every_s, "at": triggers[0].at}


def _translate_delays(timer: Unit, review: Review) -> dict[str, Any]:
    """Return the jitter from RandomizedDelaySec=, and catch-up: the longest window if Persistent=, otherwise none.

    A delay over 24 h is capped and noted; an invalid one flags the job for review.
    """
    delay = timer.value("Timer", "RandomizedDelaySec") or "0"
    try:
        jitter_s = parse_duration_s(delay)
    except Untranslatable as error:
        review.block(f"RandomizedDelaySec: {error}; set `jitter` if the job needs it")
        jitter_s = 0
    if jitter_s > DAY_S:
        review.note(f"RandomizedDelaySec={delay} is reduced to the maximum jitter, 24h")
        jitter_s = DAY_S
    catch_up = CatchUpBody(window_s=jitter_window_s(jitter_s), policy="none")
    if timer.is_true("Timer", "Persistent"):
        catch_up = CatchUpBody(window_s=MAX_CATCH_UP_S)
    return {"jitter_ms": round(jitter_s * 1000), "catch_up": catch_up}
