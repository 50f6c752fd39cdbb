"""The job quota of each namespace, from a voter's configuration and the size of its disk (docs/reference/jobs.md)."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Annotated, Final

from msgspec import Meta, Struct

from fencepost.runner.checkpoint.ops.job_ops import FIXED_QUOTA, JobQuota

ANY_NAMESPACE: Final = "*"
DISK_BYTES_PER_JOB: Final = 8 << 10
"""A job takes about half of this besides its arguments, so that one namespace cannot fill the disk by default."""
DISK_BYTES_PER_ARGUMENT_BYTE: Final = 8

_Limit = Annotated[int, Meta(ge=0, le=10**12)]


class JobQuotaForm(Struct, frozen=True, forbid_unknown_fields=True):
    """An entry of `[job_quota]`: the number of retained jobs, and the size of their targets."""

    jobs: _Limit | None = None
    mib: _Limit | None = None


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
