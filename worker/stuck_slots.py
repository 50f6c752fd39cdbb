"""The file by which a running worker shows `doctor` the slots that its stuck tasks hold."""

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

FILE_NAME: Final = "stuck-slots.json"
_MAX_AGE_S: Final = 30.0
"""The worker rewrites the file every second, so an older one was left by a crash."""


class StuckSlots(msgspec.Struct, frozen=True):
    """The in-process tasks of one worker that have ignored a stop request.

    Attributes:
        tasks: the name, run and attempt of each.
        slots: the worker's slots for tasks.
        blocked_pools: the pools for which they leave no slot.
    """

    worker: str
    tasks: list[str]
    slots: int
    blocked_pools: list[str]


def write_stuck_slots(folder: Path, stuck: StuckSlots | None) -> None:
    """Replace the file in a ledger's folder, or with None delete it. Errors are ignored: the log has the same facts."""
    with suppress(OSError):
        if stuck is None:
            (folder / FILE_NAME).unlink()
        else:
            draft = folder / f"{FILE_NAME}.draft"
            draft.write_bytes(msgspec.json.encode(stuck))
            draft.replace(folder / FILE_NAME)


def read_stuck_slots(data_dir: Path, wall_s: float) -> list[StuckSlots]:
    """Return the current reports of a data directory's worker, or of its instances."""
    paths = [data_dir / FILE_NAME]
    with suppress(OSError):
        paths += sorted(data_dir.glob(f"*/{FILE_NAME}"))
    found = []
    for path in paths:
        with suppress(OSError, msgspec.MsgspecError, UnicodeDecodeError):
            if path.is_file() and wall_s - path.stat().st_mtime <= _MAX_AGE_S:
                found.append(msgspec.json.decode(path.read_bytes(), type=StuckSlots))
    return found
