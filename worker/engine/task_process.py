"""The process of one isolated task: imports the application, calls the function and records the result.

The worker writes `REQUEST` to the attempt's output folder and this process writes its result there (`task_exit`).
The two sides may be different versions, so these files may only gain optional fields.
"""

import faulthandler
import fcntl
import json
import os
import sys
from collections.abc import Callable
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from functools import partial
from importlib import import_module
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn, NotRequired, TypedDict

from fencepost.worker.deferred_imports import load_lazy_imports, run_deferred_imports
from fencepost.worker.engine.isolation.open_files import flush_at_exit
from fencepost.worker.engine.isolation.task_exit import TaskExit
from fencepost.worker.engine.isolation.task_signals import Drain, TaskSignals
from fencepost.worker.engine.linux import process_lock
from fencepost.worker.engine.python_tasks import task_result
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.engine.python_tasks.task_hooks import call_async, call_blocking
from fencepost.worker.engine.python_tasks.task_log import IN_TASK_PROCESS
from fencepost.worker.engine.tracked_work import forks
from fencepost.worker.task import (
    CURRENT_TRACKER,
    Function,
    Hook,
    Run,
    job_id_of,
    registered,
    registered_hooks,
)
from fencepost.worker.withheld_secrets import CLIENT_VARIABLE, WITHHELD

if TYPE_CHECKING:
    import asyncio

REQUEST: Final = "request.json"
UNCALLED: Final = "uncalled"
"""A marker file that the worker creates and this process deletes just before the call. It holds the boot ID."""


class Request(TypedDict):
    """One call. The run's identity is in the same environment variables that a command receives.

    Attributes:
        module: the module whose import registers the task.
        setups: `module:name` of each `process_setup` function.
        hooks: `module:name` of each hook.
        lock: a file to hold a shared lock on while the task runs (see `ledger.file`).
        job_id: for the worker's log, also after a restart.
        dropped: the worker's note on the argument fields that the task does not declare.
        has_retry_on: the task or call lists the exceptions to retry, so a failure without one is permanent.
        retry_on: the call's own list.
        is_last_attempt: as in the claim, like `excused_delay_ms`, `idempotent` and `utc_offset_s`.
        forbids_repeat: the task declares `idempotent=False` in the worker's code.
        unset: as in the target, like `store_result`.
        drain_s: how long the task may continue after a SIGTERM from outside Fencepost.
        reprieve_s: for how much longer it then gets only `run.cancelled`.
        client_secret_file: has the client secret, if the worker took one from its environment.
    """

    task: str
    args: dict[str, object]
    module: str
    setups: list[str]
    hooks: list[str]
    deadline_ms: int | None
    lock: str | None
    job_id: NotRequired[str | None]
    dropped: NotRequired[str]
    has_retry_on: NotRequired[bool]
    retry_on: NotRequired[list[str] | None]
    is_last_attempt: NotRequired[bool | None]
    excused_delay_ms: NotRequired[int | None]
    idempotent: NotRequired[bool | None]
    forbids_repeat: NotRequired[bool]
    unset: NotRequired[dict[str, object] | None]
    drain_s: NotRequired[float]
    reprieve_s: NotRequired[float]
    client_secret_file: NotRequired[str | None]
    utc_offset_s: NotRequired[int | None]
    store_result: NotRequired[bool]


class _Call(NamedTuple):
    function: Callable[[], object]
    is_async: bool
    hooks: list[Hook]
    package: str


def main(folder: str) -> NoReturn:
    """Run the task requested in a folder, write its result there, and exit."""
    IN_TASK_PROCESS.set()
    faulthandler.enable()
    flush_at_exit()  # registered first, so that it follows the application's exit handlers
    forks.reset_signals_in_children()
    process_lock.hold_for_task(Path(folder))
    request: Request = json.loads(Path(folder, REQUEST).read_bytes())
    run = _build_run(request)
    try:
        call = _load(request, run, Path(folder, UNCALLED))
    except BaseException as fault:  # noqa: BLE001 - even exit status 0 during an import means the task did not run
        failure = task_result.from_exception(fault, run, called=False)
        sys.exit(TaskExit(Path(folder), run).finish(failure))
    sys.exit(_call(call, run, Path(folder), Drain(request.get("drain_s", 0.0), request.get("reprieve_s", 0.0))))


def import_object(reference: str) -> Function:
    """Import `module:name`."""
    module, _, name = reference.partition(":")
    found: Function = attrgetter(name)(import_module(module))
    return found


