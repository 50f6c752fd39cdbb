"""`fencepost backup`: what a voter has on record, in one file that is checked; and what such a file holds."""

import os
import re
import sqlite3
from argparse import Namespace
from base64 import b64encode
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, suppress
from datetime import UTC, datetime
from functools import partial
from hashlib import sha256
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import IO, Any, Final

import msgspec

from fencepost.cli.output import Good, Part, Table
from fencepost.cli.shell import Shell
from fencepost.client.failover import ResponseLost, Result
from fencepost.cluster.errors import Unfit
from fencepost.cluster.snapshot import image
from fencepost.cluster.snapshot.copy import Unsound
from fencepost.cluster.storage import checkpoint_db_schema, raft_db_schema
from fencepost.cluster.storage.disk_identity import FolderLock, read_identity, require_disk
from fencepost.cluster.storage.disk_space import LOW_BYTES, free_bytes_of
from fencepost.cluster.storage.fsync import sync_folder
from fencepost.cluster.storage.page_sums import PageSums
from fencepost.cluster.storage.sqlite import open_reader, unchanged
from fencepost.errors import Exit, Failure, Mistake, Uncertain, Unwritten
from fencepost.models.requests import BackupBody
from fencepost.runner.ids import instant_text

_BEGUN, _UNFINISHED = ".fencepost-", ".part"
_ABANDONED_S: Final = 6 * 3600
"""A file that nobody has written to for so long was left by a process that was killed."""


# ---- taking one


def create_backup(arguments: Namespace, shell: Shell) -> Exit:
    """Take a backup, and delete older ones; whatever fails once it is written is a warning."""
    folder: Path | None = arguments.into
    if folder is None:
        raise Mistake("say where it goes: --into DIR")
    try:
        folder.mkdir(mode=0o700, exist_ok=True)
        _delete_abandoned(folder, shell.now_ms() / 1000)
        path, origin, is_sound = (
            _back_up_running(folder, shell)
            if arguments.stopped is None
            else _back_up_stopped(folder, arguments.stopped, shell)
        )
    except (Unsound, Unfit) as fault:
        raise Failure(f"no backup was written: {fault}") from fault
    except OSError as fault:
        raise Failure(f"no backup was written: {folder}: {fault.strerror or type(fault).__name__}") from fault
    if arguments.keep is not None and is_sound:  # else an older one may be the better one
        _delete_older(path, _stem(origin), arguments.keep, shell)
    done = {"file": str(path), "voter": origin.voter, "applied_index": origin.applied_index}
    said = Good(f"{path}: all that {origin.voter} had on record at {instant_text(origin.taken_ms)}, checked")
    try:
        shell.show(arguments, Result(done), lambda _: [said])
    except Unwritten as fault:
        shell.warn(f"{path} is written, but {fault}")
    return Exit.DONE


def _back_up_running(folder: Path, shell: Shell) -> tuple[Path, image.Origin, bool]:
    """Ask a voter for a copy of its tables, write the backup, and tell the cluster of it; return whether it is up to date."""
    download = shell.client.download
    if download is None:
        raise Mistake("a backup goes into a file of whoever asks: say this in a shell")
    with NamedTemporaryFile(dir=folder, prefix=_BEGUN, suffix=_UNFINISHED) as copy:
        answer = download("/v1/backup", partial(_save_download, folder, copy))
        with closing(open_reader(Path(copy.name))) as db:
            path, origin = _write_backup(folder, db, answer.content.get("fencepost-voter", "a voter"), shell.now_ms())
    if answer.stale_index is not None:
        shell.warn(f"{origin.voter} knows of no leader: the backup holds what it had heard of until then")
    else:
        _record_backup(shell, origin)
    return path, origin, answer.stale_index is None


