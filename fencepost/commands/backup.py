"""`fencepost backup`: creates, rotates and verifies backup files."""

import errno
import os
import re
import shutil
import sqlite3
from argparse import Namespace
from base64 import b64encode
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from datetime import UTC, datetime
from hashlib import sha256
from http import HTTPStatus
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryDirectory
from typing import IO, Any, Final

import msgspec

from fencepost.cli.output import Good, Part, Table, Warn
from fencepost.cli.parser import Commands, add_command, between
from fencepost.cli.shell import Shell, add_api_command, add_output_options, add_stale_option
from fencepost.client.messages import Response, ResponseLost
from fencepost.cluster.errors import Unfit
from fencepost.cluster.snapshot import draining, image
from fencepost.cluster.snapshot.copy import InvalidCopy
from fencepost.cluster.snapshot.stopped_voter import read_log_tail, replay_into
from fencepost.cluster.storage import checkpoint_db_schema
from fencepost.cluster.storage.disk_identity import FolderLock, read_identity, require_disk
from fencepost.cluster.storage.disk_space import LOW_BYTES, free_space_probe
from fencepost.cluster.storage.page_checksums import PageChecksums
from fencepost.cluster.storage.sqlite import open_unmodified
from fencepost.errors import Exit, Failure, InputError, OutputError, Uncertain
from fencepost.fsync import sync_folder
from fencepost.models.calls import Read
from fencepost.models.status.cluster import RECORD_BACKUP, BackupBody
from fencepost.runner.ids import format_timestamp, is_job
lazy from fencepost.runner.checkpoint.apply.machine import Checkpoint

MAX_KEPT: Final = 10_000
_SYNC_REFUSALS: Final = frozenset({errno.EINVAL, errno.ENOTSUP, errno.ENOSYS, errno.EBADF, errno.EACCES, errno.EPERM})
"""With these, a file system declines to sync a directory. Any other error means that it tried and failed."""
_MAX_LISTED_CHARS: Final = 512
"""Longer than any valid name. A small compressed file could otherwise fill the memory with names."""
_ABANDONED_S: Final = 6 * 3600
"""A temporary file this old was left by a killed process."""


def register(commands: Commands) -> None:
    description = "Write a backup of the cluster state and verify it."
    backup = add_api_command(commands, "backup", description, create_backup)
    backup.add_argument("--into", metavar="DIR", type=Path, help="destination directory; created if missing")
    stopped = "read a stopped voter's data directory without modifying it (default: ask a running voter)"
    backup.add_argument("--from", dest="stopped", metavar="DIR", type=Path, help=stopped)
    kept = "keep only this cluster's newest N backups in the directory, including this one (default: keep all)"
    backup.add_argument("--keep", metavar="N", type=between(1, MAX_KEPT), help=kept)
    unrecorded = "do not count this backup in `status` and the metrics, as when it has yet to be uploaded"
    backup.add_argument("--unrecorded", action="store_true", help=unrecorded)
    add_output_options(backup)
    add_stale_option(backup, "if no owner is reachable, back up a voter's local state, which may lack recent changes")
    actions = backup.add_subparsers(dest="action", metavar="ACTION")
    description = "Verify backup files and summarize their contents. Prints no secrets. Works offline."
    check = add_command(actions, "verify", description)
    check.set_defaults(do=verify)
    check.add_argument("files", metavar="FILE", nargs="+", type=Path, help="backup files")
    add_output_options(check)


_TEMP_PREFIX, _TEMP_SUFFIX = ".fencepost-", ".part"


def create_backup(arguments: Namespace, shell: Shell) -> Exit:
    """Write a backup, print its path and, unless it may be stale or corrupt, delete older ones beyond --keep.

    Also deletes abandoned temporary files, and records a running voter's current backup in the cluster.
    """
    folder: Path | None = arguments.into
    if folder is None:
        raise InputError("specify the destination with --into DIR")
    try:
        folder.mkdir(mode=0o700, exist_ok=True)
        _delete_abandoned(folder, shell.now_ms() / 1000)
        path, origin, is_sound = (
            _back_up_running(folder, shell)
            if arguments.stopped is None
            else _back_up_stopped(folder, arguments.stopped, shell)
        )
    except (InvalidCopy, Unfit) as error:
        raise Failure(f"no backup was written: {error}") from error
    except OSError as error:
        raise Failure(f"no backup was written: {folder}: {error.strerror or type(error).__name__}") from error
    _sync_name(path, shell)
    if arguments.stopped is None and is_sound and not arguments.unrecorded:
        _record_backup(shell, origin)
    if arguments.keep is not None and is_sound:  # otherwise an older backup may be better
        _delete_older(path, _name_prefix(origin), arguments.keep, shell)
    done = {"file": str(path), "voter": origin.voter, "applied_index": origin.applied_index}
    summary = f"{path}: verified backup of {origin.voter} as of {format_timestamp(origin.taken_ms)}"
    message: Part = Good(summary)
    if arguments.stopped is None and not is_sound:
        done["stale"], message = True, Warn(f"{summary} (stale)")
    try:
        shell.show_local(arguments, done, [message])
    except OutputError as error:
        shell.warn(f"{path} was written, but {error}")
    return Exit.DONE


