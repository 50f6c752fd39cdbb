"""addresses.json: the addresses that other voters have announced. It is a cache, since they announce them again."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec
import structlog

from fencepost.cluster.membership.addresses import Announcement
from fencepost.cluster.storage.fsync import sync_file, sync_folder

FILE_NAME: Final = "addresses.json"

_log = structlog.get_logger("cluster.addresses")


def read_announcements(data_dir: Path) -> dict[str, Announcement]:
    """Return the stored announcements by voter; none if the file is missing or unreadable."""
    try:
        return msgspec.json.decode((data_dir / FILE_NAME).read_bytes(), type=dict[str, Announcement])
    except (OSError, ValueError, RecursionError):
        return {}


def write_announcements(data_dir: Path, announcements: Mapping[str, Announcement]) -> None:
    """Replace the file atomically and durably. A failure, such as a full disk, is only logged."""
    draft = data_dir / f"{FILE_NAME}.new"
    try:
        draft.write_bytes(msgspec.json.format(msgspec.json.encode(announcements)) + b"\n")
        sync_file(draft)
        draft.replace(data_dir / FILE_NAME)
        sync_folder(data_dir)
    except OSError as error:
        _log.warning("voter addresses not saved", file=str(data_dir / FILE_NAME), why=error.strerror)
