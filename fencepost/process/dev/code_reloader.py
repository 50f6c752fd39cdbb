"""Replaces `fencepost dev`'s worker when the application's code is edited."""

import os
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from importlib.util import cache_from_source
from pathlib import Path

from fencepost.client.formatting import cell
from fencepost.models.wording import abbreviate
from fencepost.process.dev.loading_process import try_import
from fencepost.process.dev.source_files import scan_sources


class CodeReloader:
    """Detects edits, and decides whether a new worker could start with them."""

    def __init__(self, modules: Sequence[str], folders: Collection[str], write: Callable[[str], None]) -> None:
        """Create this before the worker starts, so that no edit is missed. `folders` hold the application's files."""
        self._modules, self._folders, self._write = modules, {*folders}, write
        self._checked = self._previous_scan = scan_sources(folders)

    def needs_reload(self) -> bool:
        """Return True once for each edit after which the modules can be imported; print the error after any other.

        An edit counts once two calls have found the same files, because an editor may save in several steps.
        """
        previous, found = self._previous_scan, scan_sources(self._folders)
        self._previous_scan = found
        if found != previous or found == self._checked:
            return False
        edited = sorted({path for path, _ in found.items() ^ self._checked.items()})
        for path in edited:
            with suppress(OSError):  # Python would take it for current after a second edit within one second
                Path(cache_from_source(path)).unlink()
        errors, folders = try_import(self._modules)
        self._checked = self._previous_scan = scan_sources({*folders} - self._folders) | found
        self._folders.update(folders)
        names = abbreviate([os.path.relpath(each) for each in edited])
        outcome = "the worker keeps the previous code" if errors else "reloading"
        self._write("\n".join(map(cell, [*errors, f"{names} changed; {outcome}"])))
        return not errors
