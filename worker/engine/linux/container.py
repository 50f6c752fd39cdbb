"""The identity of a container. Unlike `pid_namespace`, which reads it, this can be imported on any system."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Container:
    """The PID namespace of a worker. Its fields are stored in the ledger, and compare only within one boot.

    Attributes:
        namespace: its inode number, which the kernel reuses once the namespace is destroyed.
        init_ticks: when its PID 1 started, in clock ticks since boot.
        worker_ticks: when the worker started, in clock ticks since boot.
        name: the pod UID and container name, if the namespace belongs to one Kubernetes container.
        instance: distinguishes the starts of that container.
        mount: if a pod's containers share the namespace, the kubelet's mount for this start of the worker's container.
            None if its processes could enter another container.
    """

    namespace: int
    init_ticks: int
    worker_ticks: int
    name: str | None = None
    instance: str | None = None
    mount: str | None = None

    def shares_namespace_with(self, other: Container) -> bool:
        """Return whether both are one PID namespace, and not merely one inode number that was reused."""
        return (self.namespace, self.init_ticks) == (other.namespace, other.init_ticks)
