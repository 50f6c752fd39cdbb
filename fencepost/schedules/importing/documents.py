"""Parses JSON and YAML. Size, depth and alias expansion are checked before any value is built. Pure."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, Final, override

import msgspec
import yaml

from fencepost.errors import InputError
from fencepost.schedules.importing.limits import MAX_DEPTH, MAX_INPUT_BYTES, MAX_VALUES, check_limit

_JSON_STRING: Final = re.compile(r'"(?:[^"\\]++|\\.)*+"?')


class _Loader(getattr(yaml, "CSafeLoader", yaml.SafeLoader)):  # type: ignore[misc]  # libyaml is optional
    """Keeps `2024-02-30`, `12:30` and `=` as strings, as Kubernetes does."""

    @override
    def resolve(self, kind: type, value: str | None, implicit: object) -> str:
        """Resolve a YAML tag, keeping timestamps, `=` and values with a colon as strings."""
        tag: str = super().resolve(kind, value, implicit)
        return "tag:yaml.org,2002:str" if tag.endswith(("timestamp", "value")) or ":" in (value or "") else tag


@dataclass(slots=True)
class _Extent:
    """The size of a YAML node with its aliases expanded."""

    values: int = 1
    chars: int = 0
    depth: int = 0


def is_json(text: str) -> bool:
    """Return whether the text starts like a JSON object or array, and not like a Helm or Jinja template."""
    return re.match(r"\s*+(\[|\{(?![{%#]))", text) is not None


def parse_documents(text: str) -> list[Any]:
    """Return the items of a JSON array, a single JSON object, or the documents of a YAML stream.

    Raises:
        InputError: the text is invalid or exceeds a limit.
    """
    return _parse_json(text) if is_json(text) else _parse_yaml(text)


def _parse_json(text: str) -> list[Any]:
    """Parse JSON within the size and depth limits, wrapping a value that is not an array in a list."""
    structure, strings = _JSON_STRING.subn("", text, MAX_VALUES + 1)
    opened, closed = (sum(map(structure.count, signs)) for signs in (",:[{", "]}"))
    check_limit(max(strings, opened, closed), MAX_VALUES, "values")
    depths = accumulate(1 if bracket in "[{" else -1 for bracket in re.findall(r"[\[\]{}]", structure))
    check_limit(max(depths), MAX_DEPTH, "nesting levels")
    try:
        found = msgspec.json.decode(text)
    except (msgspec.DecodeError, UnicodeError) as error:
        raise InputError(f"invalid JSON: {error}") from error
    return found if isinstance(found, list) else [found]


def _parse_yaml(text: str) -> list[Any]:
    """Return all YAML documents; raise `InputError` if they are invalid or expand beyond the limits."""
    try:
        _check_expansion(yaml.parse(text, Loader=_Loader))
        return list(yaml.load_all(text, Loader=_Loader))
    except yaml.MarkedYAMLError as error:
        where = f"line {error.problem_mark.line + 1}: " if error.problem_mark else ""
        hint = "; render templates first, for example with `helm template`" if "{{" in text else ""
        raise InputError(f"{where}invalid YAML: {error.problem}{hint}") from error
    except (yaml.YAMLError, ValueError, LookupError, AttributeError, TypeError, OverflowError) as error:
        # PyYAML raises built-in exceptions for values that contradict their tag, such as `!!bool maybe`.
        raise InputError(f"invalid YAML: {' '.join(str(error).split())[:200]}") from error


def _check_expansion(events: Iterable[yaml.Event]) -> None:
    """Reject YAML with undefined or recursive aliases, or that is too large or deep once they are expanded."""
    anchors: dict[str | None, _Extent] = {}
    stack: list[tuple[str | None, _Extent]] = [(None, _Extent())]
    values = chars = 0
    for event in events:
        if isinstance(event, yaml.ScalarEvent):
            if event.anchor is None and values < MAX_VALUES:  # most events, so skip the bookkeeping
                values, chars = values + 1, chars + len(event.value)
                continue
            node = anchors[event.anchor] = _Extent(1, len(event.value))
            values, chars = values + 1, chars + node.chars
        elif isinstance(event, yaml.CollectionStartEvent):
            check_limit(len(stack), MAX_DEPTH, "nesting levels")
            anchors.pop(event.anchor, None)
            stack.append((event.anchor, _Extent(values, chars)))
            values += 2  # parsing a collection costs two events
            continue
        elif isinstance(event, yaml.CollectionEndEvent):
            anchor, start = stack.pop()
            node = anchors[anchor] = _Extent(values - start.values, chars - start.chars, start.depth + 1)
        elif isinstance(event, yaml.AliasEvent):
            if event.anchor not in anchors:
                raise InputError(f"invalid YAML: the alias *{event.anchor} is undefined or refers to itself")
            node = anchors[event.anchor]
            values, chars = values + node.values, chars + node.chars
            check_limit(chars, MAX_INPUT_BYTES, "characters after expanding YAML aliases")
        else:  # the start or end of a document costs as much to parse as a value
            values += 1
            node = _Extent()
        check_limit(values, MAX_VALUES, "values after expanding YAML aliases")
        if node.depth:
            check_limit(node.depth, MAX_DEPTH, "nesting levels")
            stack[-1][1].depth = max(stack[-1][1].depth, node.depth)
