"""DBOS's client program for `clients.submitting`. Runs in the peers' environment.

`DBOSClient` cannot enqueue a batch, and needs several round trips per workflow. The SQL function needs one for any
number of them: https://docs.dbos.dev/explanations/system-tables
"""

from collections.abc import Iterator
from contextlib import contextmanager

import psycopg

from bench.support import clients

ENQUEUE = """
    SELECT dbos.enqueue_workflow('charge', 'bench', ARRAY[to_json(number)], workflow_id => 'Order-' || number)
    FROM unnest(%s::integer[]) AS number
"""


@contextmanager
def connect(conninfo: str) -> Iterator[clients.Calls]:
    """Connect to the system database."""

    def submit_one(order: int) -> None:
        connection.execute(ENQUEUE, ([order],))

    def submit_batch(orders: range) -> None:
        connection.execute(ENQUEUE, (list(orders),))

    with psycopg.connect(conninfo, autocommit=True) as connection:
        yield clients.Calls(submit_one, submit_batch)


if __name__ == "__main__":
    clients.main(connect)
