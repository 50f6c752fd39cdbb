"""`fencepost migrate`: converts the data folders of a stopped 0.0.1 cluster.

The cluster keeps its generation and all of its state. Each voter gets a new disk with the same tables and an empty log.
The folder names record the progress, so an interrupted migration is resumed by running it again:

1. Build a draft of every new folder.
2. Rename every old folder to its archive name. The last rename is the commit point. Before it, old voters may have run
   again, so a repeat starts at step 1.
3. Rename raft.db in every archive, so that no release starts from it.
4. Rename every draft to the voter's `data_dir`.

Old and new folders are therefore never in place at the same time.
"""

import fcntl
import os
import shutil
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from fencepost.cluster.storage.checkpoint_db_schema import BASE_VERSION
from fencepost.cluster.storage.disk_identity import (
    RETIRED_RAFT,
    FolderLock,
    Tables,
    check_identity,
    migration_draft,
    read_identity,
)
from fencepost.cluster.storage.disk_space import LOW_BYTES, free_space_probe
from fencepost.cluster.storage.raft_db_schema import FILE_NAME as RAFT
from fencepost.cluster.storage.sqlite import enable_shrinking, open_unmodified
from fencepost.config.files import NodeConfig, parse_node
from fencepost.config.toml_file import TomlFile
from fencepost.errors import Failure
from fencepost.fsync import sync_folder
from fencepost.manual import cite
from fencepost.provisioning.data_dirs import finish_moving_aside, install, is_vacant, move_aside, workspace
from fencepost.provisioning.legacy.legacy_disks import REPAIR, LegacyDisk, is_legacy, read_disk, select_history
from fencepost.provisioning.legacy.legacy_log import replay
from fencepost.provisioning.legacy.legacy_tables import TargetDigests, convert_tables
from fencepost.provisioning.mounts import is_anchored
from fencepost.provisioning.requirements import require_sqlite
from fencepost.provisioning.voter_folders import create_disks, load_voters
from fencepost.runner.checkpoint.apply.machine import Checkpoint

GUIDE: Final = cite("docs/operate/upgrade-from-0.0.1.md")


@dataclass(frozen=True, slots=True)
class _Voter:
    """The folders of one voter; `is_local` if its configuration is in the cluster folder."""

    name: str
    data_dir: Path
    is_local: bool

    @property
    def archive(self) -> Path:
        """The path at which the old data directory is kept after migration."""
        return workspace(self.data_dir) / f"{self.data_dir.name}.052dd86"

    @property
    def draft(self) -> Path:
        """The directory in which the converted data is built before it replaces the data directory."""
        return workspace(self.data_dir) / migration_draft(self.data_dir).name

    @property
    def is_vacant(self) -> bool:
        """Whether the data directory is missing or empty."""
        return is_vacant(self.data_dir)


def migrate(folder: Path, now_ms: int, token_hex: Callable[[int], str], is_reachable: Callable[[str], bool]) -> str:
    """Migrate the cluster whose configuration is in a folder, and return a report for the operator. Idempotent.

    It converts every voter's data from release 0.0.1, and keeps each old folder as `NAME.052dd86`.

    Args:
        now_ms: time of the audit event, milliseconds since the epoch.
        token_hex: returns that many random bytes as hex.
        is_reachable: returns whether a base URL accepts connections.

    Raises:
        Failure, InputError, Unfit: a voter is running, or a folder is missing or unusable. No data is lost.
    """
    require_sqlite()
    nodes = load_voters(folder, _load_old_voter)
    config = next(iter(nodes.values()))
    paths = {name: config.data_dir.parent / name for name in config.voters}
    paths |= {name: node.data_dir for name, node in nodes.items()}
    voters = [_Voter(name, Path(os.path.realpath(path)), name in nodes) for name, path in sorted(paths.items())]
    if len({voter.data_dir for voter in voters}) < len(voters):
        raise Failure(
            f"{folder}: several voters have the same data_dir; give each its own for the migration (see {GUIDE})"
        )
    try:
        with _migration_lock(folder), ExitStack() as locks:
            for voter in voters:
                finish_moving_aside(voter.data_dir, voter.archive)
            if any(is_legacy(voter.data_dir) for voter in voters):
                disks = _read_disks(voters, config, is_reachable, locks)
                summary = _build_drafts(voters, disks, now_ms, token_hex)
                for voter in voters:
                    if not voter.is_vacant:
                        move_aside(voter.data_dir, voter.archive)
            elif any(voter.draft.exists() for voter in voters):
                summary = "completed an interrupted migration"
            else:
                read_identity(next((voter.data_dir for voter in voters if not voter.is_vacant), config.data_dir))
                return f"{folder}: already in the current format; nothing to migrate"
            _install_drafts(voters)
    except OSError as error:
        raise Failure(
            f"{error.filename or folder}: {error.strerror}; fix this and run `fencepost migrate` again. No data is lost"
        ) from error
    return _success_message(folder, voters, summary)


