"""Where tests that sync often keep their files."""

import os
import shutil

_SHARED_MEMORY = "/dev/shm"
_NEEDED_BYTES = 1 << 30


def _is_usable(path):
    """Docker mounts only 64 MiB by default, and forbids executing files there."""
    if not os.access(path, os.W_OK):
        return False
    allows_programs = not os.statvfs(path).f_flag & os.ST_NOEXEC
    return allows_programs and shutil.disk_usage(path).total >= _NEEDED_BYTES


MEMORY_DISK = _SHARED_MEMORY if _is_usable(_SHARED_MEMORY) else None
"""The `dir` of a `TemporaryDirectory`: a file system in memory, or else None for the default."""
