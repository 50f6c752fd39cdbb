"""Finds the schedules whose hour is in UTC by default, although their Django project has another time zone."""

import re
import sys
from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

from fencepost.config.toml_file import TomlFile
from fencepost.models.definitions import ApplyBody, ScheduleBody, TriggerBody
from fencepost.models.wording import abbreviate
from fencepost.runner.calendar.cron.expression import split_fields
from fencepost.schedules.schedule_set import Declared, file_source


def find_zoneless(body: ApplyBody, files: Sequence[Path], declared: Declared) -> list[str]:
    """Return the NAMESPACE/NAME of each such schedule. Only a file or a declaration shows that `timezone` is omitted."""
    if _project_zone() is None:
        return []
    tables = [table for _, _, table in declared]
    tables += (table for path in files if file_source(path) for table in TomlFile.read(path).table.get("schedule", ()))
    omitting = {(table.get("namespace"), table.get("name")) for table in tables if "timezone" not in table}
    return [
        f"{each.namespace}/{each.name}"
        for each in body.schedules
        if (each.namespace, each.name) in omitting and any(map(_has_fixed_hour, each.triggers or [each]))
    ]


def describe_zoneless(names: Sequence[str]) -> str:
    zone = _project_zone()
    return (
        f"{abbreviate(names)}: without a timezone, its hour is in UTC, but Django's TIME_ZONE is {zone};"
        f' add timezone="{zone}" or timezone="UTC"'
    )


def zone_notes(body: ApplyBody, files: Sequence[Path], declared: Declared) -> list[str]:
    return [describe_zoneless(names)] if (names := find_zoneless(body, files, declared)) else []


def _project_zone() -> str | None:
    """Return the `TIME_ZONE` of the Django project that has set up Fencepost's app, unless that is UTC by any name."""
    if "fencepost.django.apps" not in sys.modules:
        return None
    settings = sys.modules["django.conf"].settings
    zone: str | None = settings.TIME_ZONE if settings.configured else None
    return None if zone is None or ZoneInfo(zone).utcoffset(None) == timedelta(0) else zone


def _has_fixed_hour(trigger: ScheduleBody | TriggerBody) -> bool:
    if trigger.cron is not None:
        _, _, hour, *_ = split_fields(trigger.cron)
        return not hour.startswith("*")
    times = trigger.at or trigger.origin or ()
    return any(
        not re.search(r"(Z|[+-]\d\d:\d\d)$", each.upper()) for each in ([times] if isinstance(times, str) else times)
    )