def _back_up_running(folder: Path, shell: Shell) -> tuple[Path, image.Origin, bool]:
    """Download and write a backup; return the file, its header and whether it is current.

    A stale backup prints a warning, and is dated by its last change.
    """
    client = shell.client
    if client.downloading is None:
        raise InputError("backup writes a local file: run the command in a shell")
    with closing(_Download(folder, allow_stale=client.allow_stale)) as download:
        result = replace(client, send=client.downloading(download.save)).read(Read("/v1/backup", dict[str, str]))
        is_current = result.stale_index is None
        with closing(_open_scratch(download.path)) as db:
            taken_ms = shell.now_ms() if is_current else _newest_change_ms(db, shell.now_ms())
            voter = result.value.get("fencepost-voter", "a voter")
            path, origin = _write_backup(folder, db, voter, taken_ms, is_scratch=True)
    if not is_current:
        shell.warn(f"stale: {origin.voter} cannot reach an owner, so the backup may lack recent changes")
    return path, origin, is_current


class _Download:
    """Keeps in a temporary file the copy that the client's read returns: a current one, or else the most recent."""

    def __init__(self, folder: Path, *, allow_stale: bool) -> None:
        self._folder, self._allow_stale = folder, allow_stale
        self._file: IO[bytes] | None = None
        self._stale_index = -1

    @property
    def path(self) -> Path:
        assert self._file is not None, "the read has returned"
        return Path(self._file.name)

    def save(self, headers: Mapping[str, str], chunks: Iterator[bytes]) -> None:
        """Download a voter's copy, unless the read will not return it. A failed download keeps the previous copy."""
        stale_index = Response(HTTPStatus.OK, headers, b"").stale_index
        if stale_index is not None and not (self._allow_stale and stale_index > self._stale_index):
            return
        with ExitStack() as stack:
            file = stack.enter_context(NamedTemporaryFile(dir=self._folder, prefix=_TEMP_PREFIX, suffix=_TEMP_SUFFIX))
            _save_download(self._folder, file, headers, chunks)
            stack.pop_all()
        self.close()
        self._file, self._stale_index = file, stale_index or 0

    def close(self) -> None:
        if self._file is not None:
            self._file.close()


def _back_up_stopped(folder: Path, data_dir: Path, shell: Shell) -> tuple[Path, image.Origin, bool]:
    """Lock and back up a stopped voter; return the file, its header, and whether it is both current and intact.

    The tables lag the log, so the remaining entries are applied to a temporary copy. Warns if that fails.
    """
    require_disk(data_dir)
    with ExitStack() as stack:
        stack.callback(FolderLock.take(data_dir).release)
        identity, tables = read_identity(data_dir), data_dir / checkpoint_db_schema.FILE_NAME
        with open_unmodified(tables) as db:
            entries, omission, corruption = read_log_tail(data_dir, identity, db)
            source = db
            if entries:
                _check_integrity(db)
                scratch = TemporaryDirectory(dir=folder, prefix=_TEMP_PREFIX, suffix=_TEMP_SUFFIX)
                copy = Path(stack.enter_context(scratch), tables.name)
                try:
                    replay_into(copy, db, entries, identity, Checkpoint(identity.cluster_id))
                    source = stack.enter_context(closing(_open_scratch(copy)))
                except Unfit as error:
                    omission = str(error)
            taken_ms = _newest_change_ms(source, shell.now_ms())
            path, origin = _write_backup(folder, source, identity.name, taken_ms, is_scratch=source is not db)
        if corruption is None and not PageChecksums(tables).matches_file():
            corruption = "page checksum mismatch"
    if omission is not None:
        shell.warn(f"the backup may lack the latest changes, because the log cannot be replayed: {omission}")
    if corruption is not None:
        shell.warn(
            f"use this backup only as a last resort: the database of {origin.voter} may be corrupt ({corruption})"
        )
    return path, origin, corruption is None and omission is None


