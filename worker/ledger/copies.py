"""Chooses ledgers for worker *instances*: processes that share a credential and a data directory (`copies = true`).

A *ledger* is a worker's durable record of attempts. Each has a subdirectory, whose random name is the instance ID. A
starting instance reuses the ledger of an exited one, so that its attempts are reported. A running instance can also
*borrow* an unused ledger, to report for it or prune it, until a starting one *recalls* it (`loans.py`). There are three
locks:

- The ledger's own (`Ledger.open`) admits one process. Only this one is needed to keep work from running twice.
- The shared directory's. Starting instances share it, and whoever reads, borrows or discards other ledgers takes it
  exclusively. Each of those briefly locks a ledger, which a start would mistake for one in use, and leave unreported.
- A subdirectory's. Starts take turns with it, so that they do not mislead each other in the same way.
"""

import asyncio
import fcntl
import os
import re
import time
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from fencepost.log import get_logger
from fencepost.worker.errors import DataDirLocked, Unfit
from fencepost.worker.ledger import loans
from fencepost.worker.ledger.disk_thread import DiskThread
from fencepost.worker.ledger.file import COPY_LOCK, LOCK, unusable_directory
from fencepost.worker.ledger.inspection import Backlog, UnusedLedger, read_backlog, read_unused_ledger
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ports import Clock, Randomness
from fencepost.worker.protocol import COPY_PATTERN

DISCARDED: Final = ".discarded-instance"
"""The suffix of an instance's directory while it is being deleted."""
_ID_BITS: Final = 32

_log = get_logger("worker.ledger")


class _Candidate(NamedTuple):
    """A ledger that a starting instance may take. `last_use_ms` is 0 if no use was recorded."""

    folder: Path
    last_use_ms: int
    may_have_work: bool


def open_instance(data_dir: Path, *, credential: str, clock: Clock, randomness: Randomness) -> tuple[Ledger, Path]:
    """Open an unused ledger under a shared directory, or create one; return it and its subdirectory.

    The worker is named `CREDENTIAL/ID`. An unusable ledger is logged and skipped. Blocks while a borrower closes one.

    Raises:
        Unfit: the directory is unusable.
    """
    tries = try_instances(data_dir, credential=credential, clock=clock, randomness=randomness)
    with closing(tries):  # releases the directory locks; the ledger keeps its own
        while True:
            opened = next(tries)
            if opened is not None:
                return opened
            time.sleep(loans.RECALL_CHECK_S)


def try_instances(
    data_dir: Path, *, credential: str, clock: Clock, randomness: Randomness
) -> Generator[tuple[Ledger, Path] | None]:
    """Do the work of `open_instance`, but leave the sleeping to the caller, which may run in simulated time.

    Yields None for each wait, and then the result. The caller must then close the generator, which holds locks.
    """
    with ExitStack() as held:
        try:
            data_dir.mkdir(mode=0o700, exist_ok=True)
            # While this is held, no ledger is newly borrowed, and no listed directory is discarded.
            held.enter_context(_lock_shared_directory(data_dir, fcntl.LOCK_SH))
            existing = instance_folders(data_dir)
        except OSError as fault:
            raise unusable_directory(data_dir, fault) from fault

        candidates = held.enter_context(closing(_most_urgent_first(existing, clock)))
        for folder in candidates:
            if folder is None:
                yield None
                continue
            try:
                yield _open_ledger(folder, credential, clock, randomness), folder
            except DataDirLocked:
                continue  # a running instance has it
            except Unfit as error:
                # Its launched attempts become Unknown, and only webhooks are sent again. Failing here would stop every
                # instance's start.
                _log.warning("skipped an unusable instance ledger; its attempts are not reported", why=str(error))

        while True:
            folder = data_dir / f"{randomness.getrandbits(_ID_BITS):08x}"
            with suppress(DataDirLocked):  # a concurrent start found the new directory and locked it first
                yield _open_ledger(folder, credential, clock, randomness), folder


def instance_folders(data_dir: Path) -> list[Path]:
    """Return the subdirectories that may belong to instances, sorted. Others are left alone. Raises OSError."""
    named = (each for each in data_dir.iterdir() if re.fullmatch(COPY_PATTERN, each.name))
    return sorted(each for each in named if not _is_foreign(each))


def _is_foreign(folder: Path) -> bool:
    """Return whether a directory holds files, but has neither a ledger nor a record that an instance used it.

    A name such as `20250101` is also an instance ID. With a ledger in it, pruning would later delete the directory.
    """
    try:
        if (folder / "ledger.db").exists() or loans.read_last_use_ms(folder) is not None:
            return False
        names = {each.name for each in folder.iterdir()}
    except OSError:
        return False  # opening it reports the fault
    # Lock files prove nothing: a start of release 0.5 left them in every directory that it inspected.
    return bool(names - {COPY_LOCK, LOCK})


