"""Locates and replaces statements in valid TOML.

tomllib does not report positions, so the text is split into statements that are parsed individually.
"""

import re
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from functools import cache, cached_property
from typing import Any, Final, NamedTuple

from fencepost.config.toml_syntax import STRING_OR_COMMENT

Keys = tuple[str | int, ...]

_TOKEN: Final = re.compile(STRING_OR_COMMENT + r"|(?P<end>\n\s*+)|(?P<open>[\[{])|(?P<close>[\]}])")
_WORD: Final = re.compile(STRING_OR_COMMENT + r"""|[\[\]{},=\n]|[^\[\]{},="'#\s]++""")


class _Item(NamedTuple):
    """A key or array element: the line of its statement on which it begins, counted from 0, and the items inside it."""

    line: int
    items: dict[str | int, _Item]


class LineIndex:
    """Finds the lines of key paths in valid TOML. Each statement is parsed at most once, and only when needed."""

    def __init__(self, text: str) -> None:
        """Prepare to split valid TOML into statements. It is read only as far as a lookup requires."""
        self._unread = _statements_with_tables(text)
        self._read: list[tuple[int, Keys, str]] = []
        self._locate = cache(_locate_items)

    def _statements(self) -> Iterator[tuple[int, Keys, str]]:
        """Yield each statement with its line and table, from the start of the file."""
        yield from self._read
        for statement in self._unread:
            self._read.append(statement)
            yield statement

    def line_of(self, keys: Keys) -> int | None:
        """Return the line, counted from 1, on which the first definition of a path begins; None if it is absent."""
        if not keys:
            return 1
        for line, table, statement in self._statements():
            if statement.startswith("["):
                if table[: len(keys)] == keys:
                    return line
            elif keys[: len(table)] == table and (item := _find(self._locate(statement), keys[len(table) :])):
                return line + item.line
        return None

    def is_below_header(self, table: Keys, key: str) -> bool:
        """Return whether a key is written under its table's own header, rather than inline or as a dotted key."""
        return (table, key) in self._header_keys

    @cached_property
    def _header_keys(self) -> set[tuple[Keys, str | int]]:
        """The (table path, first key component) pair of every assignment in the file."""
        assignments = ((table, text) for _, table, text in self._statements() if not text.startswith("["))
        return {(table, key) for table, text in assignments for key in self._locate(text).items}


def replace_lines(text: str, lines: Mapping[tuple[str, ...], str]) -> tuple[str, list[tuple[str, ...]]]:
    """Replace the statement at each key path, leaving all other lines unchanged.

    Returns:
        The new text, and the paths that are not on a line of their own under their table's header.
    """
    parts, end, table = list[str](), 0, list[str]()
    missing = list(lines)
    for _, start, statement in _statements(text):
        if statement.startswith("["):
            table = _header_path(tomllib.loads(statement))
            continue
        path = (*table, *tomllib.loads(statement))
        if path in missing:
            missing.remove(path)
            parts += text[end:start], lines[path]
            end = start + len(statement)
    return "".join([*parts, text[end:]]), missing


def _locate_items(assignment: str) -> _Item:
    """Return the tree of an assignment's keys and array elements. Arrays and inline tables may span lines."""
    root = _Item(0, {})
    containers = [(root, "{")]  # those that are open, each with its bracket
    item: _Item | None = None  # None until an element begins, or until the `=` after a key
    line, key = 0, ""
    for word in _WORD.findall(assignment):
        parent, bracket = containers[-1]
        if word in {"]", "}"}:
            item, _ = containers.pop()
        elif word == ",":
            item = None
        elif word == "=":
            item = parent
            for part in _header_path(tomllib.loads(f"[{key}]")):
                item = item.items.setdefault(part, _Item(line, {}))
            key = ""
        elif item is None and not word.startswith(("#", "\n")):
            if bracket == "[":
                item = parent.items[len(parent.items)] = _Item(line, {})
            else:
                key += word
        if item is not None and word in {"[", "{"}:
            containers.append((item, word))
            item = None
        line += word.count("\n")
    return root


def _find(item: _Item, keys: Keys) -> _Item | None:
    """Return the item at a path below `item`, if there is one."""
    for key in keys:
        if key not in item.items:
            return None
        item = item.items[key]
    return item


def _statements_with_tables(text: str) -> Iterator[tuple[int, Keys, str]]:
    """Yield each statement's first line number, the path of the table that it opens or belongs to, and its text."""
    last_index: dict[Keys, int] = {}  # the last index of each array of tables
    headers: dict[str, Sequence[str]] = {}  # parsed headers; an array of tables repeats its header
    table: Keys = ()
    for line, _, statement in _statements(text):
        if statement.startswith("["):
            if statement not in headers:
                headers[statement] = _header_path(tomllib.loads(statement))
            table = _enter_table(headers[statement], last_index, is_list=statement.startswith("[["))
        yield line, table, statement


def _statements(text: str) -> Iterator[tuple[int, int, str]]:
    """Split at newlines outside strings and brackets; yield each statement's first line number, offset and text."""
    line, depth, start = 1, 0, 0

    def statement_until(end: int) -> Iterator[tuple[int, int, str]]:
        """Yield the line, offset and text of the statement that ends at `end`, unless it is blank or a comment."""
        if (statement := text[start:end].strip()) and not statement.startswith("#"):
            yield line, text.index(statement, start), statement

    for token in _TOKEN.finditer(text):
        depth += (token["open"] is not None) - (token["close"] is not None)
        if token["end"] is not None and depth == 0:
            yield from statement_until(token.start())
            line += text.count("\n", start, token.end())
            start = token.end()
    yield from statement_until(len(text))


def _header_path(header: Any) -> list[str]:  # noqa: ANN401  # any TOML value
    """Return the key path of a table header that was parsed alone: `{"a": {"b": {}}}` gives `["a", "b"]`."""
    path: list[str] = []
    while isinstance(header, dict) and header:
        (key,) = header
        path.append(key)
        header = header[key]
    return path


def _enter_table(header: Sequence[str], last_index: dict[Keys, int], *, is_list: bool) -> Keys:
    """Return the path of the table that a header opens, including array indexes, and update those indexes."""
    table: Keys = ()
    for key in header[:-1]:
        table = _with_index((*table, key), last_index)
    table = (*table, header[-1])
    if is_list:
        last_index[table] = last_index.get(table, -1) + 1
    return _with_index(table, last_index)


def _with_index(table: Keys, last_index: dict[Keys, int]) -> Keys:
    """Append the index of the latest element to the path if it names an array of tables."""
    return (*table, last_index[table]) if table in last_index else table
