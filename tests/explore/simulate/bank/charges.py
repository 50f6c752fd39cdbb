"""Tasks that move money. The bank may take it at any point, and a task raises a refusal only while it has not."""

import asyncio
from contextvars import ContextVar
from typing import NamedTuple

from fencepost.worker.task import PermanentError
from fencepost.worker.task_policy import RetryLater

STEPS = 4
NEVER = STEPS + 1
KILLS_WORKER = "kills its worker"
"""An ending that comes during the first step."""
FORBIDS_REPEAT = ContextVar("forbids_repeat", default=False)
"""Whether this worker process has a release whose paying tasks declare `idempotent=False`."""


class Declined(ValueError):
    """The bank has refused. It is the only failure that a `retry_on` may list under `false`."""


class Unpaid(RetryLater):
    """A request for a retry after the usual backoff."""

    def __init__(self):
        Exception.__init__(self)


_ERRORS = {
    "loses the reply": lambda: ConnectionError("the bank did not answer"),
    "fails permanently": lambda: PermanentError("the account is closed"),
    "is declined": Declined,
    "retries later": lambda: RetryLater(3),
}
_REFUSALS = ("is declined", "retries later")
_REACTIONS = ("continues", "aborts", "checks", "always checks", "returns")


class Charge(NamedTuple):
    """The behaviour of one launch. Scripts hold it as a list.

    Attributes:
        pays_at: after how many steps the bank takes the money, or `NEVER`.
        ending: "returns", `KILLS_WORKER`, or a key of `_ERRORS`.
        on_stop: "continues" or "returns". "aborts" raises: an async task lets `CancelledError` escape. "checks" asks
            for a retry before the payment, and continues after it. "always checks" calls `raise_if_cancelled`.
    """

    pays_at: int
    ending: str = "returns"
    on_stop: str = "continues"
    step_s: float = 5


PAYS = Charge(0, step_s=0.25)


def draw_charge(random):
    ending = random.choice(("returns", "returns", "loses the reply", *_ERRORS))
    pays_at = random.randint(0, STEPS)
    if ending in _REFUSALS or (ending != "returns" and random.random() < 0.25):
        pays_at = NEVER
    return list(Charge(pays_at, ending, random.choice(_REACTIONS), random.choice((5, 5, 5, 20))))


def call_blocking(charge, run, sleep, pay):
    """Run a charge in a task's thread. `pay` moves the money."""
    for step in range(STEPS):
        if step == charge.pays_at:
            pay()
        sleep(charge.step_s)
        if run.cancelled and _gives_up(charge, run, step, ConnectionAbortedError("stopped")):
            return
    _finish(charge, pay)


async def call_async(charge, run, pay):
    """Run a charge in an async task."""
    loop = asyncio.get_running_loop()
    for step in range(STEPS):
        if step == charge.pays_at:
            pay()
        until_s = loop.time() + charge.step_s
        while (left_s := until_s - loop.time()) > 0.001:
            try:
                await asyncio.sleep(left_s)
            except asyncio.CancelledError as injected:
                if _gives_up(charge, run, step, injected):
                    return
    _finish(charge, pay)


def _gives_up(charge, run, step, error):
    """React to a stop request: return whether the task returns now, or raise."""
    has_paid = charge.pays_at <= step
    if charge.on_stop == "checks" and not has_paid and run.cancelled:
        raise Unpaid
    if charge.on_stop == "always checks":
        run.raise_if_cancelled()
    if charge.on_stop == "aborts":
        raise error
    return charge.on_stop == "returns"


def _finish(charge, pay):
    if charge.pays_at == STEPS:
        pay()
    if charge.ending != "returns":
        error = _ERRORS[charge.ending]()
        raise error