def read_unused(folders: Sequence[Path], credential: str) -> dict[Path, UnusedLedger | Unfit] | None:
    """Return the content or fault of each unused ledger of this credential; None if the caller must try later. Blocks.

    Args:
        folders: one or more subdirectories of the same shared directory.
    """
    found: dict[Path, UnusedLedger | Unfit] = {}
    with exclude_starts(folders[0].parent) as is_locked:
        if not is_locked:
            return None  # reading locks each ledger, which could make a starting instance skip its own
        for folder in folders:
            try:
                content = read_unused_ledger(folder, f"{credential}/{folder.name}")
            except Unfit as fault:
                found[folder] = fault  # one damaged ledger must not keep the others from being reported
                continue
            if content is not None:
                found[folder] = content
    return found


async def open_unused(
    folder: Path, credential: str, clock: Clock, randomness: Randomness, *, adopts: bool = False
) -> Ledger | None:
    """Borrow a ledger, or return None if it may not be borrowed now. Wrap any long use in `loans.run_until_recalled`.

    The caller closes the ledger. A borrower takes no work under its name, and cannot launch its attempts: only the
    process that reserved an attempt may use the permit.

    Args:
        adopts: the caller will report the ledger's attempts. Otherwise a ledger with unreported rows is left alone.

    Raises:
        Unfit, OSError: it is in use or unusable.
    """
    borrow = partial(_borrow, folder, credential, clock, randomness, adopts=adopts)
    opening = asyncio.get_running_loop().run_in_executor(None, borrow)  # opening syncs the file, which blocks
    try:
        return await asyncio.shield(opening)
    except asyncio.CancelledError:
        # The thread cannot be cancelled. Unless its ledger is closed here, it stays locked until this process exits.
        with suppress(Unfit, OSError):
            ledger = await opening
            if ledger is not None:
                await ledger.aclose()
        raise


def _borrow(folder: Path, credential: str, clock: Clock, randomness: Randomness, *, adopts: bool) -> Ledger | None:
    """Do the blocking part of `open_unused`."""
    with exclude_starts(folder.parent) as is_locked:
        if not is_locked:
            return None  # an instance may be starting, and this may be its ledger
        if not _is_instance(folder):
            return None  # opening would create a ledger in it
        # A borrower that only prunes would delay the process that can report these rows.
        if not adopts and read_backlog(folder) is Backlog.UNREPORTED:
            return None
        ledger = _open_ledger(folder, credential, clock, randomness)
        # A ledger that was in use showed no backlog above, and its process may have exited since.
        if not adopts and ledger.unanswered_count > 0:
            ledger.close()
            return None
        # Mark it while starts are still excluded. Without the mark, they would skip the ledger instead of recalling it.
        try:
            ledger.hold_lock(loans.mark_borrowed(folder))
        except OSError:
            ledger.close()
            raise
        return ledger


def _is_instance(folder: Path) -> bool:
    """Return whether an instance created this directory. Pruning may delete it, so a matching name is not enough."""
    if folder.is_symlink() or not folder.is_dir():
        return False
    names = {each.name for each in folder.iterdir()}
    if "ledger.db" in names:
        return True
    # A start that was killed before it created its ledger leaves only its lock files.
    return names in ({COPY_LOCK}, {COPY_LOCK, LOCK})


def discard_instance(folder: Path) -> bool:
    """Mark a directory for deletion; return False if an instance may be starting. The caller holds its ledger's lock.

    The rename is atomic, and the new name is no instance ID, so no instance ever opens a half-deleted directory.
    The caller has checked that the ledger has no row and no proof of a rollback, so neither is lost.
    """
    with exclude_starts(folder.parent) as is_locked:
        if is_locked:
            folder.rename(folder.with_suffix(DISCARDED))
        return is_locked


def exclude_starts(data_dir: Path) -> AbstractContextManager[bool]:
    """Make starting instances wait for the block. Yields False, without waiting, if the lock is taken.

    The caller must then leave the other ledgers alone: an instance may be choosing among them.
    """
    return _lock_shared_directory(data_dir, fcntl.LOCK_EX | fcntl.LOCK_NB)


