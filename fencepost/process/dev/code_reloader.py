"""Replaces `fencepost dev`'s worker when the application's code is edited."""

import os
from collections.abc import Callable, Collection
from contextlib import suppress
from importlib.util import cache_from_source
from pathlib import Path
from typing import Final

from fencepost.client.formatting import cell
from fencepost.models.wording import abbreviate
from fencepost.process.dev.schedule_follower import Preloaded
from fencepost.process.dev.source_files import Versions, scan_sources

FILES_PER_POLL: Final = 100
MAX_SKIPPED_POLLS: Final = 4


class CodeReloader:
    """Detects edits, and decides whether a new worker could start with them.

    It compares the files instead of awaiting events, which mounts from another host or a container's host may not send.
    """

    def __init__(self, folders: Collection[str], load: Callable[[], Preloaded], write: Callable[[str], None]) -> None:
        """Create this before the worker starts, so that no edit is missed. `folders` hold the application's files."""
        self._folders, self._load, self._write = {*folders}, load, write
        self._checked = scan_sources(folders)
        self._skipped_polls = 0

    def is_unchanged_since(self, earlier: Versions) -> bool:
        """Return whether an earlier scan found every file of the application as it is now."""
        return scan_sources(self._folders).items() <= earlier.items()

    def poll(self) -> bool:
        """Return whether an edit awaits `check_edit`. To save CPU time, a large application is scanned less often."""
        if self._skipped_polls < min(len(self._checked) // FILES_PER_POLL, MAX_SKIPPED_POLLS):
            self._skipped_polls += 1
            return False
        self._skipped_polls = 0
        return scan_sources(self._folders) != self._checked

    def check_edit(self) -> Preloaded | None:
        """Import the edited code and print the outcome. Return its definitions if a worker could start with it.

        If a file changes during the import, the edit stays unchecked, because an editor may save in several steps.
        """
        found = scan_sources(self._folders)
        edited = sorted({path for path, _ in found.items() ^ self._checked.items()})
        for path in edited:
            with suppress(OSError):  # Python would take it for current after a second edit within one second
                Path(cache_from_source(path)).unlink()
        result = self._load()
        new_folders = {*result.loaded.folders} - self._folders
        self._checked = {
            path: each for path, each in scan_sources(new_folders).items() if path not in found
        } | self._checked
        self._folders |= new_folders
        if not edited or scan_sources(self._folders) != found:
            return None
        self._checked = found
        names = abbreviate([os.path.relpath(each) for each in edited])
        errors = [] if result.loaded.is_imported else result.loaded.errors  # the apply prints the others
        # An earlier reload may already have stopped the worker, so claim nothing about the previous code.
        outcome = "not reloading until that is fixed" if errors else "reloading"
        self._write("\n".join(map(cell, [*errors, f"{names} changed; {outcome}"])))
        return None if errors else result
