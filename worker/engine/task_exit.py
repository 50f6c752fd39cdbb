"""Stores an isolated task's result and ends its process, so that interpreter shutdown cannot decide the outcome."""

import atexit
import json
import os
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from fencepost.worker.engine.task_result import Result
from fencepost.worker.task import Run, stop_request

if TYPE_CHECKING:
    from fencepost.worker.engine.tracking import Tracker

RESULT: Final = "result.json"
RETURNED: Final = "returned"
"""A marker file: the function has returned, but its tracked work was still running."""
EXIT_SAW_STOP: Final = 117
"""The exit status of a task that saw a stop request and returned. It counts only if `RESULT` cannot be written."""
EXIT_PERMANENT: Final = 118
"""Likewise, for a task that raised `PermanentError`."""
_LEFTOVER_GRACE_S: Final = 5.0
_POLL_S: Final = 0.02


class TaskExit:
    """The end of a task's process, after its function has finished.

    The interpreter waits for every non-daemon thread, including a library's that never ends. A watchdog thread waits
    only for tracked work, stores the result and, if the interpreter is still waiting after a grace period, exits.
    """

    def __init__(self, folder: Path, run: Run, result: Result, tracker: "Tracker | None" = None) -> None:
        """`tracker` is None if the task could not be loaded."""
        self._folder, self._run, self._result, self._tracker = folder, run, result, tracker
        self._pid = os.getpid()
        self._storing = threading.Lock()
        self._exiting = threading.RLock()  # never released by the thread that runs the exit handlers
        self._stop_facts: dict[str, object] | None = None

    def begin(self) -> int:
        """Store the result, now or once the tracked work has finished; return the status to exit with."""
        if self._result.succeeded and self._is_busy():
            with suppress(OSError):
                (self._folder / RETURNED).touch()
        else:
            self._store()
        atexit.register(self._before_exit_handlers)
        with suppress(RuntimeError):  # out of threads
            threading.Thread(target=self._watch, name="fencepost-exit", daemon=True).start()
        return self._exit_status()

    def _exit_status(self) -> int:
        if not self._result.succeeded:
            return EXIT_PERMANENT if self._result.permanent else 1
        return EXIT_SAW_STOP if stop_request(self._run).was_seen else 0

    def _is_busy(self) -> bool:
        return self._tracker is not None and self._tracker.delays_exit()

    def _before_exit_handlers(self) -> None:
        if os.getpid() == self._pid:  # a forked child inherits this handler
            self._exiting.acquire()
            if not self._is_busy():  # `multiprocessing` joins its processes in a later handler
                self._store()

    def _watch(self) -> None:
        while self._is_busy():
            time.sleep(_POLL_S)
        self._store()
        time.sleep(_LEFTOVER_GRACE_S)
        if not self._exiting.acquire(blocking=False):
            return
        threads = (each for each in threading.enumerate() if not each.daemon and each is not threading.main_thread())
        if names := ", ".join(f"thread {each.name}" for each in threads):
            self._store(f"left running: {names}")
        atexit._run_exitfuncs()  # noqa: SLF001 - no public function runs them, and they flush logs and error reports
        for stream in (sys.stdout, sys.stderr):
            with suppress(AttributeError, OSError, ValueError):
                stream.flush()
        os._exit(self._exit_status())

    def _store(self, note: str = "") -> None:
        """Write the result file atomically, ignoring I/O errors. A later call can only add a note."""
        with self._storing:
            if self._stop_facts is None:
                now_s, request = time.monotonic(), stop_request(self._run)
                self._stop_facts = {"finished_mono_s": now_s, "signalled": request.is_set, "saw_stop": request.was_seen}
            elif not note:
                return
            draft = self._folder / f"{RESULT}.draft"
            with suppress(OSError):
                draft.write_text(json.dumps(self._result.with_note(note)._asdict() | self._stop_facts), "ascii")
                draft.replace(self._folder / RESULT)
