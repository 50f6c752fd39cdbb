"""Identifies where a worker runs, so that a later one can prove that its jobs have stopped."""

from fencepost.worker.engine.linux import host
from fencepost.worker.engine.linux.cgroup import is_confined
from fencepost.worker.engine.linux.pid_namespace import current_container
from fencepost.worker.ledger.lineage import Host


def identify_host(cgroup: str | None = None) -> Host:
    """Return this process's machine, boot and container, with its dedicated cgroup if it has one."""
    return Host(host.machine(), host.boot_id(), cgroup, cgroup is not None and is_confined(), current_container())
