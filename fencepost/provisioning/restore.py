"""`fencepost restore`: builds every voter's data folder from a backup, offline, in a new generation.

All folders are staged first. The old ones are then moved aside, and only then are the new ones renamed into place. An
interrupted restore thus leaves some voter without a folder, which prevents any election; it must be repeated in full.
"""

import os
import shlex
import shutil
import sqlite3
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from fencepost.cluster.errors import Unfit
from fencepost.cluster.snapshot import compressed, image
from fencepost.cluster.snapshot.copy import InvalidCopy
from fencepost.cluster.storage.checkpoint_db_schema import FILE_NAME as CHECKPOINT
from fencepost.cluster.storage.disk_identity import FolderLock, Tables, read_identity
from fencepost.cluster.storage.disk_space import LOW_BYTES, free_space_probe
from fencepost.cluster.storage.raft_db_schema import FILE_NAME as RAFT
from fencepost.cluster.storage.sqlite import enable_shrinking, open_unmodified
from fencepost.config.files import NodeConfig
from fencepost.errors import Failure
from fencepost.manual import cite
from fencepost.models.recovery.restored import attest_restored_command
from fencepost.provisioning.data_dirs import (
    aside_path,
    finish_moving_aside,
    install,
    is_vacant,
    move_aside,
    require_replaceable,
    workspace,
)
from fencepost.provisioning.mounts import is_anchored
from fencepost.provisioning.requirements import require_sqlite
from fencepost.provisioning.restore_placement import Placement, plan_placement
from fencepost.provisioning.voter_folders import create_disks, load_voters
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Event
from fencepost.runner.checkpoint.tables import queries, schema_upgrade
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.checkpoint.tables.alerts import notifications
from fencepost.runner.checkpoint.tables.dependants.required_chains import stopped_work
from fencepost.runner.checkpoint.tables.schema import NOT_JOB
from fencepost.runner.ids import format_timestamp

MAX_SKEW_MS: Final = 3_600_000
"""How far ahead an old voter's clock is still trusted, so that occurrences it ran do not become due again."""
_RECONNECT_WORKERS: Final = (
    "  fencepost credential rotate WORKER | ssh HOST fencepost join /etc/fencepost-worker --start"
    "   # for each worker that knows none of the new addresses"
)
_MOVED_EARLIER: Final = (
    "  a schedule that has since run at an earlier time runs again at its old time,"
    " unless you apply its current definition first"
)
_EARLY_WORK: Final = (
    "  look for work that was done early since the backup, by `trigger` or by hand, or it will run again; record it with"
    " `fencepost resolve NAME --period PERIOD --done --because TEXT`, or without `once`, pause its schedule past that time"
    " with `fencepost disable NAME --until TIME`"
)
_RESOLVE_ALERTS: Final = (
    "  first resolve this cluster's open alerts in PagerDuty:"
    " the restored cluster cannot close those that opened after the backup"
)


@dataclass(frozen=True, slots=True)
class RestoreRequest:
    """The operator's arguments to `restore`.

    Attributes:
        folder: the cluster folder, with at least one voter's configuration.
        attester: who attests that no voter of an earlier generation remains.
        statement: the attestation, for the audit log.
        generation: the new generation; None to derive it from the old data folders.
        hosts: the new host of each voter that moves.
    """

    backup: Path
    folder: Path
    attester: str
    statement: str
    generation: int | None = None
    hosts: Mapping[str, str] = field(default_factory=dict)


class OldVoter(NamedTuple):
    """A surviving data folder of the cluster being restored.

    Attributes:
        active_until_ms: the latest cluster time that it recorded.
        proves_generation: a later restore created it, or its history continues the backup's.
    """

    folder: Path
    generation: int
    active_until_ms: int
    proves_generation: bool


class LoadedBackup(NamedTuple):
    """The backup's header, the restore operation applied to its tables, and statistics for the report."""

    origin: image.Origin
    operation: Restore
    changed_ms: int
    schedules: int
    runs: Mapping[str, int]
    scheduled_jobs: int
    paused_required: Sequence[str] = ()
    uses_pagerduty: bool = False


@dataclass(frozen=True, slots=True)
class Restored:
    """The result of a restore.

    Attributes:
        taken_ms: when the backup was taken.
        changed_ms: time of the latest change in the backup.
        schedules: number of schedules restored.
        restored_ms: occurrences due after this time will run.
        runs: number of unfinished runs, by their state after the restore.
        data_dirs: each voter's new data folder.
        aside: where the old data folders were moved.
        scheduled_jobs: number of one-off jobs that are not due yet.
        paused_required: the required schedules that a pause in the backup stops.
        uses_pagerduty: the backup has a notification rule for PagerDuty.
    """

    taken_ms: int
    changed_ms: int
    schedules: int
    restored_ms: int
    generation: int
    runs: Mapping[str, int]
    data_dirs: Mapping[str, Path]
    placement: Placement
    aside: tuple[Path, ...]
    scheduled_jobs: int
    paused_required: Sequence[str] = ()
    uses_pagerduty: bool = False


