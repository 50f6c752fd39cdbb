"""Facts about the importing host: its time zone, accounts and programs."""

import pwd
import shutil
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from zoneinfo import available_timezones


def timezone(environ: Mapping[str, str], etc: Path = Path("/etc")) -> str | None:
    """Return the IANA name of the host's time zone, or None if it is unknown."""
    zones = available_timezones()
    name = next((name for name in _timezones(environ, etc) if name in zones), None)
    return "UTC" if name == "Etc/UTC" else name


def _timezones(environ: Mapping[str, str], etc: Path) -> Iterator[str]:
    """Yield unvalidated zone names from $TZ, the /etc/localtime link and /etc/timezone, in that order."""
    yield environ.get("TZ", "").removeprefix(":").rpartition("/zoneinfo/")[2]
    with suppress(OSError):
        yield str((etc / "localtime").readlink()).rpartition("zoneinfo/")[2]
    with suppress(OSError, UnicodeDecodeError):
        yield (etc / "timezone").read_text(encoding="utf-8").strip()


def is_user(word: str) -> bool:
    """Return whether an account of this name exists."""
    with suppress(KeyError, ValueError):
        return bool(pwd.getpwnam(word))
    return False


def is_program(word: str) -> bool:
    """Return whether a program of this name is on the PATH."""
    return shutil.which(word) is not None
