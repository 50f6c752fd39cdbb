"""Simulates the permanent loss of all voters, and a restore from backup.

The checkers rewind to the backup, but keep what a restore cannot undo: permits, submissions, requests and deliveries.
"""

import copy
import sqlite3
from contextlib import closing
from io import BytesIO
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from fencepost.cluster.ports import Identity
from fencepost.cluster.snapshot import image
from fencepost.cluster.storage.disk_identity import Tables, create_disk
from fencepost.cluster.storage.sqlite import open_reader
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.ids import uuid7_ms
from tests.explore.simulate.rows import Rows
from tests.explore.simulate.schedule_files import DELIVERY

if TYPE_CHECKING:
    from tests.explore.simulate.backups import Backup
    from tests.explore.simulate.world import World

REPEATED = 4
"""The number of mutations that are retried with their original keys after a restore."""
MAX_BACKLOG_MS = 86_400_000


class CheckerSnapshot(NamedTuple):
    """The checker's rows and attested attempts at the time of a backup."""

    rows: Rows
    vouched: dict[tuple[str, int], str]


def _has_endless_backlog(backup: Rows, now_ms: int) -> bool:
    """Return whether restoring this backup would create more webhook deliveries than a simulation can finish.

    A restored cluster sends every occurrence since the backup. During a clock leap of weeks, there are millions.
    """
    webhooks = (row for row in backup.schedules.values() if row["name"] == DELIVERY)
    return any(now_ms - row["watermark_ms"] > MAX_BACKLOG_MS for row in webhooks)


class Generations:
    """Keeps restorable backups and restores them as new generations."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._snapshots: dict[tuple[str, int], CheckerSnapshot] = {}
        self._kept: list[tuple[bytes, CheckerSnapshot]] = []
        self.generation = 1
        self._random = Random(f"{world.plan.seed} restores")

    @property
    def has_restored(self) -> bool:
        """Whether a backup was restored."""
        return self.generation > 1

    def snapshot_checker(self, voter: str, index: int) -> None:
        """Snapshot the checker's state for a voter's copy, if `index` is the newest applied entry."""
        checker = self._world.checker
        if index == checker.newest_index:
            rows = copy.deepcopy(checker.rows, {id(self._world): self._world})
            self._snapshots[voter, index] = CheckerSnapshot(rows, dict(checker.statements.vouched))

    def keep(self, backup: Backup) -> None:
        """Keep a backup for restores if there is a matching checker snapshot."""
        known = self._snapshots.get((backup.origin.voter, backup.origin.applied_index))
        if known is not None:
            self._kept.append((backup.content, known))

    def _back_up(self) -> None:
        """Take and keep a backup from an up-to-date voter, if there is one."""
        for name, voter in self._world.live_voters.items():
            store = voter.checkpoint
            if store is None or store.applied_index != self._world.checker.newest_index or store.entries_in_trial:
                continue
            with voter.fuse.suspended():
                store.commit()
            self.snapshot_checker(name, store.applied_index)
            written = BytesIO()
            with closing(open_reader(store.path)) as db:
                image.write(db, written, voter=name, taken_ms=voter.clock.wall_ms())
            self._kept.append((written.getvalue(), self._snapshots[name, store.applied_index]))
            return

    def restore(self) -> list[str]:
        """Kill all voters and restore a random backup onto new disks, if one exists. Return idempotency keys to retry."""
        world = self._world
        if not self._kept:
            self._back_up()
        if not self._kept:
            return []
        content, known = self._random.choice(self._kept)
        minted_ms = [uuid7_ms(each.key) or 0 for each in world.checker.answers.changes]
        shown_ms = (clock.wall_ms() for clock in world.clocks.values())
        # The restoring host's clock is assumed to be later than every earlier event.
        now_ms = max(world.checker.rows.head["now_ms"], *shown_ms, *minted_ms) + 1
        if _has_endless_backlog(known.rows, now_ms):
            world.note("restore left out")
            return []
        for name in list(world.live_voters):
            world.kill_voter(name, power=False)
        self.generation += 1
        world.note("restore", generation=self.generation, revision=known.rows.head["revision"])
        with closing(sqlite3.connect(world.home / f"tables-{self.generation}.db", isolation_level=None)) as db:
            db.execute("BEGIN")
            try:
                origin = image.load(BytesIO(content), db)
                declared = Restore(self.generation, now_ms, "olga", "all voters are gone", origin.cluster_version)
                world.coverage.on = True
                restore(db, declared)
            except Exception as fault:  # noqa: BLE001 - any failure is a violation
                world.checker.report(f"a backup cannot be restored: {fault!r}")
                return []
            finally:
                world.coverage.on = False
            db.execute("COMMIT")
            world.checker.restored(db, copy.deepcopy(known.rows, {id(world): world}), dict(known.vouched))
        members = {name: f"{1_000 * self.generation + rank:032x}" for rank, name in enumerate(world.voters)}
        tables = Tables(world.home / f"tables-{self.generation}.db", origin.cluster_version)
        for name in world.voters:
            disk = world.disks[name] = world.new_disk(name, f"{name}-{self.generation}")
            create_disk(disk.folder, Identity(origin.cluster_id, self.generation, name, members[name], members), tables)
            world.loop.after(2 * self._random.random(), None, world.start, name)
        asked = [each.key for each in world.checker.answers.changes if not each.who.startswith("guest")]
        return self._random.sample(asked, min(REPEATED, len(asked)))
