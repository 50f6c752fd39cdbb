"""What an apply would change of each schedule: its lines in a schedule file, before and after."""

from collections.abc import Iterator
from contextlib import suppress
from difflib import ndiff
from typing import Any, Final

import msgspec

from fencepost.cli.output import Bad, Good, Part, cell
from fencepost.client.sync import Client
from fencepost.errors import Failure
from fencepost.models.requests import ApplyBody, EndpointBody, ScheduleBody
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.runner.management.forms.schedules import body_of
from fencepost.schedules.file_text import file_text

_SIGNS: Final = {"-": Bad, "+": Good}


def differences(preview: Any, body: bytes, client: Client) -> Iterator[Part]:  # noqa: ANN401  # whatever JSON can hold
    """Yield, for each schedule and endpoint that would change, the lines that would go and those that would come.

    Args:
        preview: the answer to the rehearsal.
        body: what would be applied.
        client: asks for what is stored; what cannot be read is left out.
    """
    applied = msgspec.json.decode(body, type=ApplyBody)
    calendars = Calendars.of(applied.calendars)
    changed = {*preview.get("changes", ()), *preview.get("endpoints", ())} - {*preview.get("new_endpoints", ())}
    parts: list[ScheduleBody | EndpointBody] = [*applied.schedules, *applied.endpoints]
    for new in parts:
        name = f"{new.namespace}/{new.name}"
        if name in changed:
            with suppress(Failure, msgspec.ValidationError):
                stored = msgspec.convert(client.read(f"/v1/schedules/{name}").content, ApplyBody)
                if isinstance(new, ScheduleBody):  # with every default written out, as what is stored
                    before, after = _lines(schedules=stored.schedules), _lines(schedules=(_as_stored(new, calendars),))
                else:
                    same = tuple(each for each in stored.endpoints if each.name == new.name)
                    before, after = _lines(endpoints=same), _lines(endpoints=(new,))
                yield f"{cell(name)}:"
                yield from (_SIGNS[line[0]](f"  {cell(line)}") for line in ndiff(before, after) if line[0] in _SIGNS)


def _as_stored(schedule: ScheduleBody, calendars: Calendars) -> ScheduleBody:
    return body_of(spec_of(schedule, calendars, ""))


def _lines(**part: Any) -> list[str]:  # noqa: ANN401  # what an ApplyBody takes
    """Return the lines of a file; variables and headers are sorted, since their order says nothing."""
    return file_text(msgspec.to_builtins(ApplyBody(**part), order="deterministic")).splitlines()
