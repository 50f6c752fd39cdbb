"""Merges several schedule files into one apply request."""

import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from fencepost.errors import Mistake, Mistakes
from fencepost.models.requests import ApplyBody
from fencepost.schedules.importing.files import STDIN
from fencepost.schedules.schedule_file import load_schedules


def load_set(paths: Sequence[Path]) -> ApplyBody:
    """Load and merge schedule files; the path `STDIN` reads standard input.

    Raises:
        Mistake: a file is invalid, or two files define the same name. It has one line per error.
    """
    bodies, wrong, holds = list[ApplyBody](), list[Mistake](), dict[str, tuple[Path, object]]()
    for path in paths:
        try:
            body = load_schedules(path, sys.stdin.buffer if path == STDIN and sys.stdin else None)
        except Mistake as fault:
            wrong.append(fault)
            continue
        bodies.append(body)
        for name, what in _names(body):
            other, same = holds.setdefault(name, (path, what))
            if other != path and not (name.startswith("calendar ") and same == what):  # files may repeat a calendar
                wrong.append(Mistake(f"{path}: {name} is also defined in {other}; remove or rename one"))
    if wrong:
        raise Mistakes(wrong) if len(wrong) > 1 else wrong[0]
    return ApplyBody(
        pools=tuple(each for body in bodies for each in body.pools),
        schedules=tuple(each for body in bodies for each in body.schedules),
        endpoints=tuple(each for body in bodies for each in body.endpoints),
        notify=tuple(each for body in bodies for each in body.notify),
        calendars=tuple({each.name: each for body in bodies for each in body.calendars}.values()),
    )


def _names(body: ApplyBody) -> Iterator[tuple[str, object]]:
    """Yield each definition with the name that must be unique across files."""
    yield from ((f"pool {each.name}", each) for each in body.pools)
    yield from ((f"{each.namespace}/{each.name}", each) for each in body.schedules)
    yield from ((f"{each.home}/{each.name}", each) for each in body.notify)
    yield from ((f"endpoint {each.namespace}/{each.name}", each) for each in body.endpoints)
    yield from ((f"calendar {each.name}", each) for each in body.calendars)
