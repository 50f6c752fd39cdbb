"""Creates a delegated cgroup as a service manager would. Requires root and a writable cgroup v2 tree."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

MOUNTS = [line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines() if " - cgroup2 " in line]
CAN_CREATE_CGROUPS = bool(MOUNTS) and os.access(MOUNTS[0], os.W_OK) and os.geteuid() == 0


@contextmanager
def delegated_cgroup(name: str) -> Iterator[Path]:
    """Create a cgroup; on exit, kill its processes and remove it."""
    cgroup = Path(MOUNTS[0], f"fencepost-test-{os.getpid()}-{name}")  # test runs share the tree
    cgroup.mkdir()
    try:
        yield cgroup
    finally:
        (cgroup / "cgroup.kill").write_text("1")
        while cgroup.is_dir():
            for directory in (*(each for each in cgroup.iterdir() if each.is_dir()), cgroup):
                with suppress(OSError):  # processes may still be exiting
                    directory.rmdir()
