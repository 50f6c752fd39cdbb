"""Locates the code that keeps a task from stopping. Only files, lines and function names are shown, never values."""

import asyncio
import sys
from collections.abc import Iterable, Iterator
from types import FrameType
from typing import Final

from fencepost.worker.application_code import is_application_code

_MAX_LOCATIONS: Final = 3


def locate(threads: Iterable[int], tasks: Iterable[asyncio.Task[object]], package: str) -> str:
    """Return where some threads, by ID, and suspended asyncio tasks are waiting; empty if all have finished."""
    frames = sys._current_frames()  # noqa: SLF001 - documented, despite its name
    stacks = [[*_callers(frames.get(each))] for each in threads]
    stacks += [[*_awaited(each.get_coro())][::-1] for each in tasks]
    return " and ".join([*dict.fromkeys(_describe(each, package) for each in stacks if each)][:_MAX_LOCATIONS])


def _describe(stack: list[FrameType], package: str) -> str:
    """Name the innermost frame of application code, and the library function that it waits for."""
    for frame in stack:
        module = str(frame.f_globals.get("__name__"))
        if is_application_code(module, frame.f_code, package):
            return _line(frame) if frame is stack[0] else f"{_line(frame)} (waiting at {_line(stack[0])})"
    return _line(stack[0])


def _line(frame: FrameType) -> str:
    return f"{frame.f_code.co_filename}:{frame.f_lineno} in {frame.f_code.co_name}"


def _callers(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _awaited(coroutine: object) -> Iterator[FrameType]:
    """Yield the frames of a chain of coroutines, outermost first."""
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        yield frame
        coroutine = getattr(coroutine, "cr_await", None)
