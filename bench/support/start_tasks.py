"""The tasks of `task_starts`, in their own module so that an isolated process imports nothing else."""

from fencepost import Run, task

STARTS_PER_ROUND = {"async": 2_000, "blocking": 2_000, "isolated-async": 50, "isolated-blocking": 50}


@task("async")
@task("isolated-async", isolation="process")
async def asynchronous(_run: Run) -> None:
    """Do nothing."""


@task("blocking")
@task("isolated-blocking", isolation="process")
def blocking(_run: Run) -> None:
    """Do nothing."""
