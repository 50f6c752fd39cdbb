"""Fits a traceback into a size limit, giving up library frames before the application's."""

import sysconfig
import traceback
from itertools import groupby
from types import FrameType, TracebackType
from typing import Final, NamedTuple

_HEADER: Final = "Traceback (most recent call last):\n"
_MAX_MESSAGE_CHARS: Final = 500
_MAX_CAUSE_CHARS: Final = 120
_MAX_SOURCE_CHARS: Final = 100
_MAX_CANDIDATES: Final = 30
"""More frames than any limit has room for."""


class _Frame(NamedTuple):
    frame: FrameType
    line: int
    is_application: bool

    def text(self) -> str:
        code = self.frame.f_code
        source = (traceback.FrameSummary(code.co_filename, self.line, code.co_name).line or "")[:_MAX_SOURCE_CHARS]
        return f'  File "{code.co_filename}", line {self.line}, in {code.co_name}\n' + (source and f"    {source}\n")


def short_traceback(fault: BaseException, trace: TracebackType | None, package: str, max_bytes: int) -> str:
    """Format an exception with as many of its most informative frames as fit.

    In order of priority: the application's innermost frame, its outermost frame, its other frames, and library frames,
    innermost first. An exception group is represented by its first exception.

    Args:
        package: counts as application code even if it is installed.
    """
    walked = list(traceback.walk_tb(trace))
    others = 0
    while isinstance(fault, BaseExceptionGroup):
        others += len(fault.exceptions) - 1
        fault = fault.exceptions[0]
        walked += traceback.walk_tb(fault.__traceback__)
    frames = [_Frame(frame, line, _is_application(frame, package)) for frame, line in walked]
    ending = _describe(fault, _MAX_MESSAGE_CHARS) + (f"\n[and {others} more in its group]" if others else "")
    if (cause := _root_cause(fault)) is not fault:
        ending += f"\n[caused by {' '.join(_describe(cause, _MAX_CAUSE_CHARS).split())}]"
    kept: set[int] = set()
    for index in _by_priority(frames)[:_MAX_CANDIDATES]:
        if _size(_format(frames, kept | {index}, ending)) <= max_bytes:
            kept.add(index)
    return _format(frames, kept, ending)


def _by_priority(frames: list[_Frame]) -> list[int]:
    """Return the indexes of the frames in the order in which they get room. An index may occur several times."""
    own = [index for index, frame in enumerate(frames) if frame.is_application]
    innermost, outermost = own[-1:], own[:1]
    return [*innermost, *outermost, *reversed(own), *reversed(range(len(frames)))]


def _format(frames: list[_Frame], kept: set[int], ending: str) -> str:
    """Format the kept frames, and replace each run of other frames with its length."""
    parts = [_HEADER]
    for is_kept, group in groupby(range(len(frames)), kept.__contains__):
        indexes = list(group)
        if is_kept:
            parts += (frames[each].text() for each in indexes)
        else:
            parts.append(f"  [frames omitted: {len(indexes)}]\n")
    return "".join((*parts, ending))


def _is_application(frame: FrameType, package: str) -> bool:
    if str(frame.f_globals.get("__name__")).partition(".")[0] == package:
        return True
    file = frame.f_code.co_filename
    is_installed = "/site-packages/" in file or "/dist-packages/" in file
    return not (is_installed or file.startswith(("<", sysconfig.get_path("stdlib"))))


def _describe(fault: BaseException, max_bytes: int) -> str:
    """Return an exception's type and message, without the middle of a long one."""
    kind = type(fault)
    name = f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")
    text = f"{name}: {str(fault).strip()}".removesuffix(": ")
    encoded = text.encode(errors="backslashreplace")
    if len(encoded) > max_bytes:
        encoded = encoded[: max_bytes // 2] + b" ... " + encoded[-max_bytes // 2 :]
    return encoded.decode(errors="ignore")


def _root_cause(fault: BaseException) -> BaseException:
    seen = {id(fault)}
    while (cause := fault.__cause__ or (None if fault.__suppress_context__ else fault.__context__)) is not None:
        if id(cause) in seen:
            break
        seen.add(id(cause))
        fault = cause
    return fault


def _size(text: str) -> int:
    return len(text.encode(errors="backslashreplace"))
