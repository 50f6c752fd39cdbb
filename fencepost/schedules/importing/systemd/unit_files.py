"""Parses systemd unit files and merges templates and drop-ins, as in systemd.syntax(7) and systemd.unit(5). Pure."""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Final

from fencepost.errors import InputError
from fencepost.schedules.importing.job import Untranslatable
from fencepost.schedules.importing.limits import MAX_LINE_CHARS, MAX_VALUES, check_limit, split_lines
from fencepost.schedules.importing.systemd import unit_names

Setting = tuple[str, str, str]
"""Section, key and value. A line that is not an assignment has an empty key."""

_HEADER: Final = re.compile(
    r"# (/(?:.*/)?(?:[^/\s]+\.(?:timer|service)|(?:[^/\s]+\.)?(?:timer|service)\.d/[^/]+\.conf))"
)
_TRUE: Final = frozenset({"1", "yes", "y", "true", "t", "on"})
FALSE: Final = frozenset({"0", "no", "n", "false", "f", "off"})


@dataclass(frozen=True)
class Unit:
    """A unit file merged with its drop-ins. Specifiers are not expanded."""

    name: str
    path: str
    settings: list[Setting]

    def assignments(self, section: str, *keys: str) -> list[tuple[str, str]]:
        """Return the section's (key, value) pairs for `keys`, in order; an empty value discards all earlier pairs."""
        assigned: list[tuple[str, str]] = []
        for in_section, key, value in self.settings:
            if in_section == section and key in keys:
                if value:
                    assigned.append((key, value))
                else:
                    assigned.clear()
        return assigned

    def values(self, section: str, *keys: str) -> list[str]:
        """Return the effective values of a list directive."""
        return [value for _, value in self.assignments(section, *keys)]

    def value(self, section: str, *keys: str) -> str:
        """Return the effective value of a single-valued directive, or ""."""
        return next(reversed(self.values(section, *keys)), "")

    def is_true(self, section: str, key: str) -> bool:
        """Return whether a boolean directive is enabled."""
        return self.value(section, key).lower() in _TRUE

    def has_section(self, section: str) -> bool:
        """Return whether the section contains any directive."""
        return any(in_section == section for in_section, _, _ in self.settings)


class UnitFiles:
    """An index of unit files and drop-ins. The first of several unit files with the same name wins."""

    def __init__(self, files: Mapping[str, str], aliases: Mapping[str, list[str]]) -> None:
        """Parse the files, keyed by path, into units and drop-ins. The first unit of each name wins."""
        self._units: dict[str, Unit] = {}
        self._drop_ins: dict[str, list[tuple[PurePosixPath, list[Setting]]]] = defaultdict(list)
        self._aliases = aliases
        self._merged_settings = 0
        for name, text in files.items():
            path, settings = PurePosixPath(name), list(_parse_settings(text))
            if path.suffix == ".conf":
                self._drop_ins[path.parent.name.removesuffix(".d")].append((path, settings))
            else:
                self._units.setdefault(path.name, Unit(path.name, name, settings))

    def timers(self) -> list[str]:
        """Return the names of units that end in `.timer` or have a [Timer] section; "" for one without a file name."""
        return [name for name, unit in self._units.items() if name.endswith(".timer") or unit.has_section("Timer")]

    def configured_instances(self) -> list[str]:
        """Return the timer instances that have their own drop-ins."""
        return [name for name in self._drop_ins if name.endswith(".timer") and unit_names.split(name)[1]]

    def unmerged_aliases(self, name: str) -> list[str]:
        """Return the unit's aliases that have drop-ins, which `load` does not apply."""
        aliases = self._aliases.get(name) or self._aliases.get(unit_names.template_of(name), [])
        return [alias for alias in aliases if alias in self._drop_ins]

    def load(self, name: str) -> Unit | None:
        """Return a unit merged with its drop-ins; None without a file. Raises `Untranslatable` if masked or misnamed.

        An instance falls back to its template.
        Merged directives count toward a limit, beyond which it raises InputError.
        """
        if name and not unit_names.is_valid(name):
            raise Untranslatable(f"invalid unit name {name!r}")
        unit = self._units.get(name) or self._units.get(unit_names.template_of(name))
        if unit is None:
            return None
        if not unit.settings:
            raise Untranslatable(f"{name} is masked or empty")
        # Drop-ins apply in file name order. Among equal file names only the one with the highest precedence applies.
        candidates = sorted(
            (path.name, "." not in owner, unit_names.precedence(str(path.parent.parent)), rank, settings)
            for rank, owner in enumerate(unit_names.drop_in_names(name))
            for path, settings in self._drop_ins.get(owner, ())
        )
        chosen: dict[str, list[Setting]] = {}
        for candidate in candidates:
            chosen.setdefault(candidate[0], candidate[-1])
        merged = [*unit.settings, *(setting for settings in chosen.values() for setting in settings)]
        self._merged_settings += len(merged) + len(candidates)
        check_limit(self._merged_settings, MAX_VALUES, "directives after merging drop-ins")
        return Unit(name, unit.path, merged)


def split_listing(text: str) -> dict[str, str]:
    """Split `systemctl cat` output into files by path. Text before the first header has the path "".

    Raises:
        InputError: the boundaries between units are ambiguous.
    """
    parts: list[tuple[str, list[str]]] = [("", [])]
    for line in split_lines(text):
        path, lines = parts[-1]
        is_first_line = bool(path) and not lines  # many units start with their own path as a comment
        if not is_first_line and (header := _HEADER.fullmatch(line.rstrip())):
            parts.append((header[1], []))
        else:
            lines.append(line)
    seen: dict[str, str] = {}
    advice = "import their directory or the output of `systemctl cat`"
    for path, lines in parts:
        counts = [sum(line.strip() == section for line in lines) for section in ("[Timer]", "[Service]")]
        if max(counts) > 1 and (min(counts) or not path):
            raise InputError(f"several units are joined without their file names; {advice}")
        name, content = path if path.endswith(".conf") else path.rpartition("/")[2], "\n".join(lines).strip()
        if seen.setdefault(name, content) != content:
            raise InputError(f"two different units are named {name}; {advice}")
    return {path: "\n".join(lines) for path, lines in parts}


def _parse_settings(text: str) -> Iterator[Setting]:
    """Yield (section, key, value) per setting, joining continued lines; a line without `=` has an empty key."""
    section = continued = ""
    for raw in [*split_lines(text), ""]:
        if raw.lstrip().startswith(("#", ";")):
            continue
        line = continued + raw
        if (len(line) - len(line.rstrip("\\"))) % 2:
            continued = line[:-1] + " "
            check_limit(len(continued), MAX_LINE_CHARS, "characters per line")
            continue
        continued, line = "", line.strip()
        key, equals, value = line.partition("=")
        if line.startswith("[") and line.endswith("]"):
            section = line[1:-1]
        elif line:
            yield (section, key.strip(), value.strip()) if equals else (section, "", line)
