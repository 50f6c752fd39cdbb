"""A kernel timer that kills the process at a deadline, even while it is stopped."""

import ctypes
import os
import signal
import time
from typing import Final

_MAX_DEADLINE_S: Final = 1e9
_SIGEV_SIGNAL: Final = 0
_TIMER_ABSTIME: Final = 1


class _SigEvent(ctypes.Structure):
    _fields_ = (
        ("value", ctypes.c_void_p),
        ("signal", ctypes.c_int),
        ("notify", ctypes.c_int),
        ("rest", ctypes.c_char * 48),
    )


class _TimerSpec(ctypes.Structure):
    _fields_ = (
        ("every_s", ctypes.c_long),
        ("every_ns", ctypes.c_long),
        ("at_s", ctypes.c_long),
        ("at_ns", ctypes.c_long),
    )


class KillTimer:
    """Sends SIGKILL to this process when it expires. Time spent stopped or suspended counts.

    Checking a clock is not enough: a process can be stopped after the check and act much later.
    """

    def __init__(self) -> None:
        """Create the timer, which children do not inherit. Raises OSError."""
        self._libc = ctypes.CDLL(None, use_errno=True)
        if not hasattr(self._libc, "timer_create"):  # in librt before glibc 2.34
            self._libc = ctypes.CDLL("librt.so.1", use_errno=True)
        self._timer = ctypes.c_void_p()
        event = _SigEvent(signal=signal.SIGKILL, notify=_SIGEV_SIGNAL)
        status = self._libc.timer_create(time.CLOCK_BOOTTIME, ctypes.byref(event), ctypes.byref(self._timer))
        if status != 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    def set(self, at_s: float) -> None:
        """Arm the timer for an absolute `CLOCK_BOOTTIME` time. A past time kills the process immediately."""
        whole, part = divmod(min(at_s, _MAX_DEADLINE_S), 1)
        self._arm(_TimerSpec(at_s=int(whole), at_ns=max(1, int(part * 1e9))))

    def clear(self) -> None:
        """Disarm the timer."""
        self._arm(_TimerSpec())

    def _arm(self, times: _TimerSpec) -> None:
        """Set the POSIX timer to an absolute time; zero disarms it."""
        self._libc.timer_settime(self._timer, _TIMER_ABSTIME, ctypes.byref(times), None)
