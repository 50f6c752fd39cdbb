"""Procrastinate's client program for `clients.submitting`. Runs in the peers' environment."""

from collections.abc import Iterator
from contextlib import contextmanager

from procrastinate import App, SyncPsycopgConnector

from bench.support import clients


@contextmanager
def connect(conninfo: str) -> Iterator[clients.Calls]:
    """Connect for `defer` and `batch_defer`. The jobs have no queueing lock, so they are not deduplicated."""

    def submit_one(order: int) -> None:
        task.defer(order=order)

    def submit_batch(orders: range) -> None:
        stored = task.batch_defer(*({"order": order} for order in orders))
        assert len(stored) == len(orders)

    def submit_in_groups(orders: range, groups: int) -> None:
        jobs = [task.make_new_job(order=order).evolve(lock=str(order % groups)) for order in orders]
        assert len(app.job_manager.batch_defer_jobs(jobs)) == len(orders)

    # In autocommit mode, a call needs no round trips for BEGIN and COMMIT.
    connector = SyncPsycopgConnector(conninfo=conninfo, min_size=1, kwargs={"autocommit": True})
    app = App(connector=connector)
    with app.open():
        task = app.configure_task("charge")
        yield clients.Calls(submit_one, submit_batch, submit_in_groups)


if __name__ == "__main__":
    clients.main(connect)
