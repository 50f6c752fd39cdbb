"""A Procrastinate worker with a no-op task, and one that records its effect. Runs in the peers' environment.

Usage: python -m bench.peers.procrastinate_worker CONNINFO CONCURRENCY LISTEN|POLL
"""

import asyncio
import sys

from procrastinate import App, PsycopgConnector

from bench.support import effects

POLL_S = 0.1


async def noop() -> None:
    """Return immediately."""


async def charge(order: int) -> None:
    """Record that the job ran."""
    effects.record(order)


async def run_worker(conninfo: str, concurrency: int, *, listen: bool) -> None:
    """Run jobs until asked to stop.

    The pool is as large as its documentation advises for short jobs: a connection for each of them, and one more.
    Every query is one statement, so autocommit saves the round trips for BEGIN and COMMIT.
    """
    size = concurrency + 1
    connector = PsycopgConnector(conninfo=conninfo, min_size=size, max_size=size, kwargs={"autocommit": True})
    app = App(connector=connector)
    app.task(name="noop")(noop)
    app.task(name="charge")(charge)
    async with app.open_async():
        await app.run_worker_async(concurrency=concurrency, listen_notify=listen, fetch_job_polling_interval=POLL_S)


if __name__ == "__main__":
    asyncio.run(run_worker(sys.argv[1], int(sys.argv[2]), listen=sys.argv[3] == "LISTEN"))
