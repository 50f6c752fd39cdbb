"""Hazard 24: the remaining items of the PySyncObj audit that a small test can show."""

from collections.abc import Callable
from itertools import pairwise

import pytest

from fencepost.cluster.entry import REGULAR
from fencepost.cluster.errors import Unfit
from fencepost.cluster.messages import MAX_COMMAND_BYTES
from fencepost.cluster.raft.applying import MAX_ENTRIES_PER_TICK
from fencepost.cluster.raft.proposals import MAX_PROPOSALS
from fencepost.cluster.storage.raft_db import LogStore
from tests.explore.raft_faults.hazards.rig import APPLIED, REFUSED, ScriptedCluster

NewOurs = Callable[..., ScriptedCluster]
ONE, TWO, THREE = "node1", "node2", "node3"


# ---- a whole journal in one tick


def test_hazard_24_o_ours_bounds_the_entries_applied_per_tick(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    for _ in range(600):
        rig.propose(ONE)
    rig.replicate(ONE, [TWO, THREE])
    rig.propose(ONE)
    rig.replicate(ONE, [TWO, THREE])  # with it the disk learns how far everything is committed
    rig.kill(TWO)
    for left in rig.world.disks[TWO].folder.glob("checkpoint.db*"):
        left.unlink()
    rig.world.start(TWO)
    counts = [0]
    for _ in range(5):
        rig.process(TWO).replica.tick()
        counts.append(len(rig.tables(TWO)))
    steps = [later - earlier for earlier, later in pairwise(counts)]
    assert counts[-1] >= 600
    assert max(steps) <= MAX_ENTRIES_PER_TICK


# ---- a write that fails


def test_hazard_24_o_ours_stops_on_a_failed_write_without_acknowledging_it(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    before = rig.log(TWO)[-1]
    rig.process(TWO).log._db._has_space = lambda: False  # type: ignore[attr-defined]  # the simulator's
    op = rig.propose(ONE)
    rig.tick(ONE)
    while rig.in_flight(TWO, ONE):
        rig.deliver(TWO, ONE)
    rig.deliver(ONE, TWO)
    assert {found.partition(": writing raft.db")[0] for found in rig.violations} == {"node2 stopped"}
    assert rig.in_flight(TWO, ONE) == 0
    assert rig.answers(op) == []
    rig.violations.clear()
    rig.start(TWO)
    assert rig.log(TWO)[-1] == before
    rig.heal()
    assert rig.answers(op) == [APPLIED]
    assert rig.violations == set()


# ---- a file that is no journal


def test_hazard_24_o_ours_rejects_a_log_file_that_is_not_a_database(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    rig.kill(TWO)
    path = rig.world.disks[TWO].folder / "raft.db"
    (path.parent / "raft.db-wal").unlink(missing_ok=True)
    content = path.read_bytes()
    path.write_bytes(b"SOMETHING ELSE ENTIRELY".ljust(36, b"!") + content[36:])
    with pytest.raises(Unfit, match=r"raft\.db: file is not a database"):
        LogStore(path)


# ---- a command's meaning moves when the program grows


def test_hazard_24_o_ours_stores_a_command_as_it_was_given(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    rig.propose(ONE, 3)
    rig.replicate(ONE, [TWO, THREE])
    assert rig.process(TWO).log.entries[-1].command == REGULAR + b"op1 xxx"


# ---- everything grows


def test_hazard_24_o_ours_bounds_pending_proposals(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    rig.cut_off(ONE)
    ops = [rig.propose(ONE) for _ in range(MAX_PROPOSALS + 100)]
    rig.tick(ONE)
    assert [op for op in ops if rig.answers(op)] == ops[MAX_PROPOSALS:]
    assert {answer for op in ops for answer in rig.answers(op)} == {REFUSED}


def test_hazard_24_o_ours_rejects_an_oversized_command(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    assert rig.answers(rig.propose(ONE, MAX_COMMAND_BYTES)) == [REFUSED]


# ---- memory that is no disk


# ---- snapshots that carry more than the state


# ---- a callback that raises when the leader changes
