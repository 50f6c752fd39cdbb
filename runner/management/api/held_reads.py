"""Holds the read of a job or run while its work is in progress."""

import asyncio
from contextlib import suppress
from typing import Final

from fencepost.runner.checkpoint.records import Run, RunState
from fencepost.runner.management.api.reader import Reader
from fencepost.runner.management.api.request_kinds import AwaitedRows

_IN_PROGRESS: Final = frozenset({RunState.PENDING, RunState.ACTIVE, RunState.CANCELLING})


def awaited_rows_of(run: Run | None) -> tuple[str, ...]:
    """Return the key of a run that is in progress. An Unknown one is not, because its caller may have to act."""
    return (f"run:{run.run_id}",) if run is not None and run.state in _IN_PROGRESS else ()


async def hold(reader: Reader, awaited_rows: AwaitedRows, wait_s: float) -> None:
    """Return once no row is awaited, `wait_s` has passed, or this voter is no longer the owner."""
    with suppress(TimeoutError):
        async with asyncio.timeout(wait_s):
            # Nothing yields between the query and the wait, so no commit is missed.
            while keys := await reader.evaluate(awaited_rows):
                if not await reader.context.owner.wait_for_change(keys):
                    return
