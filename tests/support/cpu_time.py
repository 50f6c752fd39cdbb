"""The CPU time of a test process. Unlike wall time, it hardly depends on load."""

import resource
import time

FORKED_CPU_S: list[float] = []
"""The time of each finished `ForkedProcess`, which is no child of this process."""


def cpu_time_s() -> float:
    """Return the CPU time of this process, and of the finished processes that it started."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime + sum(FORKED_CPU_S)
