"""`fencepost restore`: a backup becomes the data folders of all voters, in a new generation, offline.

All is built beside its place first. Then the old folders are moved aside, and only then the new ones get their names. So a
restore that is cut off leaves voters without a folder, and without them the others elect nobody: it is repeated as a whole.
"""

import shutil
import sqlite3
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from fencepost.admin.atomic_files import put_in_place
from fencepost.admin.requirements import require_sqlite
from fencepost.admin.voter_folders import create_disks, move_aside, voters_in
from fencepost.cluster.errors import Unfit
from fencepost.cluster.snapshot import image
from fencepost.cluster.snapshot.copy import InvalidCopy
from fencepost.cluster.storage.checkpoint_db_schema import FILE_NAME as CHECKPOINT
from fencepost.cluster.storage.disk_identity import FolderLock, Tables, read_identity
from fencepost.cluster.storage.disk_space import LOW_BYTES, free_bytes_of
from fencepost.cluster.storage.raft_db_schema import FILE_NAME as RAFT
from fencepost.cluster.storage.sqlite import open_unmodified
from fencepost.config.files import NodeConfig
from fencepost.errors import Failure
from fencepost.runner.checkpoint.apply.restore import Restore, restore
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Event
from fencepost.runner.checkpoint.tables import queries, schema
from fencepost.runner.checkpoint.tables.cursors import EventMark
from fencepost.runner.ids import instant_text

MAX_SKEW_MS: Final = 3_600_000
"""An old voter whose clock was not further ahead is believed: what it has run must not be due again."""


@dataclass(frozen=True, slots=True)
class Wish:
    """What a human wants restored.

    Attributes:
        backup: the file.
        folder: of the cluster, with the configuration of one voter at least.
        attester: states that no voter of an earlier generation is left.
        statement: in these words, which go on the trail.
        generation: the one to begin; None if what is left of the old voters tells it.
    """

    backup: Path
    folder: Path
    attester: str
    statement: str
    generation: int | None = None


class OldVoter(NamedTuple):
    """What is left of a voter.

    Attributes:
        folder: its own.
        generation: of its disk.
        worked_ms: until when it knows that it has worked.
        knows: what it says of generations counts: a restore made it, or it has gone on from what the backup holds.
    """

    folder: Path
    generation: int
    worked_ms: int
    knows: bool


class Begun(NamedTuple):
    """A new generation in the tables of a backup: whose they are, what was declared, and what they held."""

    origin: image.Origin
    declared: Restore
    changed_ms: int
    schedules: int
    runs: Mapping[str, int]


@dataclass(frozen=True, slots=True)
class Restored:
    """What became of a backup.

    Attributes:
        taken_ms: when it was taken, milliseconds since the epoch.
        changed_ms: when the newest change in it was made.
        schedules: how many it holds.
        restored_ms: what is due after this instant runs.
        generation: the one that begins.
        runs: how many had not ended, by the state that they are in now.
        places: the new data folder of each voter.
        elsewhere: the voters that have no configuration here.
        aside: the old data folders.
    """

    taken_ms: int
    changed_ms: int
    schedules: int
    restored_ms: int
    generation: int
    runs: Mapping[str, int]
    places: Mapping[str, Path]
    elsewhere: tuple[str, ...]
    aside: tuple[Path, ...]


