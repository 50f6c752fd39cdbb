"""Runs a cluster at the date of its saved data, so that a test's result does not depend on the day when it runs.

Voters that start more than a week after their shutdown suspend scheduling, and saved work expires or is pruned.
"""

import sys
import time
from datetime import datetime


def shift_clock(cluster, monkeypatch, start: datetime) -> None:
    """Make the wall clock continue from `start`, in this process and in those that the cluster starts."""
    offset_ns = int(start.timestamp() * 1e9) - time.time_ns()
    monkeypatch.setattr(time, "time_ns", _shifted(offset_ns))
    cluster.program = [sys.executable, "-m", __name__, str(offset_ns)]


def _shifted(offset_ns: int):
    """Return a replacement for `time.time_ns`, the only wall clock that the product reads."""
    real_ns = time.time_ns
    return lambda: real_ns() + offset_ns


if __name__ == "__main__":
    time.time_ns = _shifted(int(sys.argv.pop(1)))
    from fencepost.main import main

    sys.exit(main())
