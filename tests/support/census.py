"""Counts what a running Fencepost process holds in memory.

`python -m tests.support.census ARGUMENTS` is `fencepost ARGUMENTS`, and also answers `take_census`. Containers are found
through the garbage collector, so a new cache is counted without being registered.
"""

import asyncio
import gc
import json
import os
import select
import signal
import sys
import threading
import time
from collections import Counter, deque
from functools import lru_cache
from pathlib import Path
from types import MemberDescriptorType, ModuleType

PROGRAM = [sys.executable, "-m", "tests.support.census"]
_CONTAINERS = dict, set, list, deque
_CACHED_FUNCTION = type(lru_cache(len))


def take_census(process, folder: Path) -> dict[str, int]:
    """Return the counts of a process that runs `PROGRAM` in `folder`."""
    from tests.support.processes import wait_for  # noqa: PLC0415 - the measured process must not import it

    path = folder / f"census-{process.pid}.json"
    path.unlink(missing_ok=True)
    process.send_signal(signal.SIGRTMIN)
    wait_for("a census", path.exists)
    return json.loads(path.read_text())


def count_memory() -> dict[str, int]:
    """Count Fencepost's objects by class and the items of their containers by attribute, and some totals.

    What has a limit by construction is left out: a deque with `maxlen`, and an `lru_cache`, which is emptied.
    """
    gc.unfreeze()  # a voter freezes its modules and their caches, which hides them from `get_objects`
    for each in gc.get_objects():
        if type(each) is _CACHED_FUNCTION and (each.cache_info().maxsize or 0) > 1:
            each.cache_clear()
    gc.collect()
    objects, counts, owners = gc.get_objects(), Counter(), set()
    for each in objects:
        kind = type(each)
        is_module = issubclass(kind, ModuleType)
        owner = each.__name__ if is_module else f"{kind.__module__}.{kind.__qualname__}"
        if not owner.startswith("fencepost."):
            continue
        counts[owner] += 1
        owners.add(owner)
        for name, value in _attributes(each):
            if issubclass(type(value), _CONTAINERS) and not name.startswith("__") and not getattr(value, "maxlen", 0):
                counts[f"{owner}.{name}"] += len(value)
            elif type(value) is _CACHED_FUNCTION and value.cache_info().maxsize is None:
                counts[f"{owner}.{name}"] += value.cache_info().currsize
    counts["hundreds of other objects"] = (len(objects) - sum(counts[each] for each in owners)) // 100
    counts["tasks"] = sum(issubclass(type(each), asyncio.Task) for each in objects)
    counts["threads"] = threading.active_count()
    counts["descriptors"] = len(list(Path("/proc/self/fd").iterdir()))
    return counts


def _attributes(instance):
    """Yield the stored attributes of an object, including slots, without running its properties."""
    yield from list(getattr(instance, "__dict__", {}).items())
    for base in type(instance).__mro__:
        for name, slot in vars(base).items():
            if isinstance(slot, MemberDescriptorType):
                yield name, getattr(instance, name, None)


def _write_census(*_):
    draft = Path(f"census-{os.getpid()}.draft")
    draft.write_text(json.dumps(count_memory()))
    draft.rename(draft.with_suffix(".json"))


if __name__ == "__main__":
    from fencepost.main import main

    if "FAKETIME_TIMESTAMP_FILE" in os.environ:
        # `time.sleep` passes an absolute deadline. If libfaketime's clock advances just then, it fails with EINVAL.
        time.sleep = lambda seconds: select.select([], [], [], seconds)
    signal.signal(signal.SIGRTMIN, _write_census)
    sys.exit(main())