def _back_up_stopped(folder: Path, data_dir: Path, shell: Shell) -> tuple[Path, image.Origin, bool]:
    """Write the backup of a voter that does not run, also of one that cannot start; return whether nothing is wrong with it."""
    require_disk(data_dir)
    lock = FolderLock.take(data_dir)
    try:
        voter, tables = read_identity(data_dir).name, data_dir / checkpoint_db_schema.FILE_NAME
        with unchanged(tables) as db:
            path, origin = _write_backup(folder, db, voter, _newest_change_ms(db, shell.now_ms()))
        log, committed, doubt = data_dir / raft_db_schema.FILE_NAME, origin.applied_index + 1, None
        with suppress(Unfit), unchanged(log) as db:
            _, _, committed, _, doubt = raft_db_schema.read_raft_state(log, db)
        if doubt is None and not PageSums(tables).agree():
            doubt = "its next start would find that, too"
    finally:
        lock.release()
    if committed > origin.applied_index:
        shell.warn(f"the log of {voter} holds later changes: if it can start, even alone, ask it for a backup then")
    if doubt is not None:
        shell.warn(f"use this backup only if there is no other one: bytes of {voter}'s tables have changed ({doubt})")
    return path, origin, doubt is None and committed <= origin.applied_index


def _newest_change_ms(db: sqlite3.Connection, now_ms: int) -> int:
    """Return until when a stopped voter's tables know anything: its backup is as old as that, whenever it is taken."""
    with suppress(sqlite3.Error):  # `_write_backup` says what is wrong with them
        (changed_ms,) = db.execute("SELECT now_ms FROM head").fetchone()
        if not changed_ms:
            raise Unsound("this voter never had anything on record; take it from another one")
        return min(int(changed_ms), now_ms)
    return now_ms


def _save_download(folder: Path, copy: IO[bytes], headers: Mapping[str, str], pieces: Iterator[bytes]) -> None:
    """Write a voter's copy to this disk, if it has room for that and for the backup."""
    needed, free = 2 * int(headers.get("content-length", "0")) + LOW_BYTES, free_bytes_of(folder)()
    if free < needed:
        room = f"{free >> 20} MiB are free in {folder}, and it takes {needed >> 20} for a moment"
        raise Failure(f"no backup was written: {room}; make room, or name a folder on another disk")
    digest = sha256()
    copy.seek(0)
    copy.truncate()
    for piece in pieces:
        digest.update(piece)
        copy.write(piece)
    copy.flush()
    if headers.get("repr-digest") != f"sha-256=:{b64encode(digest.digest()).decode()}:":
        raise ResponseLost("the copy has changed on its way")


def _write_backup(folder: Path, db: sqlite3.Connection, voter: str, now_ms: int) -> tuple[Path, image.Origin]:
    """Write the backup of a voter's tables: it gets its name once it is on disk, and was read back from there."""
    file = NamedTemporaryFile(dir=folder, prefix=_BEGUN, suffix=_UNFINISHED, delete=False)  # noqa: SIM115 -- closed below
    unfinished = Path(file.name)
    try:
        with file:
            _check_integrity(db)
            origin = image.write(db, file, voter=voter, taken_ms=now_ms)
            file.flush()
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # what is in memory proves nothing
            file.seek(0)
            for _ in image.read(file):
                pass
        while (path := folder / f"{_stem(origin)}{_stamp(now_ms)}.backup").exists():
            now_ms += 1
        unfinished.rename(path)
    except BaseException:
        unfinished.unlink(missing_ok=True)
        raise
    sync_folder(folder)
    return path, origin


def _check_integrity(db: sqlite3.Connection) -> None:
    """Raise Unsound if the tables are damaged: a backup of those must not take the place of a good one."""
    with suppress(sqlite3.Error):
        if db.execute("PRAGMA quick_check(1)").fetchone() == ("ok",):
            return
    raise Unsound("this voter's tables are damaged on its disk; take it from another one, and replace this one's disk")


def _record_backup(shell: Shell, origin: image.Origin) -> None:
    """Let the cluster know, so that `status` and alerts can tell how old the newest backup is."""
    body = msgspec.json.encode(BackupBody(origin.voter, origin.applied_index))
    try:
        shell.client.change("/v1/backup", body, shell.key(Namespace(key=None)))
    except (Failure, Uncertain) as fault:
        shell.warn(f"the backup is written, but `fencepost status` may not know of it: {fault}")


