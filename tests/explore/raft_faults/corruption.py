"""Rolls back or corrupts a stopped voter's raft.db, leaving its high-water mark intact."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from random import Random

from fencepost.cluster.errors import Unfit
from fencepost.cluster.ports import Identity
from fencepost.cluster.snapshot.installer import recover_stores
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.raft_db import LogStore
from tests.explore.raft_faults.disk import Disk
from tests.explore.raft_faults.recording import SUMS_MARK
from tests.support.state_machine import AppendMachine

LOG, WAL, STATE, SUMS = "raft.db", "raft.db-wal", "checkpoint.db", "checkpoint.sums"
WAL_HEADER, FRAME_HEADER = 32, 24


def copy_disk(disk: Disk, name: str) -> Path:
    """Copy a disk's current folder to the sibling `name`, and return the copy."""
    to = disk.folder.parent / name
    shutil.copytree(disk.folder, to, ignore=shutil.ignore_patterns("*-shm"))
    return to


def restore_files(folder: Path, earlier: Path, *, wal: bool = True, state: bool = False) -> None:
    """Restore an earlier raft.db, optionally with its WAL and checkpoint.db.

    Closing a dead voter's connections makes SQLite checkpoint the WAL, which invalidates the stored checksums.
    """
    folded = not (earlier / f"{STATE}-wal").exists()
    for name in (LOG, STATE, SUMS, SUMS_MARK) if state else (LOG,):
        for each, with_it in ((name, name != SUMS or not folded), (f"{name}-wal", wal or name == STATE)):
            (folder / each).unlink(missing_ok=True)
            if with_it and (earlier / each).exists():
                shutil.copyfile(earlier / each, folder / each)


def lose_wal_tail(folder: Path, transactions: int, *, corrupt: bool) -> bool:
    """Truncate the newest transactions of raft.db's WAL, or `corrupt` the first of them. False if there are too few."""
    path = folder / WAL
    content = bytearray(path.read_bytes()) if path.exists() else bytearray()
    size = FRAME_HEADER + int.from_bytes(content[8:12], "big")
    frames = range(WAL_HEADER, len(content) - size + 1, size) if content else range(0)
    ends = [at for at in frames if content[at + 4 : at + 8] != bytes(4) and content[at + 8 : at + 16] == content[16:24]]
    if len(ends) < transactions:
        return False
    first = 0 if len(ends) == transactions else frames.index(ends[-transactions - 1]) + 1
    offset = WAL_HEADER + first * size
    if corrupt:
        content[offset + FRAME_HEADER + 9] ^= 1
    else:
        del content[offset:]
    path.write_bytes(content)
    return True


def roll_back_log(disk: Disk, random: Random) -> bool:
    """Roll raft.db back behind its high-water mark; return whether a rollback was applied.

    Skips rollbacks that the mark cannot detect (it may have lost writes in a power failure), and those that destroy
    the database, which are always detected.
    """
    tried = copy_disk(disk, "tried")
    lives = sorted(
        (each for each in disk.folder.parent.iterdir() if each.name.isdigit()), key=lambda path: int(path.name)
    )
    if random.random() < 0.5 or len(lives) < 3:
        lose_wal_tail(tried, random.randint(1, 6), corrupt=random.random() < 0.5)
    else:  # use an earlier incarnation's files; the latest are the current ones
        restore_files(tried, random.choice(lives[:-2]), wal=random.random() < 0.7, state=random.random() < 0.5)
    noticed = _is_detected(tried)
    if noticed:
        restore_files(disk.folder, tried, state=True)
    shutil.rmtree(tried)
    return noticed


def _is_detected(folder: Path) -> bool:
    """Return whether a voter would detect the rollback. Uses a copy because opening modifies the files."""
    copy = folder.with_name("looked at")
    shutil.copytree(folder, copy)
    try:
        log = LogStore(copy / LOG)
    except Unfit:
        return False
    else:
        noticed = not log.may_vote and log._unsynced and _applied(copy / STATE) >= log.first_index
        log.close()
        return noticed
    finally:
        shutil.rmtree(copy)


def corrupt_byte(disk: Disk, identity: Identity, random: Random) -> bool:
    """Corrupt one random byte; return whether the change was kept.

    Changes that prevent startup are discarded; `explore/changed_bytes` covers them.
    """
    tried = copy_disk(disk, "tried")
    names = [path.name for path in sorted(tried.iterdir()) if path.is_file() and path.stat().st_size]
    name = random.choice(names)
    content = bytearray((tried / name).read_bytes())
    content[random.randrange(len(content))] ^= 1 << random.randrange(8)
    (tried / name).write_bytes(content)
    starts = _can_start(tried, identity)
    if starts:
        (disk.folder / name).write_bytes(content)
    shutil.rmtree(tried)
    return starts


def _can_start(folder: Path, identity: Identity) -> bool:
    """Return whether the stores in `folder` open and recover, which may modify them."""
    try:
        log = LogStore(folder / LOG)
        with closing(log):
            checkpoint = CheckpointStore(folder / STATE, identity, AppendMachine(), log.first_index)
            with closing(checkpoint):
                recover_stores(log, checkpoint)
    except Unfit:
        return False
    return True


def _applied(path: Path) -> int:
    """Return a checkpoint's applied index, or 1 if it is missing or unreadable."""
    if not path.exists():
        return 1
    db = sqlite3.connect(path)
    try:
        return int(db.execute("SELECT applied_index FROM cluster_applied").fetchone()[0])
    except sqlite3.DatabaseError:
        return 1
    finally:
        db.close()


def corrupt_entry(folder: Path, random: Random) -> bool:
    """Flip a bit in a random command in raft.db; return whether there was one."""
    db = sqlite3.connect(folder / LOG, isolation_level=None)
    try:
        found = db.execute("SELECT idx, command FROM log WHERE length(command) > 1 ORDER BY idx").fetchall()
        if found:
            index, command = random.choice(found)
            db.execute("UPDATE log SET command = ? WHERE idx = ?", (command[:-1] + bytes([command[-1] ^ 1]), index))
        return bool(found)
    finally:
        db.close()
