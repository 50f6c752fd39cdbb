"""systemd unit names and the places where their files are looked up, as in systemd.unit(5). Pure."""

import re
from typing import Final

_NAME: Final = re.compile(r"[\w:.\\@-]{1,255}", re.ASCII)
_SYSTEM_PATH: Final = tuple(f"/{base}/systemd/system" for base in ("etc", "run", "usr/local/lib", "usr/lib", "lib"))


def is_valid(name: str) -> bool:
    """Return whether systemd would load a file of this name; `a (1).timer` is not a unit."""
    return _NAME.fullmatch(name) is not None


def split(name: str) -> tuple[str, str, str]:
    """Return prefix, instance and type: `a@x.timer` gives `a`, `x` and `timer`."""
    stem, _, kind = name.rpartition(".")
    prefix, _, instance = stem.partition("@")
    return prefix, instance, kind


def template_of(name: str) -> str:
    """Return the template of an instance. Other names are returned unchanged."""
    prefix, instance, kind = split(name)
    return f"{prefix}@.{kind}" if instance else name


def drop_in_names(name: str) -> list[str]:
    """Return each NAME whose `NAME.d` directory applies to a unit, most specific first."""
    prefix, instance, kind = split(name)
    groups = [prefix[: i + 1] for i in range(len(prefix) - 2, 0, -1) if prefix[i] == "-"]
    names = [name, template_of(name), *(f"{group}.{kind}" for group in groups)]
    if instance:
        names += [f"{group}@{each}.{kind}" for group in groups for each in (instance, "")]
    return [*dict.fromkeys(names), kind]


def search_path(directory: str) -> list[str]:
    """Return all system unit directories of the same tree if `directory` is one of them, otherwise only itself."""
    suffix = next((each for each in _SYSTEM_PATH if directory.endswith(each)), None)
    return [directory.removesuffix(suffix) + each for each in _SYSTEM_PATH] if suffix else [directory]


def precedence(directory: str) -> int:
    """Return the position of a directory in the system search path, or 0 if it is not there; lower wins."""
    return next((i for i, each in enumerate(_SYSTEM_PATH) if directory.endswith(each)), 0)
