"""Corrupts one byte at a time and checks that each change is detected or harmless.

`python -m tests.explore.changed_bytes.sweep COUNT [SEED]` tests COUNT random bytes (`make sweep BYTES=20000`).
`... one KIND FILE OFFSET MASK` replays one case.
"""

import os
import shutil
import sys
import tempfile
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Protocol

from tests.explore.changed_bytes.backup import BackupFolder
from tests.explore.changed_bytes.verdict import Fate, Verdict
from tests.explore.changed_bytes.voter import VoterFolder
from tests.explore.changed_bytes.worker import WorkerFolder
from tests.explore.raft_faults.fuzz import quiet
from tests.support.memory_disk import MEMORY_DISK


class Kind(Protocol):
    """One kind of folder, and the process that is started on it."""

    def make(self, folder: Path, copy: Callable[[], None]) -> None:
        """Populate `folder` and call `copy` when it is in the state to test."""
        ...

    def resume(self, folder: Path) -> Any:
        """Run the process on a folder and return its final state."""
        ...

    def classify(self, folder: Path, baseline: Any) -> Verdict:
        """Run on a corrupted folder and compare with `baseline`, the uncorrupted result."""
        ...


KINDS: Mapping[str, Kind] = {
    "voter-killed": VoterFolder(voters=3, killed=True, compacted=False),
    "voter-stopped": VoterFolder(voters=3, killed=False, compacted=False),
    "voter-compacted": VoterFolder(voters=3, killed=True, compacted=True),
    "lone-killed": VoterFolder(voters=1, killed=True, compacted=False),
    "lone-compacted": VoterFolder(voters=1, killed=False, compacted=True),
    "worker-killed": WorkerFolder(killed=True),
    "worker-stopped": WorkerFolder(killed=False),
    "backup": BackupFolder(),
}


@dataclass(frozen=True)
class Byte:
    """A byte to corrupt by XOR with `mask`."""

    kind: str
    file: str
    offset: int
    mask: int

    def __str__(self) -> str:
        return f"{self.kind} {self.file} {self.offset} {self.mask}"


class Sweep:
    """Builds one data folder and tests corrupted copies of it."""

    def __init__(self, name: str, home: Path) -> None:
        self.name, self._kind, self._home = name, KINDS[name], home
        left = home / "left"
        self._kind.make(home / "made", lambda: _copy(home / "made", left))
        self.files = {
            str(path.relative_to(left)): path.read_bytes() for path in sorted(left.rglob("*")) if path.is_file()
        }
        with self._folder({}) as folder:
            self._baseline = self._kind.resume(folder)

    def random_bytes(self, random: Random) -> Iterator[Byte]:
        """Yield random corruptions indefinitely, cycling through the files."""
        names = [name for name, content in self.files.items() if content]
        while True:
            for name in names:
                mask = random.choice((1 << random.randrange(8), random.randint(1, 255)))
                yield Byte(self.name, name, random.randrange(len(self.files[name])), mask)

    def classify(self, byte: Byte) -> Verdict:
        """Run on a copy of the folder with one byte corrupted. An unexpected exception counts as harm."""
        content = bytearray(self.files[byte.file])
        content[byte.offset] ^= byte.mask
        with self._folder({byte.file: bytes(content)}) as folder:
            try:
                return self._kind.classify(folder, self._baseline)
            except Exception as error:  # noqa: BLE001 - any unexpected error is harmful
                where = traceback.extract_tb(error.__traceback__)[-1]
                return Verdict(Fate.HARM, f"it ends by {error!r} at {where.filename}:{where.lineno}")

    @contextmanager
    def _folder(self, changed: Mapping[str, bytes]) -> Iterator[Path]:
        """Yield a temporary copy of the data folder with the `changed` files replaced."""
        folder = self._home / "tried"
        for name, content in {**self.files, **changed}.items():
            path = folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
        try:
            yield folder
        finally:
            shutil.rmtree(folder)


def _copy(folder: Path, to: Path) -> None:
    """Copy a folder without SQLite's shared-memory files."""
    shutil.copytree(folder, to, ignore=shutil.ignore_patterns("*-shm"))


@contextmanager
def open_sweep(name: str) -> Iterator[Sweep]:
    """Yield a sweep for one kind of folder, on tmpfs if available."""
    with tempfile.TemporaryDirectory(dir=MEMORY_DISK) as home:
        yield Sweep(name, Path(home))


def replay_line(byte: Byte) -> str:
    """Return the command that replays a case."""
    return f".venv/bin/python -m tests.explore.changed_bytes.sweep one {byte}"


def sweep_bytes(name: str, count: int, seed: int) -> tuple[Counter[Fate], list[str]]:
    """Test `count` corruptions; return outcome counts and descriptions of the harmful cases."""
    fates, harm = Counter[Fate](), []
    with open_sweep(name) as sweep:
        for byte, _ in zip(sweep.random_bytes(Random(f"{name}/{seed}")), range(count), strict=False):
            verdict = sweep.classify(byte)
            fates[verdict.fate] += 1
            if verdict.fate is Fate.HARM:
                harm.append(f"{byte}: {verdict.why}\n  replay: {replay_line(byte)}")
    return fates, harm


def main(count: int, seed: int) -> int:
    began, parts, bad = time.monotonic(), 8, 0
    each = -(-count // (len(KINDS) * parts))
    with ProcessPoolExecutor(os.cpu_count(), initializer=quiet) as pool:
        for name in KINDS:
            fates = Counter[Fate]()
            for found, harm in pool.map(partial(sweep_bytes, name, each), range(parts * seed, parts * (seed + 1))):
                fates += found
                bad += len(harm)
                for line in harm[:5]:
                    print(line, flush=True)
            print(f"{name}: " + ", ".join(f"{fates[fate]} {fate.value}" for fate in Fate), flush=True)
    print(f"{each * parts * len(KINDS)} bytes changed, {bad} did harm, {time.monotonic() - began:.0f} s")
    return 1 if bad else 0


def show(kind: str, file: str, offset: str, mask: str) -> int:
    with open_sweep(kind) as sweep:
        verdict = sweep.classify(Byte(kind, file, int(offset), int(mask)))
    print(f"{verdict.fate.value}: {verdict.why}")
    return 1 if verdict.fate is Fate.HARM else 0


if __name__ == "__main__":
    if sys.argv[1] == "one":
        sys.exit(show(*sys.argv[2:]))
    sys.exit(main(int(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else 0))
