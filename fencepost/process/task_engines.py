"""The engines of an embedded worker, which runs only tasks."""

import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

from fencepost.worker.engine.base import HostEngine
from fencepost.worker.engine.command import CommandEngine
from fencepost.worker.engine.engines import ISOLATED_TASK, Engines
from fencepost.worker.engine.isolated_tasks import IsolatedTaskEngine, isolated_names
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.engine.signature import Signature
from fencepost.worker.engine.tasks import TaskEngine
from fencepost.worker.ledger.file import LOCK
from fencepost.worker.ports import Clock


@asynccontextmanager
async def task_engines(
    tasks: Mapping[str, Signature], in_process: TaskEngine, clock: Clock, folder: Path
) -> AsyncIterator[HostEngine]:
    """Yield `in_process`, combined with an engine for tasks in child processes if one is needed.

    It is needed if a task is isolated, or if an earlier worker process may have left such tasks in `folder`.
    """
    if not isolated_names(tasks) and not (folder / "keepers").exists():
        yield in_process
        return
    with CommandEngine(folder, host_env=os.environ, clock=clock, secrets=SecretFiles(folder / "secrets")) as commands:
        isolated = IsolatedTaskEngine(tasks, commands, clock, folder, folder / LOCK)
        yield Engines(commands, {"task": in_process, ISOLATED_TASK: isolated}, isolated.names)
