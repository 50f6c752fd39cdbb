"""Reads how many processes of this cgroup the kernel's out-of-memory killer has killed.

The counter does not name its victims, so a kill is only the probable cause of a death at the same time. It is evidence
for the operator, and changes no outcome. The keeper imports this, so it may use only the standard library.
"""

import re
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

SAMPLE_S: Final = 10.0
"""How long a victim may take to exit. The kernel counts the kill first, and then frees its memory."""
OWN_CGROUP_PREFIX: Final = "fencepost-"
_KILLED: Final = frozenset({-signal.SIGKILL, 128 + signal.SIGKILL})  # a shell reports its child's signal as the latter
_COUNT: Final = re.compile(rb"^oom_kill (\d{1,20})$", re.MULTILINE)


def find_counter(proc: Path = Path("/proc/self")) -> Path | None:
    """Return the file with the counter of this process's memory cgroup; None if that is not mounted."""
    with suppress(OSError):
        cgroups = (proc / "cgroup").read_text(errors="replace")
        mounts = (proc / "mountinfo").read_text(errors="replace")
        if v1 := re.search(r"^\d+:[^:\n]*\bmemory\b[^:\n]*:(.+)$", cgroups, re.MULTILINE):
            return _mounted(Path(v1[1], "memory.oom_control"), mounts, r"cgroup \S+ \S*\bmemory\b")
        if v2 := re.search(r"^0::(.+)$", cgroups, re.MULTILINE):
            cgroup = Path(v2[1])
            # The cgroup of `--own-cgroup` has no controllers, so its service's counts for it.
            if cgroup.name.startswith(OWN_CGROUP_PREFIX) and not cgroup.suffix:
                cgroup = cgroup.parent
            return _mounted(cgroup / "memory.events", mounts, "cgroup2 ")
    return None


def _mounted(file: Path, mounts: str, file_system: str) -> Path | None:
    """Return where a file of a cgroup hierarchy is mounted. A container may see only its own part."""
    for root, mount_point in re.findall(rf"^\S+ \S+ \S+ (\S+) (\S+) .* - {file_system}", mounts, re.MULTILINE):
        if file.is_relative_to(root):
            return Path(mount_point, file.relative_to(root))
    return None


def kills_whole_cgroup(counter: Path | None) -> bool:
    """Return whether one kill takes every process of the counter's cgroup. Only cgroup v2 can do that."""
    with suppress(OSError):
        return counter is not None and counter.with_name("memory.oom.group").read_bytes().strip() == b"1"
    return False


def count_kills(counter: Path | None) -> int | None:
    """Return the counter's value; None if it cannot be read."""
    with suppress(OSError):
        if counter is not None and (found := _COUNT.search(counter.read_bytes())):
            return int(found[1])
    return None


class RecentKills:
    """Watches the counter during one command. Older kills are forgotten, because the command survived them."""

    def __init__(self, count: Callable[[], int | None], now_s: float) -> None:
        """Create it before the command starts."""
        self._count = count
        self._baseline = self._latest = count()
        self._sampled_s = now_s

    def sample(self, now_s: float) -> None:
        """Call this at least every `SAMPLE_S` while the command runs."""
        if now_s >= self._sampled_s + SAMPLE_S:
            self._baseline = self._latest
            self._latest = self._count()
            self._sampled_s = now_s

    def explain(self, exit_code: int) -> bool:
        """Return whether the command has just died of SIGKILL, and the counter rose at that time."""
        if exit_code not in _KILLED or self._baseline is None:
            return False
        return (self._count() or 0) > self._baseline