def restore_backup(
    wish: Wish, now_ms: int, token_hex: Callable[[int], str], answers: Callable[[str], bool]
) -> Restored:
    """Make the data folders of all voters out of a backup, and move the old ones aside.

    Args:
        now_ms: this host's wall clock, milliseconds since the epoch.
        token_hex: returns so many random bytes as hex.
        answers: whether anything takes a connection at a base URL.

    Raises:
        Failure, Mistake, Unfit: the backup, the configuration or a folder cannot be used, or a voter still answers; nothing
            is changed then.
    """
    require_sqlite()
    nodes = voters_in(wish.folder)
    any_node = next(iter(nodes.values()))
    places = {name: any_node.data_dir.parent / name for name in any_node.voters}
    places |= {name: node.data_dir for name, node in nodes.items()}
    drafts = {name: place.with_name(f".{place.name}.restore-{token_hex(4)}") for name, place in places.items()}
    with ExitStack() as undo:
        for place in places.values():
            if (place / RAFT).is_file():
                undo.callback(FolderLock.take(place).release)
        _refuse_living(any_node.voters, answers)
        for draft in drafts.values():
            undo.callback(shutil.rmtree, draft, ignore_errors=True)  # gone by then if it was renamed
        try:
            any_node.data_dir.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            _demand_room(any_node.data_dir.parent, wish.backup, len(places))
            above = undo.enter_context(tempfile.TemporaryDirectory(prefix=".restore-", dir=any_node.data_dir.parent))
            begun = _begun(wish, any_node, tuple(places.values()), Path(above) / "tables.db", now_ms)
            origin, declared = begun.origin, begun.declared
            tables = Tables(Path(above) / "tables.db", origin.cluster_version)
            create_disks(drafts, tables, origin.cluster_id, declared.generation, token_hex)
            aside = tuple(move_aside(place) for place in places.values() if place.is_dir() and any(place.iterdir()))
        except OSError as fault:
            raise Failure(f"{fault.filename or wish.folder}: cannot be restored: {fault.strerror}") from fault
        for name, draft in drafts.items():
            put_in_place(draft, places[name], "restore")
    elsewhere = tuple(name for name in places if name not in nodes)
    held = origin.taken_ms, begun.changed_ms, begun.schedules
    return Restored(*held, declared.now_ms, declared.generation, begun.runs, places, elsewhere, aside)


def _refuse_living(voters: Mapping[str, str], answers: Callable[[str], bool]) -> None:
    if living := [f"{name} ({url})" for name, url in sorted(voters.items()) if answers(url)]:
        raise Failure(
            f"still answering: {', '.join(living)}. If a majority of the {len(voters)} voters can run, nothing is lost: start"
            " them, and replace the disk of each other one (docs/how-to/replace-a-voter.md). If not, stop what answers, and say"
            " this again. Nothing was changed"
        )


def _demand_room(parent: Path, backup: Path, voters: int) -> None:
    """Raise a Failure if the disk cannot take the tables of each voter and those that they are copied from."""
    needed = 2 * backup.stat().st_size * (voters + 1) + LOW_BYTES  # indexes take as much as rows at most
    if (free := free_bytes_of(parent)()) < needed:
        raise Failure(
            f"{parent}: {free >> 20} MiB are free, and restoring takes {needed >> 20} MiB; make room, and say this again."
            " Nothing was changed"
        )


def _begun(wish: Wish, node: NodeConfig, places: tuple[Path, ...], path: Path, now_ms: int) -> Begun:
    """Fill a database from the backup, and begin the new generation in it."""
    try:
        with wish.backup.open("rb") as file, closing(sqlite3.connect(path, isolation_level=None)) as db:
            db.execute("PRAGMA journal_mode = OFF")  # nobody reads it unless all went well
            db.execute("PRAGMA synchronous = OFF")
            db.execute("BEGIN")
            origin = image.load(file, db)
            _check(wish, origin, node, now_ms)
            schema.complete(db)  # an earlier program may have written it
            newest = next(iter(queries.events(db, run_id=None, limit=1)), None)
            old = [*_old_voters(origin, {place.parent for place in places}, newest)]
            near = (each.worked_ms for each in old if each.worked_ms < now_ms + MAX_SKEW_MS)
            declared = Restore(
                _generation(wish, origin, old, places),
                max(now_ms, *near, 0),
                wish.attester,
                wish.statement,
                origin.cluster_version,
            )
            changed_ms = queries.head(db).now_ms
            (schedules,) = db.execute("SELECT COUNT(*) FROM schedules WHERE deleted_ms IS NULL").fetchone()
            begun = Begun(origin, declared, changed_ms, schedules, restore(db, declared))
            db.execute("COMMIT")
    except InvalidCopy as fault:
        raise Failure(f"{wish.backup}: {fault}; nothing was restored, take another backup") from fault
    except sqlite3.Error as fault:
        raise Failure(f"{wish.backup}: its tables cannot be used ({fault}); use the version that wrote it") from fault
    return begun


