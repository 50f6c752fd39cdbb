"""The host's time zone database, which a packaged installation prefers once it is newer than the bundled one."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

_VERSION: Final = re.compile(r"# version ([0-9]{4})([a-z])\b")
_NAME: Final = r"[A-Za-z][\w+-]*(?:/[\w+-]+)*"
_ZONE: Final = re.compile(rf"^Z ({_NAME}) ", re.MULTILINE | re.ASCII)
_LINK: Final = re.compile(rf"^L ({_NAME}) ({_NAME}) *$", re.MULTILINE | re.ASCII)


class HostZones(NamedTuple):
    """A time zone database.

    Attributes:
        version: as the tzdata package numbers it, such as `2025.2` for 2025b.
        files: by zone name. An alias has its zone's file, because Debian 13 packages the old aliases separately.
    """

    version: str
    files: Mapping[str, Path]


def newer_host_zones(folder: Path, bundled: str) -> HostZones | None:
    """Return the database in `folder`; None if it is missing, unreadable or not newer than the IANA release `bundled`."""
    try:
        index = (folder / "tzdata.zi").read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None
    release = _VERSION.match(index)
    if release is None or release[1] + release[2] <= bundled:
        return None
    files = {name: folder / name for name in _ZONE.findall(index)}
    files |= {alias: folder / target for target, alias in _LINK.findall(index)}
    return HostZones(f"{release[1]}.{ord(release[2]) - ord('a') + 1}", files) if files else None
