"""Fencepost's client program for `clients.submitting`: a `Client` with default settings."""

from collections.abc import Iterator
from contextlib import contextmanager

from bench.support import clients
from fencepost import Client, NewJob

TASK = "bench.charge"


@contextmanager
def connect(config: str) -> Iterator[clients.Calls]:
    """Connect with the settings of an operator.toml."""

    def submit_one(order: int) -> None:
        job = client.submit(TASK, namespace="bench", id=f"Order-{order}", args={"order": order})
        assert job.created

    def submit_batch(orders: range) -> None:
        batch = {f"Order-{order}": NewJob(TASK, {"order": order}) for order in orders}
        jobs = client.submit_many(batch, namespace="bench")
        assert all(jobs[job_id].created for job_id in batch)

    def submit_in_groups(orders: range, groups: int) -> None:
        batch = {f"Order-{order}": NewJob(TASK, {"order": order}, group=str(order % groups)) for order in orders}
        client.submit_many(batch, namespace="bench")

    with Client.from_config(config) as client:
        list(client.schedules())  # opens a connection
        yield clients.Calls(submit_one, submit_batch, submit_in_groups)


if __name__ == "__main__":
    clients.main(connect)
