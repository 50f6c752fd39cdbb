"""Prints every thread's stack when a task crashes or freezes a standalone worker.

A task's frames are labelled with its name and run (`worker.engine.tasks`), so the dump identifies it.
"""

import faulthandler
import os
import select
import threading
import time
from contextlib import AbstractContextManager
from typing import Final

import structlog

FROZEN_S: Final = 10.0
"""How long native code may hold the GIL. That is well before the cluster gives up on the worker."""
_STDERR: Final = 2

_log = structlog.get_logger("fencepost.worker")


def enable_crash_dumps() -> None:
    """Dump on a fatal signal, and once whenever no Python code could run for `FROZEN_S`."""
    faulthandler.enable(_STDERR)
    arming = threading.Lock()

    def disarm() -> None:
        """A child would wait at its exit for the timer's thread, which a fork does not copy."""
        arming.acquire()
        faulthandler.cancel_dump_traceback_later()

    os.register_at_fork(before=disarm, after_in_parent=arming.release, after_in_child=arming.release)
    threading.Thread(target=_postpone_dump, args=(arming,), name="fencepost-freeze-timer", daemon=True).start()


def _postpone_dump(arming: AbstractContextManager[object]) -> None:
    """Keep restarting a timer that needs no GIL, and log each time that it expired."""
    while True:
        began_s = time.monotonic()
        with arming:
            if select.select((), (_STDERR,), (), 0)[1]:
                faulthandler.dump_traceback_later(FROZEN_S, file=_STDERR)
            else:  # the next restart would wait for a dump that nobody reads
                faulthandler.cancel_dump_traceback_later()
        time.sleep(FROZEN_S / 10)
        if (frozen_s := time.monotonic() - began_s) >= FROZEN_S:
            why = "native code held the GIL, or the process was paused; the stack dump above names the running tasks"
            _log.error("worker_frozen", seconds=round(frozen_s), why=why, fix='set isolation="process" on that task')
