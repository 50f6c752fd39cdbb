"""Presents schedules declared in Python as a schedule file, so that they get the same checks and messages."""

import json
from collections.abc import Sequence
from functools import reduce
from operator import getitem
from pathlib import Path
from typing import Any, TypeAlias

from fencepost.config.toml_file import TomlError, TomlFile
from fencepost.config.toml_lines import Keys

Declared: TypeAlias = Sequence[tuple[Path, int, dict[str, Any]]]
"""The source file, line and `[[schedule]]` table of each declaration."""


class DeclaredFile(TomlFile):
    """Has no text. An error points at the line of Python that declared its schedule."""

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