def restore_backup(
    request: RestoreRequest, now_ms: int, token_hex: Callable[[int], str], is_reachable: Callable[[str], bool]
) -> Restored:
    """Create every voter's data folder from a backup, and move the old folders aside.

    Args:
        token_hex: like `secrets.token_hex`.
        is_reachable: whether a base URL accepts connections.

    Raises:
        Failure, InputError, Unfit: the backup, configuration or a folder is unusable, or a voter is still reachable;
            nothing was changed, unless the message says that the restore is incomplete.
    """
    require_sqlite()
    nodes, placement = load_voters(request.folder), plan_placement(request.folder, request.hosts)
    any_node = next(iter(nodes.values()))
    data_dirs = {name: any_node.data_dir.parent / name for name in any_node.voters}
    data_dirs |= {name: node.data_dir for name, node in nodes.items()}
    require_replaceable(any_node.data_dir, data_dirs.values())
    drafts = {
        name: workspace(data_dir) / f".{data_dir.name}.restore-{token_hex(4)}" for name, data_dir in data_dirs.items()
    }
    with ExitStack() as cleanup:
        for data_dir in data_dirs.values():
            if (data_dir / RAFT).is_file() or is_anchored(data_dir):
                cleanup.callback(FolderLock.take(data_dir).release)
        _require_voters_unreachable(placement, is_reachable)
        for draft in drafts.values():
            cleanup.callback(shutil.rmtree, draft, ignore_errors=True)  # gone by then if it was renamed
        try:
            any_node.data_dir.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            own_workspace = workspace(any_node.data_dir)
            _require_disk_space([own_workspace, *map(workspace, data_dirs.values())], request.backup)
            for data_dir in data_dirs.values():
                finish_moving_aside(data_dir)
            scratch = cleanup.enter_context(tempfile.TemporaryDirectory(prefix=".restore-", dir=own_workspace))
            loaded = _load_backup(request, any_node, tuple(data_dirs.values()), Path(scratch) / "tables.db", now_ms)
            origin, operation = loaded.origin, loaded.operation
            tables = Tables(Path(scratch) / "tables.db", origin.cluster_version)
            create_disks(drafts, tables, origin.cluster_id, operation.generation, token_hex)
            placement.write()
            aside = _swap_folders(drafts, data_dirs)
        except InvalidCopy as error:
            raise Failure(f"{request.backup}: {error}; nothing was restored, use another backup") from error
        except OSError as error:
            raise Failure(f"{error.filename or request.folder}: cannot be restored: {error.strerror}") from error
    return Restored(
        taken_ms=origin.taken_ms,
        changed_ms=loaded.changed_ms,
        schedules=loaded.schedules,
        restored_ms=operation.now_ms,
        generation=operation.generation,
        runs=loaded.runs,
        data_dirs=data_dirs,
        placement=placement,
        aside=aside,
        scheduled_jobs=loaded.scheduled_jobs,
        paused_required=loaded.paused_required,
        uses_pagerduty=loaded.uses_pagerduty,
    )


def _swap_folders(drafts: Mapping[str, Path], data_dirs: Mapping[str, Path]) -> tuple[Path, ...]:
    """Move the old data folders aside, rename the drafts into place, and return the old folders' new paths.

    Raises:
        Failure: a move failed; the message gives the location of every old folder.
    """
    moves = {old: aside_path(old) for old in data_dirs.values() if not is_vacant(old)}
    try:
        moved = tuple(move_aside(old) for old in moves)
        for name, draft in drafts.items():
            install(draft, data_dirs[name], "restore")
    except (OSError, Failure) as error:
        cause = str(error)
        if isinstance(error, OSError):
            cause = f"{error.filename or 'an old data folder'}: cannot be moved: {error.strerror}"
        locations = ", ".join(str(aside if os.path.lexists(aside) else old) for old, aside in moves.items())
        kept = f" The old data folders are at {locations}." if moves else ""
        raise Failure(
            f"{cause}.{kept} The restore is incomplete: fix the cause and repeat it before starting any voter"
        ) from error
    return moved


def _require_voters_unreachable(placement: Placement, is_reachable: Callable[[str], bool]) -> None:
    """Probe every voter's old and new URL, and raise Failure if any accepts a connection."""
    voters = placement.config.voters
    urls = sorted({*placement.old_urls.items(), *voters.items()})
    if reachable := [f"{name} ({url})" for name, url in urls if is_reachable(url)]:
        raise Failure(
            f"voters still reachable: {', '.join(reachable)}. If a majority of the {len(voters)} voters can run, nothing is lost: start"
            f" them, and replace the disk of each other one (see {cite('docs/operate/hosts.md')}). If not, stop these voters and"
            " retry. Nothing was changed"
        )


