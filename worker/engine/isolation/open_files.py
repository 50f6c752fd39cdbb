"""Flushes an application's open files where the interpreter's exit would not close them."""

import atexit
import gc
import io
import os
import stat
import sys
from contextlib import suppress
from functools import cache
from typing import Final

_WRITERS: Final = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)


def flush_open_files() -> None:
    """Flush the standard streams and regular files. Other streams could block."""
    _flush_regular_files()
    for stream in (sys.stdout, sys.stderr):
        with suppress(AttributeError, OSError, ValueError):
            stream.flush()


@cache
def flush_at_exit() -> None:
    """Flush regular files at exit, which the interpreter does not guarantee.

    The frames of daemon threads keep modules from being finalized. In a reference cycle, the garbage collector may
    close a file before its buffer.
    """
    atexit.register(_flush_regular_files)


def _flush_regular_files() -> None:
    for each in [each for each in gc.get_objects() if issubclass(type(each), _WRITERS)]:
        with suppress(Exception):
            if each.writable() and stat.S_ISREG(os.fstat(each.fileno()).st_mode):
                each.flush()
