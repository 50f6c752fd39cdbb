"""Prints the CPU time that a run of an hourly schedule costs the test client, as JSON."""

import json
import sys
import time
from datetime import UTC, datetime
from typing import Final

import fencepost
import fencepost.testing

DAYS: Final = 30
TITLE: Final = "CPU per run, µs"


def main() -> None:
    runs: list[None] = []
    fencepost.task("report", idempotent=False)(lambda: runs.append(None))
    with fencepost.testing.Client(now=datetime(2027, 1, 5, tzinfo=UTC)) as client:
        client.put_schedule("bench/report", cron="0 * * * *", task="report", required=False)
        client.advance("1d")  # the first runs import modules and prepare statements
        runs.clear()
        started_s = time.process_time()
        client.advance(f"{DAYS}d")
        cpu_s = time.process_time() - started_s
    if len(runs) != 24 * DAYS:
        sys.exit(f"{len(runs)} of {24 * DAYS} occurrences ran")
    json.dump({TITLE: round(1e6 * cpu_s / len(runs))}, sys.stdout)


if __name__ == "__main__":
    main()
