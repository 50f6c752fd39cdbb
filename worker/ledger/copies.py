"""Ledgers for worker instances that share a credential (`copies = true`). Each instance has a random ID."""

import asyncio
import fcntl
import os
import re
import time
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from fencepost.log import get_logger
from fencepost.worker.errors import DataDirLocked, Unfit
from fencepost.worker.ledger import loans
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
    the worker is named `CREDENTIAL/ID`. An unusable ledger is logged and skipped. Blocks while a borrower closes it.

    Raises:
        Unfit: the directory is unusable.
    """
    with closing(try_instances(data_dir, credential=credential, clock=clock, randomness=randomness)) as tries:
        while (opened := next(tries)) is None:
            time.sleep(loans.RECALL_CHECK_S)
        return opened


def try_instances(
    data_dir: Path, *, credential: str, clock: Clock, randomness: Randomness
) -> Generator[tuple[Ledger, Path] | None, None, None]:
    """Yield None for each wait of `open_instance`, and then its result. The caller must then close the generator."""
    with ExitStack() as held:
        try:
            data_dir.mkdir(mode=0o700, exist_ok=True)
            held.enter_context(_locked(data_dir, fcntl.LOCK_SH))
            known = instance_folders(data_dir)
        except OSError as fault:
            raise unusable_directory(data_dir, fault) from fault
        for folder in held.enter_context(closing(_most_urgent_first(known, clock))):
            try:
                yield None if folder is None else (_open_ledger(folder, credential, clock, randomness), folder)
            except DataDirLocked:
                continue
            except Unfit as error:
                _log.warning("skipped an unusable instance ledger; its attempts are not reported", why=str(error))
        while True:
            folder = data_dir / f"{randomness.getrandbits(_BITS):08x}"
            with suppress(DataDirLocked):  # a concurrent start found the new directory and locked it first
                yield _open_ledger(folder, credential, clock, randomness), folder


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
    """Borrow a ledger. Return None if an instance is starting, or if rows are unreported and `adopts` is false.

    Wrap any long use of the ledger in `loans.run_until_recalled`.
    Opening syncs the file, so it runs in a thread. If cancelled, this closes the ledger once it is open.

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
        try:
            ledger.hold_lock(loans.mark_borrowed(folder))
        except OSError:
            ledger.close()
            raise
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


def _most_urgent_first(folders: Iterable[Path], clock: Clock) -> Generator[Path | None, None, None]:
    """Yield each ledger in its turn, or None to wait for a borrower: there may be fewer processes than ledgers.

    Unlocked ledgers with unreported rows come first, then the most recently used, so that a restart keeps its name.
    """
    last_use_ms = {each: loans.read_last_use_ms(each) or 0 for each in folders}
    folders = sorted(last_use_ms, key=lambda each: -last_use_ms[each])
    is_urgent, deadline_s = dict[Path, bool](), clock.mono_s() + loans.RECALL_TIMEOUT_S
    for folder in folders:
        with _turn(folder, fcntl.LOCK_EX):
            if (backlog := read_backlog(folder)) is Backlog.UNREPORTED:
                yield folder  # at once, because a start of a release before 0.4 may have skipped it just now
            else:
                is_urgent[folder] = backlog is Backlog.LOST or loans.is_borrowed(folder)
    for folder in sorted(is_urgent, key=lambda each: (-last_use_ms[each], not is_urgent[each])):
        yield from _await_return(folder, clock, deadline_s)
        # If any ledger will do, a start does not queue behind the others.
        queues = is_urgent[folder] or last_use_ms[folder]
        with _turn(folder, fcntl.LOCK_EX if queues else fcntl.LOCK_EX | fcntl.LOCK_NB) as is_free:
            if is_free:
                yield folder


def _await_return(folder: Path, clock: Clock, deadline_s: float) -> Iterator[None]:
    """Recall a ledger, and yield while it is borrowed. The start's lock keeps it from being borrowed again."""
    with loans.recall(folder):
        while loans.is_borrowed(folder):
            if clock.mono_s() >= deadline_s:
                _log.warning(
                    "a hung instance holds an unused ledger, so this one takes another name; repeat any drain of it",
                    instance=folder.name,
                )
                return
            yield None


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
