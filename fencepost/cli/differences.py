"""Diffs of definitions for `apply --dry-run`."""

from collections.abc import Iterator
from contextlib import suppress
from difflib import ndiff
from typing import Any, Final

import msgspec

from fencepost.cli.output import Bad, Good, Part
from fencepost.client import api
from fencepost.client.formatting import cell
from fencepost.client.sync import Client
from fencepost.errors import Failure
from fencepost.models.definitions import ApplyBody, EndpointBody, PreviewForm, ScheduleBody
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.runner.management.forms.schedules import body_of
from fencepost.schedules.file_text import file_text

_SIGNS: Final = {"-": Bad, "+": Good}


def differences(preview: PreviewForm, applied: ApplyBody, client: Client) -> Iterator[Part]:
    """Fetch each changed schedule and endpoint and yield its removed and added lines, omitting unreadable ones."""
    calendars = Calendars.of(applied.calendars)
    changed = {*preview.changes, *preview.endpoints} - {*preview.new_endpoints}
    parts: list[ScheduleBody | EndpointBody] = [*applied.schedules, *applied.endpoints]
    for new in parts:
        name = f"{new.namespace}/{new.name}"
        if name in changed:
            with suppress(Failure):
                stored = client.read(api.definition(name)).value
                if isinstance(new, ScheduleBody):  # fill in the defaults, as the server does
                    before, after = (
                        _definition_lines(schedules=stored.schedules),
                        _definition_lines(schedules=(_as_stored(new, calendars),)),
                    )
                else:
                    same = tuple(each for each in stored.endpoints if each.name == new.name)
                    before, after = _definition_lines(endpoints=same), _definition_lines(endpoints=(new,))
                yield f"{cell(name)}:"
                yield from (_SIGNS[line[0]](f"  {cell(line)}") for line in ndiff(before, after) if line[0] in _SIGNS)


def _as_stored(schedule: ScheduleBody, calendars: Calendars) -> ScheduleBody:
    """Return the schedule normalized as the cluster would store it, for comparison."""
    return body_of(spec_of(schedule, calendars, ""))


def _definition_lines(**part: Any) -> list[str]:  # noqa: ANN401  # fields of ApplyBody
    """Render definitions as schedule file lines, with variables and headers sorted."""
    return file_text(msgspec.to_builtins(ApplyBody(**part), order="deterministic")).splitlines()