def _newest_change_ms(db: sqlite3.Connection, now_ms: int) -> int:
    """Return the time of a voter's last change, which is the effective time of an offline or stale backup.

    It is at most `now_ms`, which is also the fallback if it is unreadable. Raises InvalidCopy if the voter has no data.
    """
    with suppress(sqlite3.Error):  # `_write_backup` reports the damage
        (changed_ms,) = db.execute("SELECT now_ms FROM head").fetchone()
        if not changed_ms:
            raise InvalidCopy("this voter has no data; back up another voter")
        return min(int(changed_ms), now_ms)
    return now_ms


def _save_download(folder: Path, copy: IO[bytes], headers: Mapping[str, str], chunks: Iterator[bytes]) -> None:
    """Write a downloaded database to `copy` and verify its digest, if there is space for it.

    Raises Failure if there is not, and ResponseLost if the digest differs.
    """
    needed, free = int(headers.get("content-length", "0")) + LOW_BYTES, free_space_probe(folder)()
    if free < needed:
        shortage = f"{free >> 20} MiB are free in {folder}, and {needed >> 20} MiB are needed"
        raise Failure(f"no backup was written: {shortage}; free space or use another disk")
    digest = sha256()
    for chunk in chunks:
        digest.update(chunk)
        copy.write(chunk)
    copy.flush()
    if headers.get("repr-digest") != f"sha-256=:{b64encode(digest.digest()).decode()}:":
        raise ResponseLost("the download failed its checksum")


def _open_scratch(path: Path) -> sqlite3.Connection:
    return sqlite3.connect(path, isolation_level=None)


def _must_drain(folder: Path, scratch: sqlite3.Connection) -> bool:
    """Return whether the backup may not fit beside a scratch copy in `folder`; raise Failure if that cannot shrink."""
    query = "SELECT (page_count - freelist_count) * page_size FROM pragma_page_count, pragma_freelist_count, pragma_page_size"
    missing = scratch.execute(query).fetchone()[0] + LOW_BYTES - free_space_probe(folder)()
    if missing > 0 and not draining.can_shrink(scratch):
        raise Failure(f"no backup was written: free {(missing >> 20) + 1} MiB more in {folder}, or use another disk")
    return bool(missing > 0)


def _write_backup(
    folder: Path, db: sqlite3.Connection, voter: str, now_ms: int, *, is_scratch: bool
) -> tuple[Path, image.Origin]:
    """Write a backup, giving it its final name only after syncing it and reading it back.

    Returns its path and origin. Raises InvalidCopy if the database is corrupt, leaving no file behind.

    Args:
        is_scratch: `db` is a temporary copy in `folder`, and may be destroyed.
    """
    file = NamedTemporaryFile(dir=folder, prefix=_TEMP_PREFIX, suffix=_TEMP_SUFFIX, delete=False)  # noqa: SIM115 -- closed below
    unfinished = Path(file.name)
    try:
        with file:
            _check_integrity(db)
            origin = image.write(db, file, voter=voter, taken_ms=now_ms, drain=is_scratch and _must_drain(folder, db))
            file.flush()
            os.fsync(file.fileno())
            if hasattr(os, "posix_fadvise"):  # not on macOS
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # verify the disk, not the cache
            file.seek(0)
            for _ in image.read(file):
                pass
        while (path := folder / f"{_name_prefix(origin)}{_file_timestamp(now_ms)}.backup").exists():
            now_ms += 1
        unfinished.rename(path)
    except BaseException:
        unfinished.unlink(missing_ok=True)
        raise
    return path, origin


def _sync_name(backup: Path, shell: Shell) -> None:
    """Make a backup's directory entry durable. Warn if its file system cannot, and raise Failure if it fails."""
    try:
        sync_folder(backup.parent)
    except OSError as error:
        problem = f"{backup} was written and verified, but its directory cannot be synced ({error.strerror})"
        if error.errno not in _SYNC_REFUSALS:
            raise Failure(
                f"{problem}, so it may not last; no older backup was deleted. Check that disk, and back up again"
            ) from error
        shell.warn(f"{problem}, so a power failure in the next moments could lose it")


def _check_integrity(db: sqlite3.Connection) -> None:
    """Raise InvalidCopy if the database is corrupt, so that its backup cannot displace a good one."""
    with suppress(sqlite3.Error):
        if db.execute("PRAGMA quick_check(1)").fetchone() == ("ok",):
            return
    raise InvalidCopy("this voter's database is corrupt; back up another voter and replace this one's disk")


def _record_backup(shell: Shell, origin: image.Origin) -> None:
    """Report the backup to the cluster, for the backup age in `status` and metrics. A failure only warns."""
    call = RECORD_BACKUP.call(BackupBody(origin.voter, origin.applied_index))
    try:
        shell.client.change(call, shell.new_key())
    except (Failure, Uncertain) as error:
        shell.warn(f"the backup was written, but `fencepost status` may not show it: {error}")


