"""Read the mutant definitions and apply them to a copy of the checkout."""

import shutil
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.util import cache_from_source
from pathlib import Path

ROOT = Path(__file__).parents[3]
COPIED = (
    "cluster",
    "fencepost",
    "runner",
    "worker",
    "tests",
    "docs",
    "contracts",
    "deploy",
    "examples",
    "sdk",
    "bench",
)


@dataclass(frozen=True)
class Edit:
    """`find`, which occurs once in `file`, becomes `put`."""

    file: str
    find: str
    put: str


@dataclass(frozen=True)
class Fault:
    """A mutant: the removal of one guard.

    Attributes:
        breaks: the `invariant N`, `guarantee N` or `hazard N` that fails without the guard.
        edits: usually one; several where redundant guards must all be removed.
        walk: the walk of the exhaustive search that must find a violation.
        plans: the kind of plans that the simulator draws.
        seed: a simulator seed to try first.
        left: why the simulator cannot find the mutant; None if it must.
        test: a file or `file::function` below `tests/` that must fail.
    """

    name: str
    breaks: str
    edits: tuple[Edit, ...]
    walk: str | None = None
    plans: str = "faults"
    seed: int | None = None
    left: str | None = None
    test: str | None = None


def read_faults(package: str) -> list[Fault]:
    listed = tomllib.loads((Path(__file__).parent / f"{package}.toml").read_text())
    return [_fault(**each) for each in listed["fault"]]


def _fault(
    *,
    name: str,
    breaks: str,
    also: Sequence[Mapping[str, str]] = (),
    walk: str | None = None,
    plans: str = "faults",
    seed: int | None = None,
    left: str | None = None,
    test: str | None = None,
    **edit: str,
) -> Fault:
    """Build a mutant from one `[[fault]]` table."""
    return Fault(name, breaks, tuple(Edit(**each) for each in (edit, *also)), walk, plans, seed, left, test)


def misfits(fault: Fault) -> list[str]:
    """Describe each edit whose search text does not occur exactly once in its file."""
    found = [(edit, (ROOT / edit.file).read_text().count(edit.find)) for edit in fault.edits]
    return [f"its text occurs {times} times in {edit.file}" for edit, times in found if times != 1]


def copy_checkout(home: Path) -> None:
    """Copy the checkout into an empty directory. Cached bytecode is copied too, which saves most of a check's time."""
    for name in COPIED:
        shutil.copytree(ROOT / name, home / name, symlinks=True)
    for name in ("pyproject.toml", "README.md"):
        shutil.copy(ROOT / name, home)


@contextmanager
def mutated(fault: Fault, home: Path) -> Iterator[None]:
    """Apply a mutant to a copy of the checkout for the duration of the block."""
    originals = {home / edit.file: (home / edit.file).read_text() for edit in fault.edits}
    for edit in fault.edits:
        path = home / edit.file
        _rewrite(path, path.read_text().replace(edit.find, edit.put))
    try:
        yield
    finally:
        for path, text in originals.items():
            _rewrite(path, text)


def _rewrite(path: Path, text: str) -> None:
    """Overwrite a source file and delete its cached bytecode."""
    path.write_text(text)
    # Python would reuse the bytecode after an edit of the same size within the same second.
    Path(cache_from_source(str(path))).unlink(missing_ok=True)
