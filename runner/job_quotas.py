"""The job quota of each namespace, from a voter's configuration and the size of its disk (docs/reference/jobs.md)."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

from fencepost.runner.checkpoint.ops.job_ops import FIXED_QUOTA, JobQuota
from fencepost.runner.settings import ANY_NAMESPACE, JobQuotaForm

DISK_BYTES_PER_JOB: Final = 8 << 10
"""A job takes about half of this besides its arguments, so that one namespace cannot fill the disk by default."""
DISK_BYTES_PER_ARGUMENT_BYTE: Final = 8


@dataclass(frozen=True, slots=True)
class JobQuotas:
    """Decides each namespace's quota.

    Attributes:
        configured: by namespace or `ANY_NAMESPACE`.
        disk_bytes: returns the size of the data directory's file system.
    """

    configured: Mapping[str, JobQuotaForm] = field(default_factory=dict)
    disk_bytes: Callable[[], int] = int

    def of(self, namespace: str) -> JobQuota:
        """Return the limits of the namespace's entry, else those of `ANY_NAMESPACE`, else a share of the disk."""
        disk_bytes = self.disk_bytes()
        jobs = max(FIXED_QUOTA.jobs, disk_bytes // DISK_BYTES_PER_JOB)
        size = max(FIXED_QUOTA.size, disk_bytes // DISK_BYTES_PER_ARGUMENT_BYTE)
        for name in (ANY_NAMESPACE, namespace):
            form = self.configured.get(name, JobQuotaForm())
            jobs, size = jobs if form.jobs is None else form.jobs, size if form.mib is None else form.mib << 20
        return JobQuota(jobs, size)
