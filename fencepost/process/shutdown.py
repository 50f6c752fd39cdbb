"""Shutdown of a runner or worker: graceful on a signal, immediate on a fatal error."""

import asyncio
import os
import select
import signal
from collections.abc import Callable, Coroutine
from contextlib import suppress
from pathlib import Path
from threading import Timer
from types import FrameType
from typing import Final, NoReturn

from fencepost.full_disk import full_disk_advice
from fencepost.log import get_logger
from fencepost.process.system import flush_log

STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)

_log = get_logger("fencepost")


def on_signal(stop: Callable[[], None], *, second_sigterm_exits: bool = False) -> None:
    """Call `stop` on the first SIGTERM or SIGINT. A further SIGINT exits immediately, which is as safe as a crash.

    By default a further SIGTERM is ignored, because exiting would leave running jobs Unknown. Platforms repeat it, and a
    wrapper may forward one that this process also received.
    Installs the handlers on the running event loop and returns at once.
    """
    loop = asyncio.get_running_loop()
    is_stopping = False

    def request_stop() -> None:
        nonlocal is_stopping
        if not is_stopping:
            is_stopping = True
            signal.signal(signal.SIGINT, exit_on_second_signal)  # bypasses the event loop, which may hang
            if second_sigterm_exits:
                signal.signal(signal.SIGTERM, exit_on_second_signal)
            stop()

    for each in STOP_SIGNALS:
        loop.add_signal_handler(each, request_stop)


def exit_on_second_signal(number: int, _: FrameType | None = None) -> NoReturn:
    """Log the signal and exit with status 1, bypassing locks and buffers that the interrupted code may hold."""
    name = signal.Signals(number).name
    with suppress(OSError):
        if select.select((), (2,), (), 0)[1]:
            os.write(
                2, b'{"event": "process ended", "level": "critical", "why": "%s while stopping"}\n' % name.encode()
            )
    os._exit(1)


async def exit_on(
    coroutine: Coroutine[object, object, object], fatal: type[BaseException], data_dir: Path | None = None
) -> None:
    """Await a coroutine. If it raises `fatal`, log it and exit the process at once, with status 1.

    Args:
        data_dir: if its disk is full, the message begins with that.
    """
    try:
        await coroutine
    except fatal as error:
        reason = f"{type(error).__name__}: {error}"
        advice = None if data_dir is None else full_disk_advice(data_dir)
        exit_now(reason if advice is None else f"{advice} ({reason})")


async def run_forever(name: str, coroutine: Coroutine[object, object, object]) -> NoReturn:
    """Await a coroutine that must run until cancelled. Exit if it returns, or the process would only appear alive."""
    await coroutine
    exit_now(f"{name} stopped unexpectedly")


def exit_now(reason: str) -> NoReturn:
    """Log the reason and exit with status 1, without cleanup or further responses."""
    _log.critical("process ended", why=reason)
    flush_log()
    os._exit(1)


def exit_after(delay_s: float, *, status: int) -> None:
    """Exit unless the interpreter has by then. It would wait forever for a thread that the application never stops."""
    timer = Timer(delay_s, os._exit, [status])
    timer.daemon = True
    timer.start()


def log_failures(errors: BaseExceptionGroup[BaseException]) -> None:
    """Log each exception in a group, with its last stack frames."""
    for error in _flatten_errors(errors):
        trace, frames = error.__traceback__, []
        while trace is not None:
            frames.append(f"{trace.tb_frame.f_code.co_filename}:{trace.tb_lineno}")
            trace = trace.tb_next
        _log.critical("internal component failed", fault=f"{type(error).__name__}: {error}", where=frames[-6:])


def _flatten_errors(errors: BaseExceptionGroup[BaseException]) -> list[BaseException]:
    """Flatten nested exception groups."""
    found: list[BaseException] = []
    for each in errors.exceptions:
        found.extend(_flatten_errors(each) if isinstance(each, BaseExceptionGroup) else [each])
    return found
