"""A DBOS process that runs queued workflows without steps until it is killed. Runs in the peers' environment.

Usage: python -m bench.peers.dbos_worker URL NAME CONCURRENCY POLL_MS. Creates the file NAME.ready once it has started.
"""

import signal
import sys
from pathlib import Path

from dbos import DBOS

from bench.support import effects


def quote(order: int) -> int:
    effects.record(order)
    return order


if __name__ == "__main__":
    url, name, concurrency, poll_ms = sys.argv[1:]
    DBOS.workflow(name="charge")(effects.record)
    DBOS.workflow(name="quote")(quote)
    DBOS(config={"name": "bench", "system_database_url": url, "executor_id": name, "log_level": "ERROR"})
    DBOS.launch()
    DBOS.register_queue("bench", worker_concurrency=int(concurrency), polling_interval_sec=int(poll_ms) / 1000)
    Path(f"{name}.ready").touch()
    signal.pause()
