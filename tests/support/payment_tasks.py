"""One payment under each setting of `idempotent`. Its first attempt ends as `how` says, and later ones succeed."""

import asyncio

from fencepost import PermanentError, RetryLater, Run, task


def pay(run: Run, how: str) -> None:
    if run.attempt > 1:
        return
    reaction = how.removeprefix("stopped, ")
    if reaction != how:
        run.cancel(timed_out=True)
    if reaction == "gives up":
        run.raise_if_cancelled()
    raise {
        "later": RetryLater(0),
        "listed": ConnectionError(),
        "unlisted": KeyError(),
        "cancelled": asyncio.CancelledError(),
        "permanent": PermanentError(),
    }[reaction]


for name, idempotent in (("pay.false", False), ("pay.unset", None), ("pay.true", True)):
    task(name, retry={"attempts": 2, "backoff": 0.01}, retry_on=ConnectionError, idempotent=idempotent)(pay)
task("pay.false-without-list", retry={"attempts": 2, "backoff": 0.01}, idempotent=False)(pay)
