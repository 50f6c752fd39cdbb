"""Counts launches from their side effects on disk, independently of the scheduler's records."""

from collections import Counter
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

RECORD_LAUNCH = "echo $FENCEPOST_SCHEDULE $FENCEPOST_SCHEDULED_FOR $FENCEPOST_RUN_ID $FENCEPOST_ATTEMPT >> effects.log"

WAIT_FOR_RELEASE = "for i in $(seq 1800); do test -e let_go && break; sleep 0.1; done"
"""A shell command that blocks until `release_jobs`, or for at most three minutes."""


def release_jobs(folder: Path) -> None:
    """Release the commands blocked in `WAIT_FOR_RELEASE`."""
    (folder / "let_go").touch()


def command_schedule(name: str, script: str, *, every: str = "1s", more: str = "") -> str:
    """Return the TOML of a schedule that runs `script` with sh."""
    return f"""
[[schedule]]
namespace = "test"
name = "{name}"
every = "{every}"
{more}
[schedule.command]
argv = ["sh", "-c", '''{script}''']
"""


def launches(folder: Path, name: str) -> Counter[tuple[str, str, int]]:
    """Return how often each (scheduled_for, run_id, attempt) of a schedule was launched."""
    path, seen = folder / "effects.log", Counter[tuple[str, str, int]]()
    for line in path.read_text().splitlines() if path.exists() else ():
        schedule, scheduled_for, run_id, attempt = line.split()
        if schedule == name:
            seen[scheduled_for, run_id, int(attempt)] += 1
    return seen


def live_pids(path: Path) -> list[str]:
    """Return which of the pids in a file are alive."""
    alive = []
    for pid in path.read_text().split() if path.exists() else []:
        with suppress(FileNotFoundError, ProcessLookupError):
            if Path(f"/proc/{pid}/cmdline").read_bytes():
                alive.append(pid)
    return alive


def timestamps_between(first: str, last: str, every_s: int = 1) -> list[str]:
    """Return the timestamps from `first` to `last`, inclusive."""
    at, end = (datetime.strptime(t, "%Y-%m-%dT%H:%M:%SZ").replace(tzinfo=UTC) for t in (first, last))
    found = []
    while at <= end:
        found.append(at.strftime("%Y-%m-%dT%H:%M:%SZ"))
        at += timedelta(seconds=every_s)
    return found
