"""Submits tasks to real engines."""

import asyncio
import threading

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from fencepost.worker.protocol import TaskTarget
from tests.support.commands import HostClock
from tests.support.fake_owner import claim


async def submit(
    engine, task="work", run_id="r1", timeout_ms=None, schedule="close", is_last=UNSET, idempotent=UNSET, **args
):
    """Launch a task with `args` as attempt 1 of a run, with fencing token 7."""
    made = claim((run_id, 1), incarnation="i", ledger="l", target=TaskTarget(task, args, timeout_ms))
    made = replace(made, schedule=schedule, is_last_attempt=is_last, idempotent=idempotent)
    return await engine.submit(LaunchCapability(run_id, 1, 7, mint=MINT), made)


async def start(folder, function, **args):
    """Start an in-process task; return the call and a future of its outcome."""
    call = await submit(TaskEngine(signatures({"work": function}), HostClock(), folder), **args)
    return call, asyncio.ensure_future(call.observe())


async def outcome_of(folder, function, **args):
    """Run a function as an in-process task and return its outcome."""
    _, outcome = await start(folder, function, **args)
    return await asyncio.wait_for(outcome, 30)


async def read_in_concurrent_attempts(folder, read, *, is_async):
    """Return what `read` returns in each of two attempts that run at the same time."""
    found, threads, tasks = [], threading.Barrier(2), asyncio.Barrier(2)

    def plain(_):
        found.append(read())
        threads.wait(30)

    async def asynchronous(_):
        found.append(read())
        await tasks.wait()

    outcomes = await asyncio.gather(*(outcome_of(folder, asynchronous if is_async else plain) for _ in range(2)))
    assert all(each.succeeded for each in outcomes)
    return found


async def until(condition):
    """Poll until the condition holds; raise TimeoutError after 30 s."""
    async with asyncio.timeout(30):
        while not condition():  # noqa: ASYNC110 - threads and processes set the condition
            await asyncio.sleep(0.002)
