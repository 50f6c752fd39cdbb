"""IANA time zones from the pinned tzdata package, by name and never by path.

zoneinfo would prefer the host's own files, however old. They are used only if the installation links to them, as the
Debian package does, and they are newer. A name is looked up in a list before anything is opened.
"""

import re
import struct
import sys
from collections.abc import Mapping
from contextlib import suppress
from difflib import get_close_matches
from functools import lru_cache
from importlib.resources import files
from io import BytesIO
from pathlib import Path
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

from tzdata import IANA_VERSION  # type: ignore[import-untyped]  # it has no py.typed marker

from fencepost.runner.calendar.errors import SHOWN_CHARS, BadExpression, abbreviate

REJECTED_ZONES: Final = frozenset({"Factory"})  # the zone of an unconfigured host; it would silently act as UTC
_HOST_VERSION: Final = re.compile(r"# version ([0-9]{4})([a-z])\b")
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
    release = _HOST_VERSION.match(index)
    if release is None or release[1] + release[2] <= bundled:
        return None
    files = {name: folder / name for name in _ZONE.findall(index)}
    files |= {alias: folder / target for target, alias in _LINK.findall(index)}
    return HostZones(f"{release[1]}.{ord(release[2]) - ord('a') + 1}", files) if files else None


@lru_cache(maxsize=1)
def _host_zones() -> HostZones | None:
    return newer_host_zones(Path(sys.prefix, "zoneinfo"), IANA_VERSION)


@lru_cache(maxsize=1)
def version() -> str:
    """Return the version of the time zone data, such as `2025.2` for IANA's 2025b."""
    from importlib import metadata  # noqa: PLC0415 - slow to import, and commands do not need it

    return host.version if (host := _host_zones()) else metadata.version("tzdata")


@lru_cache(maxsize=1)
def names() -> frozenset[str]:
    """Return every zone name that is accepted, old aliases included."""
    listed = files("tzdata").joinpath("zones").read_text(encoding="utf-8").split()
    return frozenset(listed).union(host.files if (host := _host_zones()) else ()) - REJECTED_ZONES


def canonical_name(name: str) -> str:
    """Return the IANA spelling of a zone name given in any case. An unknown name is returned unchanged."""
    return _names_by_lower_case().get(name.strip().lower(), name)


@lru_cache(maxsize=1)
def _names_by_lower_case() -> dict[str, str]:
    """Return a cached map from each accepted zone name in lower case to its IANA spelling."""
    return {name.lower(): name for name in sorted(names())}


@lru_cache(maxsize=1024)
def zone(name: str) -> ZoneInfo:
    """Load a zone by its exact name; raises BadExpression, with a suggestion, if it is unknown."""
    if name not in names():
        raise BadExpression("timezone", _unknown_zone_message(name))
    if (host := _host_zones()) and name in host.files:
        with suppress(OSError, ValueError, AssertionError, struct.error):
            if (content := host.files[name].read_bytes()).endswith(b"\n"):  # zoneinfo hangs on a truncated last line
                return ZoneInfo.from_file(BytesIO(content + b"\n"), key=name)
    try:
        with files("tzdata").joinpath("zoneinfo", *name.split("/")).open("rb") as rules:
            return ZoneInfo.from_file(rules, key=name)
    except FileNotFoundError:
        raise BadExpression("timezone", f"the file of timezone {name} is unusable; reinstall tzdata") from None


def _unknown_zone_message(name: str) -> str:
    """Describe an empty or unknown zone name, suggesting the closest known one if any."""
    fix = "write a place, such as Europe/Berlin, or UTC"
    if not name:
        return f"timezone is empty; {fix}"
    folded = _names_by_lower_case()
    # Suggest only places: similar abbreviations are hours apart, and Etc/GMT+2 has the opposite sign of GMT+2.
    places = [each for each, known in folded.items() if "/" in known and not known.startswith("Etc/")]
    wanted = name[:SHOWN_CHARS].casefold()
    near = [wanted] if wanted in folded else get_close_matches(wanted, places, n=1)
    hint = f"did you mean {folded[near[0]]}?" if near else fix
    return f"timezone {abbreviate(name)} is not a known IANA zone; {hint}"
