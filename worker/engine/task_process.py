"""The process of one isolated task: imports the application, calls the function and records the result.

The worker writes `REQUEST` to the attempt's output folder and this process writes `RESULT` there. The exit status alone
also tells success from failure. The two sides may be different versions, so these files may only gain optional fields.
"""

import atexit
import faulthandler
import fcntl
import json
import os
import resource
import signal
import sys
import time
from collections.abc import Callable
from contextlib import nullcontext, suppress
from datetime import UTC, datetime
from functools import partial
from importlib import import_module
from operator import attrgetter
from pathlib import Path
from threading import Event
from typing import Final, NoReturn, TypedDict

from fencepost.worker.engine import forks, task_result
from fencepost.worker.engine.signature import signatures
from fencepost.worker.engine.task_hooks import call_async, call_blocking, cancel_async
from fencepost.worker.engine.task_result import Result
from fencepost.worker.task import Function, Hook, Run, registered, registered_hooks, stop_request

REQUEST: Final = "request.json"
RESULT: Final = "result.json"
UNCALLED: Final = "uncalled"
"""A marker file that the worker creates and this process deletes just before the call. It holds the boot ID."""
EXIT_SAW_STOP: Final = 117
"""The exit status of a task that saw a stop request and returned. It counts only if `RESULT` cannot be written."""
IN_TASK_PROCESS: Final = Event()
"""Set in an isolated process, where importing the application must not start another worker."""


class Request(TypedDict):
    """One call. The run's identity is in the same environment variables that a command receives.

    Attributes:
        module: importing it registers the task.
        setups: `module:name` of each `process_setup` function; `hooks` likewise.
        lock: a file to hold a shared lock on while the task runs (see `ledger.file`).
    """

    task: str
    args: dict[str, object]
    module: str
    setups: list[str]
    hooks: list[str]
    deadline_ms: int | None
    lock: str | None


def main(folder: str) -> NoReturn:
    """Run the task requested in a folder, write its result there, and exit with 0 on success or else 1."""
    IN_TASK_PROCESS.set()
    faulthandler.enable()
    forks.reset_signals_in_children()
    request: Request = json.loads(Path(folder, REQUEST).read_bytes())
    run = _build_run(request)
    try:
        result = _load_and_call(request, run, Path(folder, UNCALLED))
    except BaseException as fault:  # noqa: BLE001 - even exit status 0 during an import means the task did not run
        result = task_result.from_exception(fault, run, exit_succeeds=False)
    record = partial(_write_result, Path(folder, RESULT), result, run, os.getpid())
    if result.succeeded:
        atexit.register(record)  # runs once the task's threads and executors have finished
    else:
        record()
    sys.exit(1 if not result.succeeded else EXIT_SAW_STOP if stop_request(run).was_seen else 0)


def import_object(reference: str) -> Function:
    """Import `module:name`."""
    module, _, name = reference.partition(":")
    found: Function = attrgetter(name)(import_module(module))
    return found


def _build_run(request: Request) -> Run:
    """Build the task's `Run` from the request and the FENCEPOST_* environment variables."""
    deadline_ms = request["deadline_ms"]
    return Run(
        id=os.environ["FENCEPOST_RUN_ID"],
        instant=datetime.fromisoformat(os.environ["FENCEPOST_SCHEDULED_FOR"]),
        idempotency_key=os.environ["FENCEPOST_IDEMPOTENCY_KEY"],
        fencing_token=int(os.environ["FENCEPOST_FENCING_TOKEN"]),
        attempt=int(os.environ["FENCEPOST_ATTEMPT"]),
        deadline=None if deadline_ms is None else datetime.fromtimestamp(deadline_ms / 1000, UTC),
        task=request["task"],
    )


def _load_and_call(request: Request, run: Run, marker: Path) -> Result:
    """Load and call the task. SIGTERM kills the process while it loads, and cancels the task afterwards.

    First takes the request's shared file lock, if any, and runs its setup functions.
    """
    if request["lock"] is not None:
        fcntl.flock(os.open(request["lock"], os.O_RDONLY), fcntl.LOCK_SH | fcntl.LOCK_NB)
    for setup in request["setups"]:
        import_object(setup)()
    import_module(request["module"])
    if run.task not in registered():
        raise LookupError(
            f"importing {request['module']} did not register task {run.task}; define it at module level, and restart"
            " the worker after changing its code"
        )
    hooks = list(dict.fromkeys([*map(import_object, request["hooks"]), *registered_hooks()]))
    hooks.append(partial(_delete_marker, marker))
    task = signatures({run.task: registered()[run.task]})[run.task]
    function = partial(task.function, run, **task.convert_arguments(request["args"]))
    if task.is_async:
        return _call_on_new_loop(function, run, hooks)
    _cancel_on_sigterm(run)
    return call_blocking(function, run, hooks)


def _delete_marker(marker: Path, _run: Run) -> nullcontext[None]:
    """As the innermost hook, withdraw the proof that the task was not called. If this raises, it is not called."""
    marker.unlink(missing_ok=True)  # an earlier release's worker creates none
    return nullcontext()


def _call_on_new_loop(function: Callable[[], object], run: Run, hooks: list[Hook]) -> Result:
    """Run an async task and its hooks on a new event loop, with SIGTERM handlers that cancel it."""
    import asyncio  # noqa: PLC0415 - slow to import, and blocking tasks do not need it

    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        body = loop.create_task(call_async(function, run, hooks))
        loop.add_signal_handler(signal.SIGTERM, cancel_async, body, run)  # delivered through the wakeup descriptor
        _cancel_on_sigterm(run)  # works even while the task blocks the loop
        return loop.run_until_complete(body)


def _cancel_on_sigterm(run: Run) -> None:
    """Make SIGTERM set `run.cancelled`.

    The signal also goes to the task's subprocesses, and a task may return only because one of them died. By the time
    the handler runs, that one may have been reaped, so a task that has had any subprocess counts as having seen it.
    """
    reaped_before = resource.getrusage(resource.RUSAGE_CHILDREN)

    def on_sigterm(*_: object) -> None:
        request = stop_request(run)
        if not request.is_set and (_has_children() or resource.getrusage(resource.RUSAGE_CHILDREN) != reaped_before):
            request.was_seen = True
        run.cancel()

    signal.signal(signal.SIGTERM, on_sigterm)


def _has_children() -> bool:
    """Return whether this process has a child, running or not yet reaped."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def _write_result(path: Path, result: Result, run: Run, pid: int) -> None:
    """Write the result as JSON, ignoring I/O errors. Does nothing in a forked child of `pid`."""
    if os.getpid() == pid:
        request = stop_request(run)
        stop = {"finished_mono_s": time.monotonic(), "signalled": request.is_set, "saw_stop": request.was_seen}
        with suppress(OSError):  # on a full disk, the exit status decides
            path.write_text(json.dumps(result._asdict() | stop), encoding="ascii")