def _delete_older(newest: Path, stem: str, keep: int, shell: Shell) -> None:
    """Delete the oldest backups of the same cluster beside the newest one; nothing else is touched."""
    own = re.compile(rf"{re.escape(stem)}\d{{8}}T\d{{6}}\.\d{{3}}Z\.backup")
    older = [each for each in newest.parent.iterdir() if own.fullmatch(each.name) and each != newest]
    for each in sorted(older, reverse=True)[keep - 1 :]:
        try:
            if each.is_file() and not each.is_symlink():
                each.unlink()
        except OSError as fault:
            shell.warn(f"{each} is one too many, and cannot be deleted: {fault.strerror}")


def _stem(origin: image.Origin) -> str:
    """Return how the names of a cluster's backups begin; the rest is when each was taken, so that they sort by age."""
    return f"fencepost-{origin.cluster_id[:8]}-"


def _stamp(ms: int) -> str:
    return f"{datetime.fromtimestamp(ms // 1000, UTC):%Y%m%dT%H%M%S}.{ms % 1000:03}Z"


def _delete_abandoned(folder: Path, now_s: float) -> None:
    """Delete what killed processes have left unfinished."""
    for each in folder.glob(f"{_BEGUN}*{_UNFINISHED}"):
        with suppress(OSError):  # another process has finished it, or swept too
            if now_s - each.stat().st_mtime > _ABANDONED_S:
                each.unlink()


# ---- looking into one


def verify(arguments: Namespace, shell: Shell) -> Exit:
    """Say of each file what is in it; one that is not to be used keeps nobody from hearing of the others."""
    found, faults = [], []
    for path in arguments.files:
        try:
            with path.open("rb") as file:
                found.append({"file": str(path), **summarize(file)})
        except (KeyError, ValueError, TypeError, OverflowError):
            faults.append(f"{path} is whole, but this version cannot list it; use the one that wrote it")
        except Unsound as fault:
            faults.append(f"{path} is not to be used: {fault}")
        except OSError as fault:
            faults.append(f"{path} cannot be read: {fault.strerror}")
    if found:
        shell.show(arguments, Result(found), lambda backups: [part for each in backups for part in _summary_page(each)])
    for line in faults[:-1]:
        shell.warn(line)
    if faults:
        raise Failure(faults[-1])
    return Exit.DONE


def summarize(backup: IO[bytes]) -> dict[str, Any]:
    """Return what a whole backup holds, without anything that people wrote into it but names.

    Raises:
        Unsound: it is not whole, or no backup.
    """
    found: dict[str, Any] = {}
    schedules: list[str] = []
    table = image.Table("", (), ())
    for record in image.read(backup):
        match record:
            case image.Origin():
                found = {**msgspec.structs.asdict(record), "taken": instant_text(record.taken_ms)}
                del found["taken_ms"]
            case image.Table():
                table = record
            case image.End(rows=rows):
                found |= {"schedules": sorted(schedules), "rows": rows}
            case list() if table.name == "head":
                head = dict(zip(table.columns, record[0], strict=True))
                found |= {"revision": head["revision"], "now": instant_text(head["now_ms"])}
            case list() if table.name == "schedules":
                named = (dict(zip(table.columns, row, strict=True)) for row in record)
                schedules += [f"{each['namespace']}/{each['name']}" for each in named if each["deleted_ms"] is None]
    return found


def _summary_page(answer: Mapping[str, Any]) -> Sequence[Part]:
    """Return what a backup holds, for a person."""
    by_namespace: dict[str, int] = {}
    for name in answer["schedules"]:
        namespace = name.partition("/")[0]
        by_namespace[namespace] = by_namespace.get(namespace, 0) + 1
    return [
        Good(f"{answer['file']} is whole."),
        f"It holds what {answer['voter']} had on record at {answer['taken']}: the newest change is of {answer['now']}.",
        f"Cluster {answer['cluster_id']}, generation {answer['generation']}, log entry {answer['applied_index']}.",
        "",
        Table(("NAMESPACE", "SCHEDULES"), sorted(by_namespace.items()), empty="No schedules."),
        "",
        Table(("TABLE", "ROWS"), sorted(answer["rows"].items())),
        "",
    ]
