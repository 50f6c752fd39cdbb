"""Proves that all processes of an earlier worker's container have exited.

A process cannot leave its PID namespace, and the kernel kills every process in one when its init exits. The later
worker therefore needs to know either that the namespace is gone, or everything that is left in it.

The containers of a pod can share one PID namespace, but each has its own mount namespace. There the kubelet mounts a
file whose source names the container and its start. That tells a sidecar's processes from the earlier worker's.
"""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from fencepost.worker.engine.linux import host
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.engine.tracked_work.sentinel import is_own_sentinel

_OWN_NAMESPACES: Final = ("cgroup", "ipc", "mnt", "net", "user", "uts")
_CAP_SYS_ADMIN: Final = 1 << 21
KUBELET_MOUNT: Final = re.compile(r"/pods/([0-9a-f-]{32,36}/containers/[a-z0-9-]+)/([0-9a-f]+) /dev/termination-log ")


def current_container() -> Container | None:
    """Return this process's container; None on a host, or if /proc does not describe it reliably."""
    with suppress(OSError):
        if not host.is_in_host_pid_namespace() and _is_proc_reliable():
            mount = _find_kubelet_mount(1)
            name, instance = mount.groups() if mount else (None, None)
            own_mount = None if mount or _may_enter_other_containers() else _mount_of(os.getpid())
            return Container(_inode("pid"), host.key_of(1)[1], host.key_of(os.getpid())[1], name, instance, own_mount)
    return None


def sidecars_prevent_proof(current: Container) -> bool:
    """Return whether this process shares a pod's PID namespace, and its jobs cannot be told from a sidecar."""
    return current.name is None and current.mount is None and _mount_of(os.getpid()) is not None


def _find_kubelet_mount(pid: int) -> re.Match[str] | None:
    """Search a process's mounts, which every user may read. Raises OSError."""
    return KUBELET_MOUNT.search(Path(f"/proc/{pid}/mountinfo").read_text(errors="replace"))


def _mount_of(pid: int) -> str | None:
    """Return the Kubernetes container and start that a process belongs to; None if that is unknown."""
    try:
        mount = _find_kubelet_mount(pid)
    except OSError:
        return None
    return None if mount is None else "/".join(mount.groups())


def _may_enter_other_containers() -> bool:
    """Return whether a descendant could get the capability for setns(2), even through a setuid program."""
    status = Path("/proc/self/status").read_text(errors="replace")
    masks = re.findall(r"^Cap(?:Inh|Prm|Bnd):\s*([0-9a-f]+)$", status, re.MULTILINE)
    return not masks or any(int(mask, 16) & _CAP_SYS_ADMIN for mask in masks)


def _is_proc_reliable() -> bool:
    """Return whether /proc shows this namespace, hides no process, and does not shift start times."""
    is_partial = "hidepid=" in Path("/proc/self/mountinfo").read_text(errors="replace")
    return bool(host.pid_namespace()) and not is_partial


def _inode(kind: str) -> int:
    return Path("/proc/self/ns", kind).stat().st_ino


def proof_of_end(earlier: Container, current: Container) -> str | None:
    """Describe any proof that an earlier worker of this boot and all its descendants are gone."""
    if earlier.shares_namespace_with(current):
        is_clear = earlier.worker_ticks < current.worker_ticks and _has_no_survivor(earlier)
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


def _has_no_survivor(earlier: Container) -> bool:
    """Return whether no process in this namespace can be a descendant of the earlier worker.

    A scan can miss a process that forks and exits. So no PID may be allocated during two scans: a fork that was
    already in progress during the first is visible in the second.
    """
    last_pid = Path("/proc/sys/kernel/ns_last_pid")
    try:
        before = last_pid.read_text()
        is_clear = not _finds_possible_survivor(earlier) and not _finds_possible_survivor(earlier)
        return is_clear and last_pid.read_text() == before
    except OSError:
        return False


def _finds_possible_survivor(earlier: Container) -> bool:
    """Scan once. Raises OSError."""
    later = [each for each in host.unrelated_processes(earlier.worker_ticks) if not is_own_sentinel(each.pid)]
    if earlier.mount is None:
        return bool(later)
    # Only another container's mount rules a process out. A job can lose its own, for example with chroot.
    return any(_mount_of(each.pid) in {None, earlier.mount} for each in later)
