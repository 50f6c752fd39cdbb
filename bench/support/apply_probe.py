"""Prints the CPU time of `validate` or of three applies as JSON. It needs a new process, because caches would hide work."""

import json
import logging
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

import fencepost.testing
from fencepost.schedules.schedule_set import load_schedule_files
from fencepost.schedules.validation import validate

NOW: Final = datetime(2027, 1, 5, 12, tzinfo=UTC)


def _cpu_ms(action: Callable[[Path], object], folder: Path) -> float:
    started_s = time.process_time()
    for file in sorted(folder.iterdir()):
        action(file)
    return round(1000 * (time.process_time() - started_s))


def _validate(file: Path) -> None:
    validate(load_schedule_files([file], []), int(NOW.timestamp()) * 1000)


def main(command: str, original: Path, edited: Path) -> None:
    """Process the files of each directory one at a time."""
    logging.disable()
    if command == "validate":
        figures = {"validate": _cpu_ms(_validate, original)}
    else:
        with fencepost.testing.Client(now=NOW) as client:

            def apply(file: Path) -> None:
                client.load_schedules(file)
                client.advance()  # the owner finds the next occurrences after it has answered

            steps = {"apply, new": original, "apply, unchanged": original, "apply, edited": edited}
            figures = {title: _cpu_ms(apply, folder) for title, folder in steps.items()}
    json.dump(figures, sys.stdout)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]))