def _require_disk_space(folders: Sequence[Path], backup: Path) -> None:
    """Raise Failure unless the disks can hold a copy of the tables for each item of `folders`.

    Raises InvalidCopy if the backup cannot be decompressed.
    """
    size = 0
    if backup.is_file():  # a pipe can be read only once
        with backup.open("rb") as file:
            size = compressed.uncompressed_size(file)
    devices = [folder.stat().st_dev for folder in folders]
    for folder, device in zip(folders, devices, strict=True):
        needed = 2 * size * devices.count(device) + LOW_BYTES  # indexes take as much as rows at most
        if (free := free_space_probe(folder)()) < needed:
            raise Failure(
                f"{folder}: {free >> 20} MiB are free, and restoring takes {needed >> 20} MiB; free disk space and retry."
                " Nothing was changed"
            )


def _load_backup(
    request: RestoreRequest, node: NodeConfig, data_dirs: tuple[Path, ...], path: Path, now_ms: int
) -> LoadedBackup:
    """Load the backup into a new database at `path`, and start the new generation in it.

    Raises InvalidCopy if the backup is damaged, and Failure if it does not fit this cluster or no safe generation is
    known.
    """
    try:
        with request.backup.open("rb") as file, closing(sqlite3.connect(path, isolation_level=None)) as db:
            enable_shrinking(db)
            db.execute("PRAGMA journal_mode = OFF")  # the file is discarded on any failure
            db.execute("PRAGMA synchronous = OFF")
            db.execute("BEGIN")
            origin = image.load(file, db)
            _check_origin(request, origin, node, now_ms)
            schema_upgrade.complete(db)  # an older version may have written it
            newest = next(iter(queries.events(db, run_id=None, limit=1)), None)
            parents = {parent for data_dir in data_dirs for parent in (data_dir.parent, workspace(data_dir))}
            old = [*_old_voters(origin, parents, newest)]
            plausible_times = (each.active_until_ms for each in old if each.active_until_ms < now_ms + MAX_SKEW_MS)
            operation = Restore(
                _next_generation(request, origin, old, data_dirs),
                max(now_ms, *plausible_times, 0),
                request.attester,
                request.statement,
                origin.cluster_version,
                freeze=True,  # the backup lacks later cancellations and edits, which the operator must repeat first
                backup_ms=origin.taken_ms,
            )
            changed_ms = queries.head(db).now_ms
            (schedules,) = db.execute(
                f"SELECT COUNT(*) FROM schedules WHERE deleted_ms IS NULL AND {NOT_JOB}"  # noqa: S608 -- a constant
            ).fetchone()
            runs = restore(db, operation)
            (jobs,) = db.execute("SELECT COUNT(*) FROM schedules WHERE job_due_ms IS NOT NULL").fetchone()
            paused = sorted({name for names in stopped_work(db).values() for name in names})
            uses_pagerduty = bool(notifications.pagerduty_rule_ids(db))
            loaded = LoadedBackup(origin, operation, changed_ms, schedules, runs, jobs, paused, uses_pagerduty)
            db.execute("COMMIT")
    except sqlite3.Error as error:
        raise Failure(
            f"{request.backup}: its tables cannot be used ({error}); use the version that wrote it"
        ) from error
    return loaded


def _check_origin(request: RestoreRequest, origin: image.Origin, node: NodeConfig, now_ms: int) -> None:
    """Raise Failure if the backup is from another cluster, a newer version, or the future of this host's clock."""
    if origin.cluster_id != node.cluster_id:
        raise Failure(
            f"{request.backup}: belongs to cluster {origin.cluster_id}, but {request.folder} to {node.cluster_id}; use the"
            f" folder of the same cluster, or recreate it with `fencepost init --cluster-id {origin.cluster_id}`"
        )
    if origin.cluster_version > VERSION:
        raise Failure(f"{request.backup}: a later version of fencepost wrote it; restore it with that version")
    if now_ms < origin.taken_ms:
        taken, now = format_timestamp(origin.taken_ms), format_timestamp(now_ms)
        raise Failure(f"{request.backup}: taken at {taken}, and by this host's clock it is {now}; set the clock first")


