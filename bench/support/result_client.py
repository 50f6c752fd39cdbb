"""Fencepost's client program for `round-trip`. Each call submits a job, and returns once it has the job's result."""

from collections.abc import Iterator
from contextlib import contextmanager

from bench.support import clients
from bench.support.result_tasks import quote
from fencepost import Client, call


@contextmanager
def connect(config: str) -> Iterator[clients.Calls]:
    """Connect with the settings of an operator.toml."""

    def round_trip(order: int) -> None:
        result = client.submit(call(quote, order), namespace="bench", id=f"Order-{order}").result()
        assert result == order

    with Client.from_config(config) as client:
        yield clients.Calls(round_trip, lambda orders: [*map(round_trip, orders)])


if __name__ == "__main__":
    clients.main(connect)
