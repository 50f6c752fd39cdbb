"""The rule for code that relies on the internals of a library that the application may upgrade at any time.

An integration that only warns or optimizes runs inside `optional`. One that tracks work or hides secrets needs a
fallback that is safe, and that affects only the tasks that use its library.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from fencepost.worker.task_logger import task_logger

_logged: Final[dict[str, object]] = {}


@contextmanager
def optional(feature: str, library: str) -> Iterator[None]:
    """Skip the rest of the block if it raises, and log that once. `feature` completes "Fencepost cannot"."""
    try:
        yield
    except Exception as fault:  # noqa: BLE001 - a changed library can raise anything
        token = object()
        is_first = _logged.setdefault(feature, token) is token  # atomic, because concurrent attempts fail together
        if is_first:
            task_logger().warning(
                "Fencepost cannot %s with this version or configuration of %s (%s);"
                " upgrade Fencepost, or use an earlier version of that library",
                feature,
                library,
                _describe(fault),
            )


def _describe(fault: Exception) -> str:
    """Leave out the message, which could quote a secret."""
    if isinstance(fault, AttributeError) and fault.name:
        return f"no attribute {fault.name!r}"
    return type(fault).__name__
