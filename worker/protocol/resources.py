"""What a worker reports about resources that can run out."""

from typing import Annotated

from msgspec import Meta, Struct

Amount = Annotated[int, Meta(ge=0, le=2**53 - 1)]


class Resources(Struct, frozen=True, gc=False):
    """A worker's remaining resources, for warnings only. Each is null if it is unknown or unlimited.

    Attributes:
        free_mib: in its data directory.
        free_inodes: in its data directory.
        certificate_ends_ms: when the certificate that its next start will use expires.
    """

    free_mib: Amount | None = None
    free_inodes: Amount | None = None
    certificate_ends_ms: Amount | None = None
