"""Merges several schedule files into one apply request."""

import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from fencepost.errors import InputError, InputErrors
from fencepost.models.definitions import ApplyBody
from fencepost.schedules.importing.files import STDIN
from fencepost.schedules.schedule_file import load_schedules


def load_schedule_files(paths: Sequence[Path]) -> ApplyBody:
    """Load and merge schedule files, which may repeat an identical calendar; the path `STDIN` reads standard input.

    Raises:
        InputError: a file is invalid, or two files define the same name. It has one line per error.
    """
    bodies, errors, defined = list[ApplyBody](), list[InputError](), dict[str, tuple[Path, object]]()
    for path in paths:
        try:
            body = load_schedules(path, sys.stdin.buffer if path == STDIN and sys.stdin else None)
        except InputError as error:
            errors.append(error)
            continue
        bodies.append(body)
        for name, definition in _named_definitions(body):
            other, earlier = defined.setdefault(name, (path, definition))
            if other != path and not (
                name.startswith("calendar ") and earlier == definition
            ):  # files may repeat a calendar
                errors.append(InputError(f"{path}: {name} is also defined in {other}; remove or rename one"))
    if errors:
        raise InputErrors(errors) if len(errors) > 1 else errors[0]
    return ApplyBody(
        pools=tuple(each for body in bodies for each in body.pools),
        schedules=tuple(each for body in bodies for each in body.schedules),
        endpoints=tuple(each for body in bodies for each in body.endpoints),
        notify=tuple(each for body in bodies for each in body.notify),
        calendars=tuple({each.name: each for body in bodies for each in body.calendars}.values()),
    )


def _named_definitions(body: ApplyBody) -> Iterator[tuple[str, object]]:
    """Yield each definition with the name that must be unique across files."""
    yield from ((f"pool {each.name}", each) for each in body.pools)
    yield from ((f"{each.namespace}/{each.name}", each) for each in body.schedules)
    yield from ((f"{each.storage_namespace}/{each.name}", each) for each in body.notify)
    yield from ((f"endpoint {each.namespace}/{each.name}", each) for each in body.endpoints)
    yield from ((f"calendar {each.name}", each) for each in body.calendars)
