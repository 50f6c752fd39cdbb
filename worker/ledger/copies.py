"""Ledgers for worker instances that share a credential (`copies = true`). Each instance has a random ID."""

import asyncio
import fcntl
import os
import re
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from fencepost.log import get_logger
from fencepost.worker.errors import DataDirLocked, Unfit
from fencepost.worker.ledger.disk_thread import DiskThread
from fencepost.worker.ledger.file import (
    COPY_LOCK,
    LOCK,
    Backlog,
    UnusedLedger,
    read_backlog,
    read_unused_ledger,
    unusable_directory,
)
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ports import Clock, Randomness
from fencepost.worker.protocol import COPY_PATTERN

DISCARDED: Final = ".discarded-instance"
"""The suffix of an instance's directory while it is being deleted."""
_BITS: Final = 32

_log = get_logger("worker.ledger")


def open_instance(data_dir: Path, *, credential: str, clock: Clock, randomness: Randomness) -> tuple[Ledger, Path]:
    """Open an unused ledger under a shared directory, or create one; return it and its subdirectory.

    Reusing the ledger of an exited process gets its attempts reported. The subdirectory's name is the instance ID, and
    the worker is named `CREDENTIAL/ID`. An unusable ledger is logged and skipped.

    Raises:
        Unfit: the directory is unusable.
    """
    with ExitStack() as held:
        try:
            data_dir.mkdir(mode=0o700, exist_ok=True)
            held.enter_context(_locked(data_dir, fcntl.LOCK_SH))
            known = instance_folders(data_dir)
        except OSError as fault:
            raise unusable_directory(data_dir, fault) from fault
        for folder in held.enter_context(closing(_most_urgent_first(known))):
            try:
                return _open_ledger(folder, credential, clock, randomness), folder
            except DataDirLocked:
                continue
            except Unfit as error:
                _log.warning("skipped an unusable instance ledger; its attempts are not reported", why=str(error))
        while True:
            folder = data_dir / f"{randomness.getrandbits(_BITS):08x}"
            with suppress(DataDirLocked):  # a concurrent start found the new directory and locked it first
                return _open_ledger(folder, credential, clock, randomness), folder


def instance_folders(data_dir: Path) -> list[Path]:
    """Return the instances' subdirectories, sorted. Raises OSError."""
    return sorted(each for each in data_dir.iterdir() if re.fullmatch(COPY_PATTERN, each.name))


def read_unused(folders: Sequence[Path], credential: str) -> dict[Path, UnusedLedger | Unfit] | None:
    """Return the content or fault of this credential's unlocked ledgers; None while an instance is starting. Blocks."""
    found: dict[Path, UnusedLedger | Unfit] = {}
    with exclude_starts(folders[0].parent) as is_alone:
        if not is_alone:
            return None
        for folder in folders:
            try:
                if (content := read_unused_ledger(folder, f"{credential}/{folder.name}")) is not None:
                    found[folder] = content
            except Unfit as fault:
                found[folder] = fault
    return found


async def open_unused(
    folder: Path, credential: str, clock: Clock, randomness: Randomness, *, adopts: bool = False
) -> Ledger | None:
    """Open an instance's ledger; None if another is starting or, unless the caller `adopts` it, it has unreported rows.

    It opens in a thread, because it syncs. If cancelled, this closes the ledger once it is open.

    Raises:
        Unfit, OSError: it is in use or unusable.
    """
    open_it = partial(_open_unused, folder, credential, clock, randomness, adopts=adopts)
    opening = asyncio.get_running_loop().run_in_executor(None, open_it)
    try:
        return await asyncio.shield(opening)
    except asyncio.CancelledError:
        with suppress(Unfit, OSError):
            if (ledger := await opening) is not None:
                await ledger.aclose()
        raise


def _open_unused(folder: Path, credential: str, clock: Clock, randomness: Randomness, *, adopts: bool) -> Ledger | None:
    with exclude_starts(folder.parent) as is_locked:
        if not is_locked or not _is_instance(folder) or (not adopts and read_backlog(folder) is Backlog.UNREPORTED):
            return None
        ledger = _open_ledger(folder, credential, clock, randomness)
        if not adopts and ledger.unanswered_count:  # its process exited between the two checks
            ledger.close()
            return None
        return ledger