def _load_old_voter(path: Path) -> NodeConfig:
    """Read a voter's configuration without `timing.tick_s`. The file keeps that key, which a rollback needs."""
    file = TomlFile.read(path)
    if isinstance(timing := file.table.get("timing"), dict):
        timing.pop("tick_s", None)
    return parse_node(file)


@contextmanager
def _migration_lock(folder: Path) -> Iterator[None]:
    """Hold an exclusive lock on the folder; raise `Failure` if another migration has it."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failure(f"{folder}: another migration is running; wait for it to finish") from None
        yield
    finally:
        os.close(descriptor)


def _read_disks(
    voters: Sequence[_Voter], config: NodeConfig, is_reachable: Callable[[str], bool], locks: ExitStack
) -> list[LegacyDisk]:
    """Lock, read and verify each legacy disk, leaving the locks in `locks`; fail if a voter is running."""
    if running := [f"{name} ({url})" for name, url in sorted(config.voters.items()) if is_reachable(url)]:
        raise Failure(f"still running: {', '.join(running)}; stop all voters first")
    disks = []
    for voter in voters:
        source = _source_folder(voter)
        locks.callback(FolderLock.take(source).release)
        disk = read_disk(source)
        check_identity(disk.identity, source, name=voter.name, cluster_id=config.cluster_id, members=config.voters)
        disks.append(disk)
    return disks


def _source_folder(voter: _Voter) -> Path:
    """Return where a voter's old data is: in place, or archived by an interrupted migration.

    Raises Failure if it is missing, in another format, or cannot be renamed to the archive path.
    """
    if voter.is_vacant:
        if is_legacy(voter.archive):
            return voter.archive
        raise Failure(
            f"{voter.data_dir}: the data folder of {voter.name} is missing; move it here. Migration needs the folder of"
            f" every voter (see {GUIDE})"
        )
    if not is_legacy(voter.data_dir):
        raise Failure(
            f"{voter.data_dir}: not a data folder of release 0.0.1, unlike another voter's. If this cluster is"
            f" migrated already, give every voter its folder from that migration (see {GUIDE})"
        )
    if voter.archive.exists():
        raise Failure(f"{voter.archive}: already exists; move it away, since the old folder will get this name")
    return voter.data_dir


def _build_drafts(
    voters: Sequence[_Voter], disks: Sequence[LegacyDisk], now_ms: int, token_hex: Callable[[int], str]
) -> str:
    """Build and sync each voter's converted data folder, replacing leftover drafts; return a summary.

    A failure removes all drafts. When run as root, each draft gets the owner of the old folder.
    """
    identity = disks[0].identity
    scratch = voters[0].draft.with_suffix(".converting")
    drafts = {voter.name: voter.draft for voter in voters}
    with ExitStack() as on_failure:
        for path in (scratch, *drafts.values()):
            if path.exists():
                shutil.rmtree(path)
            on_failure.callback(shutil.rmtree, path, ignore_errors=True)
        _check_free_space(scratch.parent, disks)
        scratch.mkdir(mode=0o700)
        tables = Tables(scratch / "tables.db", BASE_VERSION)
        summary = _write_converted_db(disks, tables.path, now_ms)
        create_disks(drafts, tables, identity.cluster_id, identity.generation, token_hex)
        shutil.rmtree(scratch)
        for voter, disk in zip(voters, disks, strict=True):
            if os.geteuid() == 0:  # the voter usually runs as a service user
                owner = disk.folder.stat()
                for path in (*voter.draft.iterdir(), voter.draft):
                    os.chown(path, owner.st_uid, owner.st_gid, follow_symlinks=False)
            sync_folder(voter.draft.parent)
        on_failure.pop_all()
    return summary


def _check_free_space(parent: Path, disks: Sequence[LegacyDisk]) -> None:
    """Raise Failure unless `parent` has space for every converted checkpoint, two working copies and a reserve."""
    largest = max(sum(path.stat().st_size for path in disk.folder.glob("checkpoint.db*")) for disk in disks)
    needed = largest * (len(disks) + 2) + LOW_BYTES  # the drafts, the converted tables and one WAL
    if (free := free_space_probe(parent)()) < needed:
        raise Failure(f"{parent}: migration needs {needed >> 20} MiB, but only {free >> 20} MiB are free")


def _write_converted_db(disks: Sequence[LegacyDisk], path: Path, now_ms: int) -> str:
    """Write the converted tables, replayed log and a `migrate` audit event to a new database; return a summary."""
    base, tail = select_history(disks)
    machine, digests = Checkpoint(disks[0].identity.cluster_id, disks[0].identity.generation), TargetDigests()
    try:
        with closing(sqlite3.connect(path, isolation_level=None)) as db:
            enable_shrinking(db)
            db.execute("PRAGMA synchronous = OFF")  # a repeat builds it again
            db.execute("BEGIN")
            machine.create(db)
            keys: set[tuple[str, str]] = set()
            if base.path is not None:
                with open_unmodified(base.path) as old:
                    convert_tables(old, db, digests)
                    keys.update(old.execute("SELECT principal, key FROM operations"))
            replay(db, machine, tail, digests, keys)
            db.execute("UPDATE head SET revision = revision + 1")
            db.execute(
                "INSERT INTO events (revision, ordinal, at_ms, actor, op, why)"
                " SELECT revision, 0, MAX(now_ms, ?), 'local', 'migrate', ? FROM head",
                (now_ms, f"from release 0.0.1 at log entry {base.index + len(tail)}"),
            )
            db.execute("COMMIT")
            (schedules,) = db.execute("SELECT COUNT(*) FROM schedules WHERE deleted_ms IS NULL").fetchone()
            tallies = db.execute("SELECT count, state FROM tallies WHERE count > 0 ORDER BY state").fetchall()
    except (sqlite3.Error, msgspec.MsgspecError, ValueError, KeyError, TypeError) as error:
        raise Failure(
            f"{base.path or path}: cannot be converted ({' '.join(str(error).split())}); if the file is damaged, {REPAIR}"
        ) from error
    runs = ", ".join(f"{count} {state}" for count, state in tallies) or "none"
    return f"schedules: {schedules}; runs: {runs}; log entries replayed: {len(tail)}"


def _install_drafts(voters: Sequence[_Voter]) -> None:
    """Rename the archived Raft logs so they cannot be used, then move each draft to its data directory.

    Raises Failure, before any change, if an archive is missing.
    """
    for voter in voters:
        if not voter.archive.is_dir():  # the commit point was not reached, so the drafts may be incomplete or stale
            raise Failure(f"{voter.archive}: missing; put the old folder of {voter.name} back where it was")
    for voter in voters:
        if (voter.archive / RAFT).exists():
            _rename_durably(voter.archive / RAFT, voter.archive / RETIRED_RAFT)
    for voter in voters:
        if not voter.draft.exists():
            continue
        if is_anchored(voter.data_dir):
            install(voter.draft, voter.data_dir, "migrate")
        else:
            _rename_durably(voter.draft, voter.data_dir)


def _rename_durably(source: Path, target: Path) -> None:
    """Rename a path and fsync its new parent directory."""
    source.rename(target)
    sync_folder(target.parent)


def _success_message(folder: Path, voters: Sequence[_Voter], summary: str) -> str:
    """Return the text printed after a migration: the summary, the archive paths and the next steps."""
    lines = [
        f"migrated {folder} from release 0.0.1",
        f"  {summary}",
        *(f"  old data of {voter.name}: {voter.archive}" for voter in voters),
        "next:",
        *(f"  move {voter.data_dir} to the host of {voter.name}" for voter in voters if not voter.is_local),
        "  make sure that no host still has an old folder as its data_dir",
        "  start all voters with this release; the first election needs all of them",
        "  start the workers with this release",
    ]
    return "\n".join(lines)
