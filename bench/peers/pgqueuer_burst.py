"""Times one PgQueuer worker, with asyncpg and uvloop, on a backlog of no-op jobs. Runs in the peers' environment.

Usage: python -m bench.peers.pgqueuer_burst SOCKET_DIRECTORY JOBS [BATCH_SIZE]. Prints seconds.
"""

import sys
import time

import asyncpg
import uvloop
from pgqueuer import AsyncpgDriver, Queries, QueueManager
from pgqueuer.types import QueueExecutionMode

SUCCESSES = "SELECT count(*), extract(epoch FROM max(created)) FROM pgqueuer_log WHERE status = 'successful'"


async def drain_s(socket_folder: str, jobs: int, batch_size: int | None = None) -> float:
    """Enqueue and run jobs in temporary, durable tables; return the seconds from the first start to the last record."""
    connection = await asyncpg.connect(host=socket_folder, user="postgres")
    queries = Queries(AsyncpgDriver(connection))
    await queries.install()
    await queries.enqueue(["noop"] * jobs, [None] * jobs, [0] * jobs)
    await connection.execute("ANALYZE pgqueuer")
    manager, started_s = QueueManager(queries), []

    async def record_start(_job: object) -> None:
        """Append the current time to `started_s`."""
        started_s.append(time.time())

    manager.entrypoint("noop")(record_start)
    await manager.run(mode=QueueExecutionMode.drain, **({} if batch_size is None else {"batch_size": batch_size}))
    succeeded, last_s = await connection.fetchrow(SUCCESSES)
    assert succeeded == jobs, f"{succeeded} of {jobs} jobs succeeded"
    await queries.uninstall()
    return float(last_s) - started_s[0]


if __name__ == "__main__":
    print(uvloop.run(drain_s(sys.argv[1], *map(int, sys.argv[2:]))))