def _is_instance(folder: Path) -> bool:
    """Return whether a directory has a ledger, or only the locks of a start that was killed before it created one."""
    if folder.is_symlink() or not folder.is_dir():
        return False
    names = {each.name for each in folder.iterdir()}
    return "ledger.db" in names or names - {LOCK} == {COPY_LOCK}


def discard_instance(folder: Path) -> bool:
    """Rename a directory whose ledger the caller has locked, so that no instance takes it; False if one is starting."""
    with exclude_starts(folder.parent) as is_locked:
        if is_locked:
            folder.rename(folder.with_suffix(DISCARDED))
        return is_locked


def exclude_starts(data_dir: Path) -> AbstractContextManager[bool]:
    """Make starting instances wait for the block. Yields False, without waiting, if the lock is taken."""
    return _locked(data_dir, fcntl.LOCK_EX | fcntl.LOCK_NB)


@contextmanager
def reserve_across_exec(folder: Path) -> Iterator[list[int]]:
    """Keep other instances from taking or pruning a ledger, and yield the descriptors for `release_reservation`.

    The locks survive execve(2). There are none where directories cannot be locked.
    """
    with ExitStack() as held:
        descriptors = []
        with suppress(OSError):
            descriptors = [_lock(held, folder.parent, fcntl.LOCK_SH), _lock(held, folder, fcntl.LOCK_EX)]
        for each in descriptors:
            os.set_inheritable(each, True)  # noqa: FBT003 - positional only
        yield descriptors


def release_reservation(descriptors: Iterable[int]) -> None:
    """Release the locks of `reserve_across_exec` in the new program."""
    for each in descriptors:
        fcntl.flock(each, fcntl.LOCK_UN)


@contextmanager
def _locked(data_dir: Path, mode: int) -> Iterator[bool]:
    """Lock the shared directory, and yield whether that succeeded.

    Starting instances share the lock. Pruning therefore never makes one skip a ledger that has attempts to report, or
    take one that is being deleted. Where directories cannot be locked, nothing is pruned or adopted.
    """
    with ExitStack() as held:
        is_locked = False
        with suppress(OSError):
            _lock(held, data_dir, mode)
            is_locked = True
        yield is_locked


def _most_urgent_first(folders: Iterable[Path]) -> Generator[Path, None, None]:
    """Yield the ledgers in the order of `Backlog`, each in its turn: there may be fewer processes than ledgers."""
    lost, others = [], []
    for folder in folders:
        with _turn(folder, fcntl.LOCK_EX):
            match read_backlog(folder):
                case Backlog.UNREPORTED:
                    yield folder  # at once, because a start of a release before 0.4 may have skipped it just now
                case Backlog.LOST:
                    lost.append(folder)
                case Backlog.NONE:
                    others.append(folder)
    for folder in lost:
        with _turn(folder, fcntl.LOCK_EX):
            yield folder
    for folder in others:  # any of these will do, so a start does not queue behind the others
        with _turn(folder, fcntl.LOCK_EX | fcntl.LOCK_NB) as is_free:
            if is_free:
                yield folder


@contextmanager
def _turn(folder: Path, mode: int) -> Iterator[bool]:
    """Lock an instance's directory while a start inspects or opens its ledger; yield False if another has the lock.

    Inspecting a ledger locks it briefly, so a concurrent start would otherwise skip it as being in use.
    """
    with ExitStack() as held:
        is_free = True
        try:
            _lock(held, folder, mode)
        except OSError as fault:  # opening the ledger reports any other fault
            is_free = not isinstance(fault, BlockingIOError)
        yield is_free


def _lock(held: ExitStack, folder: Path, mode: int) -> int:
    """Lock a directory until `held` is closed, and return its descriptor. Raises OSError."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    held.callback(os.close, descriptor)
    fcntl.flock(descriptor, mode)
    held.callback(fcntl.flock, descriptor, fcntl.LOCK_UN)  # closing is not enough if the application has forked
    return descriptor


def _open_ledger(folder: Path, credential: str, clock: Clock, randomness: Randomness) -> Ledger:
    """Open and lock the ledger of the worker instance named `credential/<folder name>`."""
    name = f"{credential}/{folder.name}"
    return Ledger.open(folder, worker=name, clock=clock, randomness=randomness, is_copy=True, runner=DiskThread)
