"""Remembers that a disk was replaced. Its log may never receive that entry, so only a peer's rejection reveals it."""

from pathlib import Path
from typing import Final

import structlog

from fencepost import fsync

FILE_NAME: Final = "retired"
_WITHOUT_REASON: Final = "this voter's disk was replaced"

_log = structlog.get_logger("cluster.node")


class Retirement:
    """Why this disk is retired, stored in its data directory.

    Attributes:
        reason: None unless it is retired.
    """

    def __init__(self, data_dir: Path | None = None) -> None:
        """Load a stored retirement. Without `data_dir`, it is kept only in memory."""
        self._path = None if data_dir is None else data_dir / FILE_NAME
        self.reason: str | None = None
        if self._path is not None and self._path.exists():
            try:
                self.reason = self._path.read_text("utf-8", "replace") or _WITHOUT_REASON
            except OSError:
                self.reason = _WITHOUT_REASON

    def record(self, reason: str) -> None:
        """Store the first reason. If the disk fails, it lasts until the process exits."""
        if self.reason is not None:
            return
        self.reason = reason
        if self._path is not None:
            try:
                self._path.write_text(reason, "utf-8", "replace")
                fsync.sync_file(self._path)
                fsync.sync_folder(self._path.parent)
            except OSError as error:
                _log.warning("retirement not saved", file=str(self._path), why=error.strerror)
