"""Names the task that crashed or froze a standalone worker, without endangering a healthy one.

A task's frames are labelled with its name and run (`worker.engine.python_tasks.tasks`), so a stack dump identifies it.
"""

import ctypes
import faulthandler
import signal
import threading
import time
from collections.abc import Callable, Sequence
from typing import Final

from fencepost.log import get_logger

FROZEN_S: Final = 10.0
"""How long native code may hold the GIL. That is well before the cluster gives up on the worker."""
_STDERR: Final = 2
_FAULTS: Final = (signal.SIGSEGV, signal.SIGFPE, signal.SIGABRT, signal.SIGBUS, signal.SIGILL)
_MAX_LISTED: Final = 50

_log = get_logger("fencepost.worker")


def enable_crash_dumps() -> None:
    """Print all stacks at a fatal signal. Call it before the application is imported.

    Runtimes such as WebAssembly engines and the JVM recover from their own faults, and pass the others to the handler
    that they found. `faulthandler` passes a signal on without its context, so it must never displace one of theirs.
    """
    if faulthandler.is_enabled():
        return
    get_handler = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int)(("PyOS_getsig", ctypes.pythonapi))
    if handled := [each.name for each in _FAULTS if get_handler(each) not in {None, signal.SIG_IGN}]:
        why = f"a library that was loaded before the worker handles {', '.join(handled)}, so a crash names no task"
        _log.warning("crash_dumps_disabled", why=why, fix="set PYTHONFAULTHANDLER=1")
    else:
        faulthandler.enable(_STDERR)


def report_freezes(running_since: Callable[[float], Sequence[str]]) -> None:
    """Log the tasks that were running whenever no Python code could run for `FROZEN_S`, once that is over.

    Nothing can be printed during the freeze: reading other threads' stacks without the GIL can crash the process.

    Args:
        running_since: names the tasks that were running at a monotonic time or later.
    """
    threading.Thread(target=_watch, args=(running_since,), name="fencepost-freeze-timer", daemon=True).start()


def _watch(running_since: Callable[[float], Sequence[str]]) -> None:
    while True:
        began_s = time.monotonic()
        time.sleep(FROZEN_S / 10)
        if (frozen_s := time.monotonic() - began_s) >= FROZEN_S:
            _log.error(
                "worker_frozen",
                seconds=round(frozen_s),
                running=running_since(began_s + FROZEN_S)[:_MAX_LISTED],
                why="native code held the GIL, or the process was paused",
                fix='set isolation="process" on the task that calls such code',
            )