def _build_run(request: Request) -> Run:
    """Build the task's `Run` from the request and the FENCEPOST_* environment variables."""
    deadline_ms = request["deadline_ms"]
    offset_s = request.get("utc_offset_s")
    shifted_to = os.environ.get("FENCEPOST_SHIFTED_TO")
    return Run(
        id=os.environ["FENCEPOST_RUN_ID"],
        instant=datetime.fromisoformat(os.environ["FENCEPOST_SCHEDULED_FOR"]),
        idempotency_key=os.environ["FENCEPOST_IDEMPOTENCY_KEY"],
        fencing_token=int(os.environ["FENCEPOST_FENCING_TOKEN"]),
        attempt=int(os.environ["FENCEPOST_ATTEMPT"]),
        deadline=None if deadline_ms is None else datetime.fromtimestamp(deadline_ms / 1000, UTC),
        task=request["task"],
        job_id=job_id_of(os.environ["FENCEPOST_SCHEDULE"]),
        utc_offset=None if offset_s is None else timedelta(seconds=offset_s),
        _shifted_time=None if shifted_to is None else datetime.fromisoformat(shifted_to),
        _retry_on=request.get("retry_on"),
        _is_last_attempt=request.get("is_last_attempt"),
        _excused_delay_ms=request.get("excused_delay_ms"),
        _idempotent=request.get("idempotent"),
        _arguments=request["args"],
        _store_result=request.get("store_result", False),
    )


def _load(request: Request, run: Run, marker: Path) -> _Call:
    """Import the task and prepare its call. SIGTERM kills the process meanwhile.

    First takes the request's shared file lock, if any, and runs its setup functions.
    """
    if request["lock"] is not None:
        fcntl.flock(os.open(request["lock"], os.O_RDONLY), fcntl.LOCK_SH | fcntl.LOCK_NB)
    if secret_file := request.get("client_secret_file"):  # the application's settings may read it
        os.environ[CLIENT_VARIABLE] = os.fsdecode(Path(secret_file).read_bytes())
    for setup in request["setups"]:
        import_object(setup)()
    run_deferred_imports()
    import_module(request["module"])
    hooks = [*map(import_object, request["hooks"])]
    load_lazy_imports(request["module"])
    if run.task not in registered():
        raise LookupError(
            f"importing {request['module']} did not register task {run.task}; define it at module level, and restart"
            " the worker after changing its code"
        )
    hooks = list(dict.fromkeys([*hooks, *registered_hooks()]))
    hooks.append(partial(_delete_marker, marker))
    WITHHELD.withhold(marker.parent)
    task = signatures({run.task: registered()[run.task]})[run.task]
    function = task.bind(run, task.convert_arguments(request["args"], request.get("unset")))
    return _Call(function, task.is_async, hooks, task.package)


def _delete_marker(marker: Path, _run: Run) -> nullcontext[None]:
    """As the innermost hook, withdraw the proof that the task was not called. If this raises, it is not called."""
    marker.unlink(missing_ok=True)  # an earlier release's worker creates none
    return nullcontext()


def _call(call: _Call, run: Run, folder: Path, drain: Drain) -> int:
    """Call the task and its hooks with work tracking and SIGTERM handlers; return the status once its work is done.

    Imports late: a setup function must be able to patch `ssl` before asyncio loads it, as gevent does.
    """
    import asyncio  # noqa: PLC0415 - see above

    from fencepost.worker.engine.isolation.isolated_lifespans import IsolatedLifespans  # noqa: PLC0415 - it imports asyncio

    # Closing the runner waits for leftover asyncio tasks, which may ignore cancellation.
    with asyncio.Runner() if call.is_async else nullcontext() as runner:
        loop = None if runner is None else runner.get_loop()
        lifespans = IsolatedLifespans(loop)
        try:
            lifespans.enter()
        except Exception as fault:  # noqa: BLE001 - the task was not called
            return TaskExit(folder, run).finish(task_result.from_exception(fault, run, called=False))
        return _call_tracked(call, run, folder, drain, loop, lifespans.leave)


def _call_tracked(
    call: _Call,
    run: Run,
    folder: Path,
    drain: Drain,
    loop: asyncio.AbstractEventLoop | None,
    leave_lifespans: Callable[[], None],
) -> int:
    from fencepost.worker.engine.isolation import reaped_children  # noqa: PLC0415 - they import asyncio
    from fencepost.worker.engine.tracked_work import instrumentation, tracking  # noqa: PLC0415 - they import asyncio

    instrumentation.install()
    tracker = tracking.Tracker(call.package)
    CURRENT_TRACKER.set(tracker)
    ending = TaskExit(folder, run, tracker, leave_lifespans)
    children = reaped_children.ReapedChildren()
    children.install()
    signals = TaskSignals(run, tracker, children, folder, drain)
    if loop is None:
        signals.install()
        return ending.finish(call_blocking(call.function, run, call.hooks))
    body = loop.create_task(call_async(call.function, run, call.hooks))
    instrumentation.install_on_loop(loop)
    tracker.loop = loop
    signals.install(body)
    return ending.finish(loop.run_until_complete(body), loop)
