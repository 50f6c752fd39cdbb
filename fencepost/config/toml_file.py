"""Reads a TOML file into typed records, with errors that give the file, line, key and fix."""

import tomllib
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from functools import cached_property
from pathlib import Path
from typing import Any, BinaryIO, Final, Self

import msgspec

from fencepost.config import toml_lines, toml_syntax, toml_types
from fencepost.config.toml_lines import Keys, LineIndex
from fencepost.config.toml_types import TypeContext
from fencepost.errors import InputError
from fencepost.text import NotText, decode_text

MAX_BYTES: Final = 1 << 20  # the size limit of an apply request
NAME_FORM: Final = toml_types.NAME_FORM


class TomlError(InputError):
    """An error at a key path and line; these are empty and 0 if it concerns the whole file."""

    def __init__(self, path: Path, line: int | None, message: str, keys: Keys = ()) -> None:
        """Prefix the message with the path and any line number. An unknown `line` is stored as 0."""
        super().__init__(f"{path}:{line}: {message}" if line else f"{path}: {message}")
        self.keys, self.line = keys, line or 0


def read_text(path: Path, stream: BinaryIO | None = None) -> str:
    """Return the text that `TomlFile.read` parses; raises InputError if it is unreadable, too long or not text."""
    try:
        with path.open("rb") if stream is None else nullcontext(stream) as file:
            raw = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise InputError(f"{path}: cannot be read: {error.strerror}") from error
    if len(raw) > MAX_BYTES:
        raise InputError(f"{path}: longer than {MAX_BYTES} bytes; split the file")
    try:
        return decode_text(raw)
    except NotText as error:
        raise TomlError(path, error.line, str(error)) from error


class TomlFile:
    """A parsed file that keeps its source text, to locate errors and to make edits that preserve comments."""

    def __init__(self, path: Path, text: str, table: dict[str, Any]) -> None:
        """Wrap `text` and its already parsed `table`; `size` counts characters."""
        self.path = path
        self.table = table
        self.size = len(text)
        self._text = text

    @classmethod
    def read(cls, path: Path, stream: BinaryIO | None = None) -> Self:
        """Read UTF-8, or UTF-16 with a byte order mark. If `stream` is given, `path` only names it in errors.

        Raises:
            InputError: the file is unreadable, exceeds a limit or is not valid TOML.
        """
        return cls.parse(path, read_text(path, stream))

    @classmethod
    def parse(cls, path: Path, text: str) -> Self:
        """Parse the text of a file; raises InputError if it exceeds a limit, is ambiguous or is not valid TOML."""
        if problem := toml_syntax.exceeded_limit(text) or toml_syntax.ambiguous_escape(text):
            raise TomlError(path, *problem)
        try:
            return cls(path, text, tomllib.loads(text))
        except ValueError as error:  # TOMLDecodeError, or an integer with thousands of digits
            raise TomlError(path, *toml_syntax.describe_error(text, error)) from error

    @cached_property
    def lines(self) -> LineIndex:
        """The index from key paths to line numbers, built on first use."""
        return LineIndex(self._text)

    def line_of(self, keys: Keys) -> int | None:
        """Return the line, counted from 1, on which the first definition of a path begins."""
        return self.lines.line_of(keys)

    def literal(self, keys: Keys) -> str:
        """Return the source text of a number, boolean or date that is assigned to a key."""
        value: Any = self._literals
        for key in keys:
            value = value[key]
        return str(value)

    @cached_property
    def _literals(self) -> dict[str, Any]:
        """The file parsed with its scalars as strings, which preserves how they were written."""
        return tomllib.loads(toml_syntax.quote_scalars(self._text))

    def with_lines(self, lines: Mapping[tuple[str, ...], str]) -> str:
        """Return the text with the statement at each key path replaced.

        Raises:
            InputError: a key is not on a line of its own.
        """
        text, missing = toml_lines.replace_lines(self._text, lines)
        if missing:
            *table, key = missing[0]
            where = f" below [{'.'.join(table)}]" if table else ""
            raise self.error_at(missing[0], f"cannot update this key; write `{key} = …` on a line of its own{where}")
        return text

    def error_at(self, keys: Keys, message: str) -> TomlError:
        """Return an error that points at the line of a key path."""
        return TomlError(self.path, self.line_of(keys) if keys else None, message, keys)

    def convert[T](
        self,
        struct: type[T],
        label: Callable[[Keys], str] = lambda _: "",
        *,
        value: object = None,
        context: TypeContext | None = None,
    ) -> T:
        """Convert the file, or a `value` derived from the part of it that `context` describes.

        Args:
            label: returns the prefix of an error at a path, such as `schedule demo/close: `.

        Raises:
            InputError: a key is unknown or missing, or a value has the wrong type.
        """
        try:
            return msgspec.convert(self.table if value is None else value, struct)
        except msgspec.ValidationError as error:
            keys, message = (context or TypeContext(struct)).explain(str(error))
            raise self.error_at(keys, label(keys) + message) from error
