"""Single-byte corruption of a voter's data directory.

The voter is a follower in a cluster of three, or a single leader. It applies further commands, and its state is
then compared with that of an uncorrupted voter.
"""

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

from fencepost.cluster import node
from fencepost.cluster.entry import REGULAR
from fencepost.cluster.errors import Applied, FailStop, Unfit
from fencepost.cluster.messages import Append
from fencepost.cluster.ports import Timing
from fencepost.cluster.raft.proposals import Outcome
from fencepost.cluster.snapshot.compaction import Bounds
from fencepost.cluster.storage.disk_identity import create_disk
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from tests.explore.changed_bytes.verdict import Fate, Verdict
from tests.support import rows
from tests.support.checkpoint import CLUSTER, CheckpointDriver, webhook_spec
from tests.support.executor import ManualExecutor
from tests.support.raft import FakeLink, ManualClock, identity

LATER_COMMANDS = 12
"""How many commands come after the bytes have changed."""
TERM = 1

Rows = dict[str, list[tuple[Any, ...]]]


class RecordingCheckpoint(Checkpoint):
    """Keeps the commands that it is given."""

    def __init__(self) -> None:
        super().__init__(CLUSTER)
        self.commands: list[bytes] = []

    def apply(self, db: sqlite3.Connection, command: bytes) -> Any:
        self.commands.append(command)
        return super().apply(db, command)


