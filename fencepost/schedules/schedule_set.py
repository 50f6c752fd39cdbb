"""Merges several schedule files, and schedules declared in Python, into one apply request."""

import json
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial, reduce
from operator import getitem
from pathlib import Path
from typing import Any, Final, TypeAlias

from msgspec import UNSET

from fencepost.config.toml_file import TomlError, TomlFile
from fencepost.config.toml_lines import Keys
from fencepost.errors import InputError, InputErrors
from fencepost.models.definitions import ApplyBody, SourceBody
from fencepost.schedules.importing.files import STDIN
from fencepost.schedules.schedule_file import convert_schedules, load_schedules

_DESCRIPTOR_FOLDERS: Final = frozenset(map(Path, ("/dev", "/dev/fd", "/proc/self/fd")))
"""`/dev/stdin` is a regular file if the shell has redirected one to it."""
Declared: TypeAlias = Sequence[tuple[Path, int, dict[str, Any]]]
"""The source file, line and `[[schedule]]` table of each declaration."""


class DeclaredFile(TomlFile):
    """Presents schedules declared in Python as a file without text, so that they get the same checks and messages."""

    def __init__(self, declared: Declared) -> None:
        """`declared` must not be empty."""
        super().__init__(declared[0][0], "", {"schedule": [table for _, _, table in declared]})
        self._declared = declared

    def literal(self, keys: Keys) -> str:
        """Return a number or boolean as TOML would spell it."""
        table: Any = self.table
        return json.dumps(reduce(getitem, keys, table))

    def error_at(self, keys: Keys, message: str) -> TomlError:
        """Return an error at the declaration that contains a key path."""
        path, line, _ = self._declared[int(keys[1])]
        return TomlError(path, line, message, keys)


def load_schedule_files(paths: Sequence[Path], declared: Declared = (), *, allow_empty: bool = False) -> ApplyBody:
    """Load and merge schedule files and Python declarations. Files may repeat a calendar; `STDIN` is standard input.

    Raises:
        InputError: a file is invalid, or two sources define the same name. It has one line per error.
    """
    file_sources = list[SourceBody | None]()
    bodies, errors, defined = list[ApplyBody](), list[InputError](), dict[str, tuple[Path | str, object]]()
    sources: list[tuple[Path | str, Callable[[], ApplyBody]]] = [
        (path, partial(_load_file, path, allow_empty=allow_empty)) for path in paths
    ]
    if declared:
        sources.insert(0, ("a call of fencepost.schedule", partial(convert_schedules, DeclaredFile(declared))))
    for path, load in sources:
        try:
            body = load()
        except InputError as error:
            errors.append(error)
            continue
        bodies.append(body)
        if isinstance(path, Path):
            file_sources.append(file_source(path, body if len(sources) > 1 else None))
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
        sources=tuple(filter(None, file_sources)),
    )


def file_source(path: Path, body: ApplyBody | None = None) -> SourceBody | None:
    """Return a file as the owner of its definitions. Standard input and pipes have no name that could own any.

    Args:
        body: its definitions, unless it is the only source. Listing those could push a request over its size limit.
    """
    if path == STDIN or path.absolute().parent in _DESCRIPTOR_FOLDERS or not path.is_file():
        return None
    name = os.fsencode(path.name).decode(errors="replace")
    return SourceBody("file", name, UNSET if body is None else tuple(body.definition_names))


def _load_file(path: Path, *, allow_empty: bool) -> ApplyBody:
    return load_schedules(path, sys.stdin.buffer if path == STDIN and sys.stdin else None, allow_empty=allow_empty)


def _named_definitions(body: ApplyBody) -> Iterator[tuple[str, object]]:
    """Yield each definition with the name that must be unique across files."""
    yield from ((f"pool {each.name}", each) for each in body.pools)
    yield from zip(body.definition_names, (*body.schedules, *body.notify), strict=True)
    yield from ((f"endpoint {each.namespace}/{each.name}", each) for each in body.endpoints)
    yield from ((f"calendar {each.name}", each) for each in body.calendars)
