from random import Random

import pytest
from pysyncobj import syncobj

from fencepost.cluster.errors import FailStop
from fencepost.cluster.messages import RequestVote
from fencepost.cluster.raft.pysyncobj_shim import JournalAdapter, PeerNode, TransportAdapter, patched_library
from fencepost.cluster.storage.raft_db import LogStore
from fencepost.cluster.storage.raft_db_schema import create
from tests.support.raft import ManualClock, identity


def test_the_injected_clock_and_random_source_are_always_restored() -> None:
    before = (syncobj.monotonicTime, syncobj.random, syncobj.createJournal, syncobj.createPoller)
    outer, inner, dice = ManualClock(), ManualClock(), Random(1)
    inner.mono = 7.0

    def fail_inside() -> None:
        with patched_library(outer, dice):
            assert syncobj.monotonicTime() == 100.0
            with patched_library(inner, dice):
                assert syncobj.monotonicTime() == 7.0
                assert syncobj.random is dice
            assert syncobj.monotonicTime() == 100.0
            raise ValueError

    with pytest.raises(ValueError):  # noqa: PT011 - raised three lines above
        fail_inside()
    assert (syncobj.monotonicTime, syncobj.random, syncobj.createJournal, syncobj.createPoller) == before


def test_the_library_sends_only_vote_requests() -> None:
    posted: list[object] = []
    wire = TransportAdapter(lambda *message: posted.append(message))
    wire.send(PeerNode("node2", 1), {"type": "request_vote", "term": 3, "last_log_index": 5, "last_log_term": 2})
    wire.by_leader_transfer = True
    wire.send(PeerNode("node2", 1), {"type": "request_vote", "term": 3, "last_log_index": 5, "last_log_term": 2})
    assert posted == [("node2", 3, RequestVote(5, 2)), ("node2", 3, RequestVote(5, 2, by_leader_transfer=True))]
    for kind in ("append_entries", "next_node_idx", "apply_command", "apply_command_response", "timeout_now"):
        with pytest.raises(FailStop):
            wire.send(PeerNode("node2", 1), {"type": kind})


def test_the_library_cannot_drop_entries(tmp_path: object) -> None:
    path = tmp_path / "raft.db"
    create(path, identity())
    log = LogStore(path)
    journal = JournalAdapter(log)
    for drop in (journal.clear, lambda: journal.deleteEntriesFrom(0), lambda: journal.deleteEntriesTo(1)):
        with pytest.raises(FailStop):
            drop()
    assert journal[-1] == (b"\x01", 1, 0)
    assert journal[0:5] == [(b"\x01", 1, 0)]
    log.close()