@cache
def workload() -> tuple[bytes, ...]:
    """Return a short workload that populates most tables."""
    machine = RecordingCheckpoint()
    driver = CheckpointDriver(machine=machine)
    driver.acquire()
    driver.apply(rows.spec("tick", schedule_id=_id(1)), rows.spec("beside", schedule_id=_id(2), overlap="allow"))
    driver.apply(webhook_spec("hook", schedule_id=_id(3)), endpoints=(rows.endpoint(),))
    for n in range(1, 12):
        run_id = driver.admitted(driver.now_ms + 1_000)
        if n % 5 == 0:
            driver.lose(run_id)
            driver.attest(run_id)
        else:
            driver.finish(run_id, succeeded=n % 3 != 0)
    driver.materialise(driver.now_ms, name="beside")
    driver.materialise(driver.now_ms, name="hook")
    for _ in range(LATER_COMMANDS // 4 + 1):
        driver.finish(driver.admitted(driver.now_ms + 1_000))
    return tuple(machine.commands)


def _id(n: int) -> str:
    """Return the `n`th schedule ID."""
    return f"0190a0a0-0000-7000-8000-{n:012x}"


def all_rows(db: sqlite3.Connection) -> Rows:
    """Return each table's sorted rows, and SQLite's integrity check under "indexes"."""
    named = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite_%' ORDER BY name"
    found = {name: sorted(db.execute(f"SELECT * FROM {name}").fetchall(), key=repr) for (name,) in db.execute(named)}
    return {**found, "indexes": db.execute("PRAGMA integrity_check(1)").fetchall()}


@dataclass(frozen=True)
class VoterState:
    """The voter state to compare.

    Attributes:
        log: term and content of each entry that it may still send, by index.
        vote: its term, and who has its vote.
    """

    rows: Rows
    log: dict[int, tuple[int, bytes]]
    last_index: int
    vote: tuple[int, str | None]
    identity: object


class Voter:
    """A voter that was started on a folder."""

    def __init__(self, folder: Path, voters: int, bounds: Bounds) -> None:
        self.clock, self.executor, who = ManualClock(), ManualExecutor(), identity(voters=voters)
        with patch.object(node, "ThreadPoolExecutor", lambda **_: self.executor):
            self._node = node.Node.open(
                folder,
                name=who.name,
                cluster_id=who.cluster_id,
                members=list(who.members),
                machine=Checkpoint(CLUSTER),
                clock=self.clock,
                randomness=Random(1),
                timing=Timing(),
                bounds=bounds,
            )
        self.replica = self._node._replica
        self._link = FakeLink("node2") if voters > 1 else None
        if self._link is not None:
            self.replica.connected(self._link)

    def wait(self, condition: Callable[[], bool]) -> bool:
        """Tick for up to four virtual seconds; return whether the condition came to hold."""
        for _ in range(200):
            if condition():
                return True
            self.clock.mono += 0.02
            self.replica.tick()
        return False

    def commit_commands(self, commands: Sequence[bytes], after: int) -> bool:
        """Commit and apply `commands` following index `after`; return whether that succeeded."""
        if self._link is not None:
            for index, command in enumerate(commands, start=after):
                append = Append(index + 1, index, TERM if index > 1 else 0, ((TERM, REGULAR + command),))
                self.replica.received(self._link, self._link.peer_frame(TERM, append))
                self.replica.tick()
            index = self.replica.catch_up()
            return self.wait(lambda: not self.replica.read_must_wait(index))
        if not self.wait(lambda: self.replica.leadership.role == "leader"):
            return False
        outcomes: list[Outcome] = []
        for command in commands:
            self.replica.propose(command, outcomes.append)
            self.wait(lambda: bool(outcomes))
            if not isinstance(outcomes.pop(), Applied):
                return False
        return True

    def copy_wals(self) -> None:
        """Run pending background WAL checkpoints."""
        for _ in range(8):
            self.clock.mono += 0.2
            self.replica.tick()
            self.executor.run_all()

    def state(self) -> VoterState:
        """Commit the checkpoint and return the voter's comparable state."""
        log, status = self.replica._log, self.replica.status()
        self.replica._checkpoint.commit()
        kept = {entry.index: (entry.term, entry.command) for entry in log.entries[1:]}
        who = self.replica.identity, self.replica.configuration, status.cluster_version
        vote = (
            None if log.voted_for == who[0].name else log.voted_for
        )  # a voter that may have lost its vote records one for itself
        return VoterState(self.replica.read(all_rows), kept, log.last_index, (log.term, vote), who)

    def close(self) -> None:
        self.replica.close()
        self._node._lock.release()


@dataclass(frozen=True)
class VoterFolder:
    """A voter's data directory after a crash or clean shutdown.

    Attributes:
        voters: of its cluster.
        killed: copy the files while open, with the newest pages still in the WALs.
        compacted: its log no longer holds everything.
    """

    voters: int
    killed: bool
    compacted: bool

    @contextmanager
    def started(self, folder: Path) -> Iterator[Voter]:
        """Open a voter on `folder` and close it on exit."""
        bounds = Bounds(every_entries=20, keep_entries=LATER_COMMANDS) if self.compacted else Bounds()
        voter = Voter(folder, self.voters, bounds)
        try:
            yield voter
        finally:
            voter.close()

    def make(self, folder: Path, copy: Callable[[], None]) -> None:
        """Apply all but the last `LATER_COMMANDS` to a new voter. Call `copy` before closing if `killed`, else after."""
        create_disk(folder, identity(voters=self.voters))
        with self.started(folder) as voter:
            assert voter.commit_commands(workload()[: -LATER_COMMANDS - 3], 1)
            if self.compacted:
                voter.copy_wals()
            assert voter.commit_commands(
                workload()[-LATER_COMMANDS - 3 : -LATER_COMMANDS], 1 + len(workload()) - LATER_COMMANDS - 3
            )
            voter.wait(lambda: False)  # until it has committed its tables to their file
            if self.killed:
                copy()
        if not self.killed:
            copy()

    def resume(self, folder: Path) -> VoterState | str:
        """Start a voter and apply more commands; return its state, or the problem that it reports."""
        with self.started(folder) as voter:
            progressed = voter.commit_commands(workload()[-LATER_COMMANDS:], 1 + len(workload()) - LATER_COMMANDS)
            trouble = voter.replica.status().trouble
            if trouble is not None and (self.voters > 1 or not progressed):
                return trouble
            assert progressed, "it neither goes on nor says why"
            return voter.state()

    def classify(self, folder: Path, baseline: VoterState) -> Verdict:
        """Classify the outcome, given the uncorrupted state `baseline`."""
        try:
            found = self.resume(folder)
        except Unfit as why:
            return Verdict(Fate.REFUSED if "\n" not in str(why) else Fate.HARM, str(why))
        except FailStop as why:
            return Verdict(Fate.HARM, f"it stops while it runs: {why}")
        if isinstance(found, str):
            return Verdict(Fate.NOTICED, found)
        odd = differences(found, baseline)
        return Verdict(Fate.HARM, f"it goes by other {odd}") if odd else Verdict(Fate.HARMLESS)


def differences(found: VoterState, baseline: VoterState) -> str:
    """Describe how two states differ, ignoring log compaction."""
    odd = [f"rows of {name}" for name in baseline.rows if found.rows.get(name) != baseline.rows[name]]
    odd += [f"entry {index}" for index, entry in found.log.items() if baseline.log.get(index, entry) != entry]
    for what in ("last_index", "vote", "identity"):
        if getattr(found, what) != getattr(baseline, what):
            odd.append(f"{what}: {getattr(found, what)}")
    return ", ".join(odd[:4])
