"""DBOS's client program for `round-trip`. Runs in the peers' environment.

It enqueues with one statement, as `dbos_client` does, and then polls for the result.
"""

from collections.abc import Iterator
from contextlib import contextmanager

import psycopg
from dbos import DBOSClient

from bench.support import clients

POLL_S = 0.01
ENQUEUE = "SELECT dbos.enqueue_workflow('quote', 'bench', ARRAY[to_json(%s::integer)], workflow_id => %s)"


@contextmanager
def connect(conninfo: str) -> Iterator[clients.Calls]:
    """Connect to the system database."""

    def round_trip(order: int) -> None:
        workflow_id = f"Order-{order}"
        connection.execute(ENQUEUE, (order, workflow_id))
        result = client.retrieve_workflow(workflow_id, existing_workflow=False).get_result(polling_interval_sec=POLL_S)
        assert result == order

    with psycopg.connect(conninfo, autocommit=True) as connection:
        url = f"postgresql://postgres@127.0.0.1:{connection.info.port}/postgres?sslmode=disable"
        client = DBOSClient(system_database_url=url)
        yield clients.Calls(round_trip, lambda orders: [*map(round_trip, orders)])
        client.destroy()


if __name__ == "__main__":
    clients.main(connect)