def _check(wish: Wish, origin: image.Origin, node: NodeConfig, now_ms: int) -> None:
    if origin.cluster_id != node.cluster_id:
        raise Failure(
            f"{wish.backup}: it is of cluster {origin.cluster_id}, and {wish.folder} of {node.cluster_id}; name the"
            f" folder of the same cluster, or make it again with `fencepost init --cluster-id {origin.cluster_id}`"
        )
    if origin.cluster_version > VERSION:
        raise Failure(f"{wish.backup}: a later version of fencepost wrote it; restore it with that")
    if now_ms < origin.taken_ms:
        taken, now = instant_text(origin.taken_ms), instant_text(now_ms)
        raise Failure(f"{wish.backup}: taken at {taken}, and by this host's clock it is {now}; set the clock first")


def _generation(wish: Wish, origin: image.Origin, old: Sequence[OldVoter], places: Sequence[Path]) -> int:
    """Return the generation to begin: a backup may be restored again, and what the first restore numbered is used up.

    A folder that was moved aside is older than the one that took its place, and does not know of that one's generation.
    One that lacks what the backup holds, and that no restore made, was never a voter of this cluster: it knows of none.
    """
    latest = max([origin.generation, *(each.generation for each in old)])
    if wish.generation is None:
        if not any(each.knows and each.folder in places for each in old):
            raise Failure(
                f"{wish.folder}: nothing is left of the last voters that tells how often this cluster was restored. Add"
                f" --generation {latest + 1} if this backup was never restored before, else a number that is"
                " higher than each generation since"
            )
        return latest + 1
    if wish.generation <= latest:
        raise Failure(f"--generation {wish.generation}: there was a generation {latest} already; name a later one")
    return wish.generation


def _old_voters(origin: image.Origin, parents: set[Path], newest: Event | None) -> Iterator[OldVoter]:
    """Yield what is left of a cluster's voters; a folder that `init` made and nobody started tells nothing."""
    for file in sorted(found for parent in parents for found in parent.glob(f"*/{RAFT}")):
        try:
            identity = read_identity(file.parent)
        except Unfit:
            continue
        checkpoint = file.with_name(CHECKPOINT)
        if identity.cluster_id == origin.cluster_id and (identity.generation > 1 or checkpoint.exists()):
            yield OldVoter(file.parent, identity.generation, *_read_tables(checkpoint, origin, newest))


def _read_tables(checkpoint: Path, origin: image.Origin, newest: Event | None) -> tuple[int, bool]:
    """Return up to when a voter has worked, and whether it `knows`; 0 and no if its tables cannot be read."""
    with suppress(Unfit, sqlite3.Error), open_unmodified(checkpoint) as db:
        head = queries.head(db)
        knows = head.restored_ms is not None and head.generation > origin.generation
        if newest is not None and not knows:
            after = EventMark(newest.revision, newest.ordinal + 1)
            knows = queries.events(db, run_id=None, limit=1, before=after) == [newest]
        return head.now_ms, knows
    return 0, False


def next_steps(restored: Restored) -> str:
    """Return what was done and what to do now, for a person."""
    runs = ", ".join(f"{count} {state}" for state, count in restored.runs.items()) or "none"
    lines = [
        f"restored the backup of {instant_text(restored.taken_ms)} as generation {restored.generation}",
        f"  schedules: {restored.schedules}; newest change: {instant_text(restored.changed_ms)}",
        f"  runs that had not ended: {runs}",
        f"  instants of commands up to {instant_text(restored.restored_ms)} that it does not hold are skipped",
        *(f"  moved aside: {old}" for old in restored.aside),
        "next (restore on no other host: voters of two restores elect nobody):",
        *(f"  move {restored.places[name]} to the host of {name}" for name in restored.elsewhere),
        "  start all voters: the first election needs each of them",
        "  fencepost unknown    # what a human has to look at",
    ]
    return "\n".join(lines)
