"""Explains msgspec validation errors in TOML terms, using the target type to suggest keys and values."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Final

from msgspec import inspect

from fencepost.config.nearest import quoted, suggestion
from fencepost.config.toml_lines import Keys
from fencepost.models import common

NAME_FORM: Final = common.NAME_FORM

# msgspec reports the problem and its path only as text.
_ERROR: Final = re.compile(r"(?P<problem>.*?)(?: - at (?P<in_key>`key` in )?`(?P<path>[^`]*)`)?", re.DOTALL)
_PATH_STEP: Final = re.compile(r"\.(?P<key>[A-Za-z0-9_-]+)|\[(?P<index>[0-9]{1,9})\]")
_FIELD: Final = re.compile(r"Object (?P<kind>contains unknown|missing required) field `(?P<key>.*)`", re.DOTALL)
_CHOICE: Final = re.compile(r"Invalid enum value '(?P<value>.*)'", re.DOTALL)
_TYPE_NAMES: Final = {
    "str": "a string",
    "int": "an integer",
    "float": "a number",
    "bool": "a boolean",
    "array": "a list",
    "object": "a table",
    "date": "a date",
    "time": "a time",
    "datetime": "a timestamp",
}
_type_info: Final = cache(inspect.type_info)


@dataclass(frozen=True, slots=True)
class TypeContext:
    """The type expected at one path of a file.

    Attributes:
        at: that path. Arguments named `within` are relative to it and use field names.
        file_keys: the key of each field whose name differs in the file.
        hints: advice for particular unknown keys directly at that path.
    """

    root: type
    at: Keys = ()
    file_keys: Mapping[str, str] = field(default_factory=dict)
    hints: Mapping[str, str] = field(default_factory=dict)

    def explain(self, error: str) -> tuple[Keys, str]:
        """Return the path in the file that a msgspec error refers to, and a message for it."""
        match = _ERROR.fullmatch(error)
        assert match is not None  # the pattern matches any text
        problem = match["problem"].replace(" | null`", "`")  # TOML has no null
        path, in_mapping, _ = (match["path"] or "").partition("[...]")  # msgspec does not name a mapping's key
        within: Keys = tuple(step["key"] or int(step["index"]) for step in _PATH_STEP.finditer(path))
        keys = self._file_path(within)
        if named := _FIELD.fullmatch(problem):
            key = named["key"]
            if named["kind"] == "missing required":
                return keys, f"{quoted(self.file_keys.get(key, key))} is missing"
            advice = self._unknown_key_hint(key, (*within, "") if in_mapping else within)
            return keys if in_mapping else (*keys, key), f"unknown key {quoted(key)}; {advice}"
        last = next((key for key in reversed(keys) if isinstance(key, str)), "")
        expected = self._type_at(within)
        if match["in_key"] and isinstance(expected, inspect.DictType):
            expected = expected.key_type
        if (choice := _CHOICE.fullmatch(problem)) and isinstance(expected, inspect.LiteralType):
            value = choice["value"]
            advice = suggestion(value, map(str, expected.values))
            if match["in_key"]:
                return (*keys, value), f"unknown key {quoted(value)}; {advice}"
            return keys, f"{last} = {quoted(value)}; {advice}"
        message = re.sub(
            r"`([a-z| ]+)`",
            lambda union: " or ".join(_TYPE_NAMES.get(name, name) for name in union[1].split(" | ")),
            problem.replace(common.NAME_CONSTRAINT, f"a name: {NAME_FORM}"),
        )
        hint = _type_hint(problem, expected, keys)
        if problem.startswith("Expected `object`") and (known := self._keys_at(within)):
            hint = f"; write {{ KEY = … }}, where KEY is one of: {', '.join(known)}"
        return keys, f"{quoted(last)}: {message[:1].lower()}{message[1:200]}{hint}"

    def enclosing_keys(self, within: Keys) -> dict[str, str]:
        """Map each key of the tables that enclose `within` to a description of where it belongs."""
        locations: dict[str, str] = {}
        for depth in range(len(within)):
            path = self._file_path(within[:depth])
            location = f"right below {_header(path)}" if path else "at the top of the file"
            locations |= dict.fromkeys(self._keys_at(within[:depth]), location)
        return locations

    def _unknown_key_hint(self, key: str, within: Keys) -> str:
        """Return a hint for an unknown key: a predefined one, the table it belongs in, or a similar key."""
        if not within and key in self.hints:
            return self.hints[key]
        if table := self.enclosing_keys(within).get(key):
            return f"it belongs {table}"
        if nested := list(self._nested_keys(key, within)):
            return f"did you mean {' or '.join(map(quoted, nested))}?"
        return suggestion(key, self._keys_at(within))

    def _nested_keys(self, key: str, within: Keys) -> Iterator[str]:
        """Yield `table.key` for each direct subtable that accepts the key."""
        for table in self._keys_at(within):
            if key in self._keys_at((*within, table)):
                yield f"{table}.{key}"

    def _file_path(self, within: Keys) -> Keys:
        """Translate a path within the decoded value into its full key path in the TOML file."""
        return (*self.at, *(self.file_keys.get(key, key) if isinstance(key, str) else key for key in within))

    def _keys_at(self, within: Keys) -> list[str]:
        """Return the keys that the table at this path accepts, as spelled in the file; `argv` also allows `shell`."""
        info = self._type_at(within)
        fields = info.fields if isinstance(info, inspect.StructType) else ()
        keys = [self.file_keys.get(each.encode_name, each.encode_name) for each in fields]
        return [*keys, "shell"] if "argv" in keys else keys

    def _type_at(self, within: Keys) -> inspect.Type:
        """Return the declared type at a key path below the root type; an unknown field has AnyType."""
        info = _type_info(self.root)
        for key in within:
            match _main_member(info):
                case inspect.StructType(fields=fields):
                    info = next((each.type for each in fields if each.encode_name == key), inspect.AnyType())
                case inspect.CollectionType(item_type=item) | inspect.DictType(value_type=item):
                    info = item
                case _:
                    break
        return _main_member(info)


def _main_member(info: inspect.Type) -> inspect.Type:
    """Reduce a union to its struct, or else its first member other than None."""
    if isinstance(info, inspect.UnionType):
        members = [each for each in info.types if not isinstance(each, inspect.NoneType)]
        return next((each for each in members if isinstance(each, inspect.StructType)), members[0])
    return info


def _header(keys: Sequence[str | int]) -> str:
    """Return the TOML header of a key path: `[a.b]`, or `[[a.b]]` if the path ends in an index."""
    name = ".".join(each for each in keys if isinstance(each, str))
    return f"[[{name}]]" if isinstance(keys[-1], int) else f"[{name}]"


def _type_hint(problem: str, expected: inspect.Type, keys: Keys) -> str:
    """Return a fix to append to a type mismatch error, or an empty string."""
    actual = problem.partition(", got ")[2].strip("`")
    match expected:
        case inspect.CollectionType(item_type=inspect.StrType() | inspect.LiteralType()) if actual:
            return '; write ["…"]'
        case inspect.CollectionType() if actual:
            return f"; write {_header((*keys, 0))}" if actual == "object" else "; write […]"
        case inspect.StrType() if actual not in {"", "array", "object"}:
            return "; put it in quotes"
        case inspect.IntType() | inspect.FloatType() | inspect.BoolType() if actual == "str":
            return "; write it without quotes"
        case _:
            return ""