def _delete_older(newest: Path, prefix: str, keep: int, shell: Shell) -> None:
    """Delete all but this cluster's latest `keep` backups, warning on failure; other files are untouched."""
    pattern = re.compile(rf"{re.escape(prefix)}\d{{8}}T\d{{6}}\.\d{{3}}Z\.backup")
    try:
        older = [each for each in newest.parent.iterdir() if pattern.fullmatch(each.name) and each != newest]
    except OSError as error:
        shell.warn(f"cannot list the old backups in {newest.parent}: {error.strerror}")
        return
    for each in sorted(older, reverse=True)[keep - 1 :]:
        try:
            if each.is_file() and not each.is_symlink():
                each.unlink()
        except OSError as error:
            shell.warn(f"cannot delete old backup {each}: {error.strerror}")


def _name_prefix(origin: image.Origin) -> str:
    """Return the file name prefix of a cluster's backups. A timestamp follows, so that names sort by age."""
    return f"fencepost-{origin.cluster_id[:8]}-"


def _file_timestamp(ms: int) -> str:
    """Format Unix milliseconds for a file name, as in `20260101T120000.000Z`."""
    return f"{datetime.fromtimestamp(ms // 1000, UTC):%Y%m%dT%H%M%S}.{ms % 1000:03}Z"


def _delete_abandoned(folder: Path, now_s: float) -> None:
    """Delete the temporary files of killed backups once they are `_ABANDONED_S` old, ignoring errors."""
    for each in folder.glob(f"{_TEMP_PREFIX}*{_TEMP_SUFFIX}"):
        with suppress(OSError):  # another process finished or deleted it
            if now_s - each.stat().st_mtime > _ABANDONED_S:
                shutil.rmtree(each) if each.is_dir() else each.unlink()


def verify(arguments: Namespace, shell: Shell) -> Exit:
    """Verify every backup file and print its summary, then raise `Failure` if any was unusable."""
    summaries, errors = [], []
    for path in arguments.files:
        try:
            with path.open("rb") as file:
                summaries.append({"file": str(path), **summarize(file)})
        except KeyError, ValueError, TypeError, OverflowError:
            errors.append(f"{path} is intact, but this version cannot list it; use the one that wrote it")
        except InvalidCopy as error:
            errors.append(f"{path} is unusable: {error}")
        except OSError as error:
            errors.append(f"{path} cannot be read: {error.strerror}")
    if summaries:
        shell.show_local(arguments, summaries, [part for each in summaries for part in _summary_page(each)])
    for line in errors[:-1]:
        shell.warn(line)
    if errors:
        raise Failure(errors[-1])
    return Exit.DONE


def summarize(backup: IO[bytes]) -> dict[str, Any]:
    """Return a backup's origin, schedule names and row counts, but no definitions; raises InvalidCopy."""
    summary: dict[str, Any] = {}
    schedules = set[str]()
    table = image.Table("", (), ())
    for record in image.read(backup):
        match record:
            case image.Origin():
                summary = {**msgspec.structs.asdict(record), "taken": format_timestamp(record.taken_ms)}
                del summary["taken_ms"]
            case image.Table():
                table = record
            case image.End(rows=rows):
                summary |= {"schedules": sorted(schedules), "rows": rows}
            case list() if table.name == "head":
                head = dict(zip(table.columns, record[0], strict=True))
                summary |= {"revision": head["revision"], "now": format_timestamp(head["now_ms"])}
            case list() if table.name == "schedules":
                named = (dict(zip(table.columns, row, strict=True)) for row in record)
                names = (f"{each['namespace']}/{each['name']}" for each in named if each["deleted_ms"] is None)
                schedules.update(name[:_MAX_LISTED_CHARS] for name in names)
    return summary


def _summary_page(result: Mapping[str, Any]) -> Sequence[Part]:
    """Describe a verified backup: its origin, schedules per namespace and rows per table."""
    by_namespace: dict[str, int] = {}
    for full_name in result["schedules"]:
        namespace, _, name = full_name.partition("/")
        if not is_job(name):
            by_namespace[namespace] = by_namespace.get(namespace, 0) + 1
    return [
        Good(f"{result['file']} is intact."),
        f"Taken from {result['voter']} at {result['taken']}; last change at {result['now']}.",
        f"Cluster {result['cluster_id']}, generation {result['generation']}, log entry {result['applied_index']}.",
        "",
        Table(("NAMESPACE", "SCHEDULES"), sorted(by_namespace.items()), empty="No schedules."),
        "",
        Table(("TABLE", "ROWS"), sorted(result["rows"].items())),
        "",
    ]
