"""Finds reference cycles. A voter collects them rarely, so one that it builds for each commit costs megabytes."""

import gc
from contextlib import contextmanager


@contextmanager
def leaving_no_cycles():
    """Fail if the block creates objects of Fencepost that only the cycle collector can free."""
    # Keep these alive, or the garbage of an earlier test could be blamed on the block.
    earlier_objects = gc.get_objects()
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        yield
        gc.collect()
        classes = {f"{type(each).__module__}.{type(each).__name__}" for each in gc.garbage}
    finally:
        gc.set_debug(0)
        gc.garbage.clear()
        earlier_objects.clear()
    ours = sorted(name for name in classes if name.startswith("fencepost."))
    assert not ours, f"in reference cycles: {ours}"