def _next_generation(
    request: RestoreRequest, origin: image.Origin, old: Sequence[OldVoter], data_dirs: Sequence[Path]
) -> int:
    """Return a generation higher than any used so far; the same backup may have been restored before.

    Only a current data folder with `proves_generation` can establish that. One that was moved aside predates its
    replacement, and one without the backup's history was never a voter of this cluster.

    Raises:
        Failure: `--generation` is needed but missing, or too low.
    """
    latest = max([origin.generation, *(each.generation for each in old)])
    if request.generation is None:
        if not any(each.proves_generation and each.folder in data_dirs for each in old):
            raise Failure(
                f"{request.folder}: cannot determine the restore generation without a data folder of the last voters. Add"
                f" --generation {latest + 1} if this backup was never restored before, else a number that is"
                " higher than each generation since"
            )
        return latest + 1
    if request.generation <= latest:
        raise Failure(f"--generation {request.generation}: generation {latest} is already used; choose a higher one")
    return request.generation


def _old_voters(origin: image.Origin, parents: set[Path], newest: Event | None) -> Iterator[OldVoter]:
    """Yield this cluster's data folders under `parents`, except those that `init` created and that never started."""
    for file in sorted(found for parent in parents for found in parent.glob(f"*/{RAFT}")):
        try:
            identity = read_identity(file.parent)
        except Unfit:
            continue
        checkpoint = file.with_name(CHECKPOINT)
        if identity.cluster_id == origin.cluster_id and (identity.generation > 1 or checkpoint.exists()):
            yield OldVoter(file.parent, identity.generation, *_inspect_old_checkpoint(checkpoint, origin, newest))


def _inspect_old_checkpoint(checkpoint: Path, origin: image.Origin, newest: Event | None) -> tuple[int, bool]:
    """Return an old checkpoint's latest cluster time, and whether it is at least as new as the backup.

    It is if a later restore created it, or it has the backup's `newest` audit event. Returns (0, False) if unreadable.
    """
    with suppress(Unfit, sqlite3.Error), open_unmodified(checkpoint) as db:
        # An earlier release may have written it, so only the columns that all releases have are read.
        generation, now_ms, restored_ms = db.execute("SELECT generation, now_ms, restored_ms FROM head").fetchone()
        proves_generation = restored_ms is not None and generation > origin.generation
        if newest is not None and not proves_generation:
            proves_generation = events.has_event(db, newest)
        return now_ms, proves_generation
    return 0, False


def next_steps(restored: Restored, started: Sequence[str] = ()) -> str:
    """Report a restore, the units in `started`, and what remains to be done."""
    placement = restored.placement
    runs = ", ".join(f"{count} {state}" for state, count in restored.runs.items()) or "none"
    jobs = f"  scheduled one-off jobs: {restored.scheduled_jobs}; they run even if they were cancelled or postponed after the backup"
    definitions = "  schedules run as the backup defines them, even if they were edited, disabled or deleted since"
    paused = (
        f"  required work that stays paused: {', '.join(restored.paused_required)};"
        " if its pause had ended since the backup, run `fencepost enable` again"
    )
    restored_at = format_timestamp(restored.restored_ms)
    folder = placement.local_files[0].absolute().parent
    operator_config, recovery_config = (shlex.quote(str(folder / name)) for name in ("operator.toml", "recovery.toml"))
    lines = [
        f"restored the backup of {format_timestamp(restored.taken_ms)} as generation {restored.generation}",
        "  the cluster is frozen: no work starts until `fencepost unfreeze`",
        f"  schedules: {restored.schedules}; newest change: {format_timestamp(restored.changed_ms)}",
        f"  unfinished runs: {runs}",
        f"  occurrences due between the backup and {restored_at} may have run, and are skipped unless they are webhooks",
        *([definitions] if restored.schedules else []),
        *([_MOVED_EARLIER] if restored.schedules else []),
        *([jobs] if restored.scheduled_jobs else []),
        *([paused] if restored.paused_required else []),
        *(f"  moved aside: {old}" for old in restored.aside),
        *(f"  updated addresses: {file}" for file in placement.texts),
        *(f"  started {unit}" for unit in started),
        "next (do not restore on another host: voters from separate restores cannot elect a leader):",
        *([_RESOLVE_ALERTS] if restored.uses_pagerduty else []),
        f"  export FENCEPOST_CONFIG={operator_config}   # for the commands below; in a voter's pod, run `fencepost status` for them",
        *(f"  {step}" for step in placement.next_steps(restored.data_dirs, is_started=bool(started))),
        *([_RECONNECT_WORKERS] if placement.config.voters != placement.old_urls else []),
        "  apply your schedule files again, if they have changed since the backup",
        "  repeat any cancel, disable, delete or postponement since the backup",
        *([_EARLY_WORK] if restored.schedules else []),
        "  fencepost unknown    # lists the runs that need an attestation",
        *([f"  {attest_restored_command(recovery_config)}"] if restored.runs else []),
        "  fencepost runs --outstanding   # lists the required work that has no recorded success",
        "  fencepost unfreeze   # starts the work; never in a rehearsal",
    ]
    return "\n".join(lines)
