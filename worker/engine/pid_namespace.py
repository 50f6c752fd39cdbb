"""Proves that all processes of an earlier worker's container have exited.

A process cannot leave its PID namespace, and the kernel kills every process in one when its init exits. The later
worker therefore needs to know either that the namespace is gone, or everything that is left in it.
"""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from fencepost.worker.engine import host
from fencepost.worker.engine.container import Container

_OWN_NAMESPACES: Final = ("cgroup", "ipc", "mnt", "net", "user", "uts")
KUBELET_MOUNT: Final = re.compile(r"/pods/([0-9a-f-]{32,36}/containers/[a-z0-9-]+)/([0-9a-f]+) /dev/termination-log ")


def current_container() -> Container | None:
    """Return this process's container; None on a host, or if /proc does not describe it reliably."""
    with suppress(OSError):
        if not host.is_in_host_pid_namespace() and _is_proc_reliable():
            mount = KUBELET_MOUNT.search(Path("/proc/1/mountinfo").read_text(errors="replace"))
            name, instance = mount.groups() if mount else (None, None)
            return Container(_inode("pid"), host.key_of(1)[1], host.key_of(os.getpid())[1], name, instance)
    return None


def _is_proc_reliable() -> bool:
    """Return whether /proc shows this namespace, hides no process, and does not shift start times."""
    offsets = Path("/proc/self/timens_offsets")
    is_shifted = offsets.exists() and re.search(r"[1-9]", offsets.read_text())
    is_partial = "hidepid=" in Path("/proc/self/mountinfo").read_text(errors="replace")
    return Path("/proc/self").readlink().name == str(os.getpid()) and not is_shifted and not is_partial


def _inode(kind: str) -> int:
    return Path("/proc/self/ns", kind).stat().st_ino


def proof_of_end(earlier: Container, current: Container) -> str | None:
    """Describe any proof that an earlier worker of this boot and all its descendants are gone."""
    if earlier.shares_namespace_with(current):
        is_clear = earlier.worker_ticks < current.worker_ticks and _has_no_process_since(earlier.worker_ticks)
        return "no process that the previous worker could have started is left in its container" if is_clear else None
    if earlier.name is not None and earlier.name == current.name and earlier.instance != current.instance:
        return "the kubelet has restarted the previous worker's container, which it does only after its exit"
    if earlier.namespace == current.namespace or earlier.namespace in _other_namespaces():
        return "the kernel has destroyed the previous worker's container and reused its namespace's number"
    return None


def _other_namespaces() -> set[int]:
    """Return the inode numbers of this process's other namespaces. All kinds share one range."""
    found = set[int]()
    for kind in _OWN_NAMESPACES:
        with suppress(OSError):
            found.add(_inode(kind))
    return found


def _has_no_process_since(ticks: int) -> bool:
    """Return whether only this process, its ancestors and its descendants have started here after `ticks`.

    A scan can miss a process that forks and exits. So no PID may be allocated during two scans: a fork that was
    already in progress during the first is visible in the second.
    """
    last_pid = Path("/proc/sys/kernel/ns_last_pid")
    try:
        before = last_pid.read_text()
        is_clear = not host.unrelated_processes(ticks) and not host.unrelated_processes(ticks)
        return is_clear and last_pid.read_text() == before
    except OSError:
        return False
