"""SIGHUP in a standalone worker: a request to shut down at a terminal, and harmless elsewhere.

Log rotation and reloads send the same signal as a closing terminal. Its default action would cut tasks off halfway.
"""

import asyncio
import errno
import io
import os
import select
import signal
import sys
import threading
from contextlib import suppress
from functools import partial
from typing import Final

from fencepost.log import get_logger

_OUTPUTS: Final = (1, 2)
_READER_GONE: Final = frozenset({errno.EIO, errno.EPIPE})  # a terminal, or a `tee` that died with it

_log = get_logger("fencepost.worker")
_hangups = 0


def handle_sighup() -> None:
    """Install the handler, unless `nohup` or the application has already decided what the signal does.

    The caller must handle SIGTERM from now on. Does nothing outside the main thread.
    """
    if threading.current_thread() is not threading.main_thread():
        return
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_DFL:
        return
    if _has_terminal():
        _tolerate_closed_outputs()
        signal.signal(signal.SIGHUP, _shut_down)
    else:
        signal.signal(signal.SIGHUP, _keep_running)  # jobs would inherit SIG_IGN
    signal.siginterrupt(signal.SIGHUP, False)  # noqa: FBT003 - a task's C library may not expect EINTR
    os.register_at_fork(after_in_child=_restore_default)


def count_hangups() -> int:
    """Return a count that rises with each SIGHUP that this process survives. Its subprocesses may have got it too."""
    return _hangups


def notice_sighup() -> bool:
    """Count a SIGHUP whose handler may be waiting for a blocked main thread. Return whether it asks for a shutdown."""
    global _hangups  # noqa: PLW0603 - signals belong to the process
    handler = signal.getsignal(signal.SIGHUP)
    _hangups += handler is _keep_running
    return handler is _shut_down


def application_handles_sighup() -> bool:
    """Return whether the application has installed a handler, so that the worker does not notice the signal."""
    return signal.getsignal(signal.SIGHUP) not in (_shut_down, _keep_running, signal.SIG_DFL, signal.SIG_IGN)


def _has_terminal() -> bool:
    """Return whether this process has a controlling terminal, wherever its standard streams lead."""
    try:
        os.close(os.open(os.ctermid(), os.O_RDONLY | os.O_NONBLOCK))
    except OSError:
        return False
    return True


def _shut_down(*_: object) -> None:
    _discard_closed_outputs()
    _log_soon("shutting down, because the worker runs at a terminal")
    signal.raise_signal(signal.SIGTERM)


def _keep_running(*_: object) -> None:
    global _hangups  # noqa: PLW0603 - signals belong to the process
    _hangups += 1
    _log_soon("none; restart the worker to reload its configuration")


def _log_soon(effect: str) -> None:
    """Log from the event loop, if it runs yet. The code that a handler interrupts may hold the log's lock."""
    with suppress(RuntimeError):
        asyncio.get_running_loop().call_soon_threadsafe(partial(_log.info, "sighup_received", effect=effect))


def _restore_default() -> None:
    if signal.getsignal(signal.SIGHUP) in (_shut_down, _keep_running):
        signal.signal(signal.SIGHUP, signal.SIG_DFL)


def _tolerate_closed_outputs() -> None:
    """Keep a task's `print` from raising between the closing of the terminal and the arrival of the signal.

    The files are patched in place, because logging handlers and the application may already hold the streams.
    """
    for stream in filter(None, (sys.__stdout__, sys.__stderr__)):
        file = getattr(stream.buffer, "raw", stream.buffer)
        if isinstance(file, io.FileIO):
            vars(file)["write"] = partial(_write, file)


def _write(file: io.FileIO, chunk: bytes) -> int:
    try:
        return io.FileIO.write(file, chunk)
    except OSError as error:
        if error.errno not in _READER_GONE:
            raise
        _discard_closed_outputs()
        return len(chunk)


def _discard_closed_outputs() -> None:
    """Point standard output and error at /dev/null if their reader is gone, also for later subprocesses."""
    poll = select.poll()
    for descriptor in _OUTPUTS:
        poll.register(descriptor, select.POLLOUT)
    with suppress(OSError), io.FileIO(os.devnull, "w") as null:
        for descriptor, events in poll.poll(0):
            if events & (select.POLLHUP | select.POLLERR):
                os.dup2(null.fileno(), descriptor)
