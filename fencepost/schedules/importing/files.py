"""Reads import sources from disk and writes multi-file output."""

import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from fencepost.errors import Failure, InputError
from fencepost.schedules.importing.job import Source
from fencepost.schedules.importing.limits import MAX_INPUT_BYTES, check_limit
from fencepost.schedules.importing.systemd import unit_names
from fencepost.text import NotText, decode_text

STDIN = Path("-")


def read_source(path: Path, *, system: bool = False, encoding: str | None = None) -> Source:
    """Read a file, standard input (`-`), a timer with its related units, or a directory.

    Args:
        system: a directory without timers contains system crontabs.
        encoding: of a single file without a byte order mark; None for UTF-8.

    Raises:
        InputError: the input is unreadable, too large, a directory of unknown content, or several files and
            has an `encoding`.
    """
    reader = _Reader(encoding or "UTF-8")
    try:
        if encoding and path != STDIN and (path.is_dir() or path.suffix == ".timer"):
            raise InputError(
                f"{path}: --encoding would also convert the files that are UTF-8; import the one file that needs it,"
                " or its `systemctl cat`"
            )
        if path.suffix == ".timer" and (path.exists() or path.with_name(unit_names.template_of(path.name)).exists()):
            return _read_units(path.absolute().parent, [path.name], reader)
        if path == STDIN or not path.is_dir():
            return Source({"": reader.read(path)})
        timers = [each.name for each in _timer_files(path)]
        if timers:
            return _read_units(path.absolute(), timers, reader)
        if system:
            return Source({str(each): reader.read(each) for each in sorted(path.glob("[!.]*")) if each.is_file()})
    except OSError as error:
        raise InputError(f"{error.filename or path}: {error.strerror}") from error
    raise InputError(
        f"{path}: no .timer files found; pass --system for a directory of system crontabs such as /etc/cron.d, "
        "or import user crontabs one at a time, each with its own --namespace"
    )


def is_system_crontab(path: Path) -> bool:
    """Return whether the path is `cron.d` or a file in it, under any root; these have a user column."""
    return "cron.d" in path.absolute().parts[-2:]


def write_into(folder: Path, texts: Sequence[str]) -> None:
    """Create `folder` and write the texts into it as `schedules-1.toml`, `schedules-2.toml` and so on.

    Raises:
        Failure: the directory exists or cannot be written.
    """
    try:
        folder.mkdir()
        for number, text in enumerate(texts, 1):
            (folder / f"schedules-{number}.toml").write_text(text + "\n", encoding="utf-8")
    except OSError as error:
        raise Failure(f"{error.filename or folder}: {error.strerror}; specify a new directory") from error


class _Reader:
    """Reads files against one shared size limit."""

    def __init__(self, encoding: str) -> None:
        """Raise InputError unless Python has a text encoding of that name."""
        try:
            "".encode(encoding)
        except (LookupError, UnicodeError) as error:
            raise InputError(f"unknown --encoding {encoding!r}; examples: latin-1, cp1251, shift_jis") from error
        self._encoding, self._total = encoding, 0

    def read(self, path: Path) -> str:
        """Return a file or standard input with Unix line endings. Its bytes count toward the whole import's limit.

        Invalid bytes become `UNDECODED`, which matters only where it reaches a job.
        """
        if path == STDIN:
            raw = sys.stdin.buffer.read(MAX_INPUT_BYTES + 1)
        else:
            with path.open("rb") as file:
                raw = file.read(MAX_INPUT_BYTES + 1)
        self._total += len(raw)
        try:
            check_limit(self._total, MAX_INPUT_BYTES, "bytes")
            text = decode_text(raw, self._encoding, errors="replace")
        except NotText as error:
            advice = "or name its encoding, as in --encoding utf-16-le"
            raise InputError(f"{path}:{error.line}: {error}, {advice}") from error
        except (InputError, UnicodeError) as error:  # a few codecs, such as punycode, report no position
            raise InputError(f"{path}: {error}") from error
        text = text.replace("\r\r\n", "\n").replace("\r\n", "\n")
        return text if "\n" in text else text.replace("\r", "\n")


def _timer_files(folder: Path) -> Iterator[Path]:
    """Yield the timers defined or enabled in a directory. Aliases are omitted, or their job would run twice."""
    for path in sorted([*folder.glob("*.timer"), *folder.glob("*.wants/*.timer")]):
        if unit_names.is_valid(path.name) and not _alias_target(path, folder):
            yield path


def _alias_target(path: Path, folder: Path) -> str | None:
    """Return the name of the unit that the symlink `path` points to, if that is in `folder`'s search path.

    Returns None otherwise, and for a link to a unit of the same name or to its own template.
    """
    target = path.readlink().name if path.is_symlink() else path.name
    if target in {path.name, unit_names.template_of(path.name)}:
        return None
    exists = any(Path(each, target).is_file() for each in unit_names.search_path(str(folder.absolute())))
    return target if exists else None


def _read_units(folder: Path, timers: list[str], reader: _Reader) -> Source:
    """Read every timer, service and drop-in in `folder`'s search path, in order of precedence, with their aliases.

    Selects `timers` and their enabled instances. A service's `.wants` and `.requires` links become drop-ins.
    """
    files: dict[str, str] = {}
    enabled: list[str] = []
    aliases: dict[str, list[str]] = {}
    for directory in map(Path, unit_names.search_path(str(folder))):
        for pattern in ("*.timer", "*.service", "*timer.d/[!.]*.conf", "*service.d/[!.]*.conf"):
            for path in sorted(directory.glob(pattern)):
                if path.is_file():
                    files[str(path)] = reader.read(path)
                elif path.is_char_device():  # masked by a link to /dev/null
                    files[str(path)] = ""
                if target := _alias_target(path, directory):
                    aliases.setdefault(path.name, []).append(target)
                    aliases.setdefault(target, []).append(path.name)
        for key in ("Wants", "Requires"):
            for link in sorted(directory.glob(f"*.service.{key.lower()}/*")):
                files[f"{link.parent.with_suffix('.d')}/{link.name}.conf"] = f"[Unit]\n{key}={link.name}"
        enabled += [each.name for each in _timer_files(directory)]
    selected = set(timers)
    selected |= {name for name in enabled if unit_names.template_of(name) in selected}
    return Source(files, tuple(sorted(selected)), aliases)
