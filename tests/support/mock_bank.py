"""A bank for the manual's examples, which tests copy into an application as `shop/bank.py`.

It takes the money before anything goes wrong, and logs every request in the application's directory. The file `fault`
there selects what happens to the first request of each run:

- `lost reply`: it raises ConnectionError at once.
- `timeout`, `hang`: it does so once the file `hang-up` exists.
- `out of memory`: it allocates more than a container's limit.
"""

import asyncio
import time
from pathlib import Path

import fencepost

FOLDER = Path(__file__).parents[1]
_NO_KEY = "-"
_POLL_S = 0.2


class Busy(Exception):
    """The bank has refused, and paid nothing."""


def requests(folder, run_id):
    """Return the idempotency key of each request of a run."""
    log = folder / "bank.log"
    lines = log.read_text().splitlines() if log.exists() else []
    return [key for run, key in map(str.split, lines) if run == run_id]


def payments(folder, run_id):
    """Return how often a run has moved money: once for each key, and for each request without one."""
    keys = requests(folder, run_id)
    return keys.count(_NO_KEY) + len(set(keys) - {_NO_KEY})


def pay(*_details, idempotency_key=_NO_KEY):
    """Take the money, and wait for the reply. On an event loop, return an awaitable that waits for it."""
    run = fencepost.current_run()
    with (FOLDER / "bank.log").open("a") as log:
        log.write(f"{run.id} {idempotency_key}\n")
    is_first = len(requests(FOLDER, run.id)) == 1
    fault = (FOLDER / "fault").read_text() if is_first else None
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return _wait_for_reply(run, fault)
    return _await_reply(fault)


refund = pay


def _wait_for_reply(run, fault):
    if fault == "out of memory":
        b"x" * 2**30
    # Nothing can interrupt a plain task in a worker's thread, so there the bank's client gives up by itself.
    has_own_timeout = fault == "timeout" and not run.task.endswith("isolated")
    while _is_silent(fault):
        if has_own_timeout and run.cancelled:
            raise TimeoutError("no reply from the bank")
        time.sleep(_POLL_S)
    _read_reply(fault)


async def _await_reply(fault):
    while _is_silent(fault):  # noqa: ASYNC110 - the test is another process
        await asyncio.sleep(_POLL_S)
    _read_reply(fault)


def _is_silent(fault):
    return fault in {"timeout", "hang"} and not (FOLDER / "hang-up").exists()


def _read_reply(fault):
    if fault is not None:
        raise ConnectionError("the bank's reply was lost")