@contextmanager
def reserve_across_exec(folder: Path) -> Iterator[list[int]]:
    """Keep other instances from a ledger across execve(2), and yield the descriptors for `release_reservation`.

    A worker ends stuck tasks by replacing its program, which releases the ledger's own lock. If another instance took
    the ledger before the new program reopened it, those tasks would become Unknown instead of being reported as
    interrupted. Where directories cannot be locked, that remains possible, and this yields no descriptors.
    """
    with ExitStack() as held:
        descriptors = []
        with suppress(OSError):
            against_borrowers = _lock(held, folder.parent, fcntl.LOCK_SH)
            against_starts = _lock(held, folder, fcntl.LOCK_EX)
            descriptors = [against_borrowers, against_starts]
        for descriptor in descriptors:
            os.set_inheritable(descriptor, True)  # noqa: FBT003 - positional only
        yield descriptors


def release_reservation(descriptors: Iterable[int]) -> None:
    """Release the locks of `reserve_across_exec`, once the new program holds the ledger's own lock."""
    for each in descriptors:
        fcntl.flock(each, fcntl.LOCK_UN)


@contextmanager
def _lock_shared_directory(data_dir: Path, mode: int) -> Iterator[bool]:
    """Lock the shared directory for the block, and yield whether that succeeded.

    Where directories cannot be locked, instances start without it. That is safe, because borrowing and discarding then
    never get the lock either.
    """
    with ExitStack() as held:
        is_locked = False
        with suppress(OSError):
            _lock(held, data_dir, mode)
            is_locked = True
        yield is_locked


def _most_urgent_first(folders: Iterable[Path], clock: Clock) -> Generator[Path | None]:
    """Yield the directories that a start should try, each during its turn, or None to wait for a borrower.

    There may be fewer processes than ledgers, so those with unreported rows come first. The most recently used follow,
    so that a restart keeps its name, which an operator may have drained.
    """
    last_use_ms = {folder: loans.read_last_use_ms(folder) or 0 for folder in folders}
    newest_first = sorted(last_use_ms, key=lambda folder: last_use_ms[folder], reverse=True)
    deadline_s = clock.mono_s() + loans.RECALL_TIMEOUT_S

    remaining = []
    for folder in newest_first:
        with _take_turn(folder, fcntl.LOCK_EX):
            backlog = read_backlog(folder)
            if backlog is Backlog.UNREPORTED:
                yield folder  # at once, because a start of a release before 0.4 may have skipped it just now
                continue
            # A borrowed ledger is locked, so its backlog cannot be read.
            may_have_work = backlog is Backlog.LOST or loans.is_borrowed(folder)
            remaining.append(_Candidate(folder, last_use_ms[folder], may_have_work))

    remaining.sort(key=lambda candidate: (candidate.last_use_ms, candidate.may_have_work), reverse=True)
    for candidate in remaining:
        yield from _await_return(candidate.folder, clock, deadline_s)
        # A ledger without work or a recorded use is no better than the next, so a start does not queue for it.
        is_worth_waiting = candidate.may_have_work or candidate.last_use_ms != 0
        mode = fcntl.LOCK_EX if is_worth_waiting else fcntl.LOCK_EX | fcntl.LOCK_NB
        with _take_turn(candidate.folder, mode) as has_turn:
            if has_turn:
                yield candidate.folder


def _await_return(folder: Path, clock: Clock, deadline_s: float) -> Iterator[None]:
    """Recall a ledger, and yield while it is borrowed. The start's lock keeps it from being borrowed again.

    Giving up at the deadline is safe: the borrower still has the ledger's own lock, so the start moves on to another.
    """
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
def _take_turn(folder: Path, mode: int) -> Iterator[bool]:
    """Lock an instance's directory while a start inspects or opens its ledger.

    Waits for the lock or, with `LOCK_NB`, yields False if another process holds it.
    Inspecting a ledger locks it briefly, so a concurrent start would otherwise skip it as being in use.
    """
    with ExitStack() as held:
        has_turn = True
        try:
            _lock(held, folder, mode)
        except BlockingIOError:
            has_turn = False
        except OSError:
            pass  # the ledger's own lock still protects it, and opening it reports an unusable directory
        yield has_turn


def _lock(held: ExitStack, folder: Path, mode: int) -> int:
    """Lock a directory until `held` is closed, and return its descriptor. Raises OSError."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    held.callback(os.close, descriptor)
    fcntl.flock(descriptor, mode)
    # Closing is not enough: if the application has forked, the child's copy of the descriptor would keep the lock.
    held.callback(fcntl.flock, descriptor, fcntl.LOCK_UN)
    return descriptor


def _open_ledger(folder: Path, credential: str, clock: Clock, randomness: Randomness) -> Ledger:
    """Open and lock the ledger of the worker instance named `credential/<folder name>`.

    It raises DataDirLocked if the ledger is in use, so two processes that chose the same one cannot both get it.
    """
    name = f"{credential}/{folder.name}"
    return Ledger.open(folder, worker=name, clock=clock, randomness=randomness, is_copy=True, runner=DiskThread)
