"""The leader detects a peer whose log was silently rolled back, from that peer's earlier acknowledgements."""

from pathlib import Path

from fencepost.cluster.messages import Append, Conflict, Matched, Vote
from tests.support.raft import ReplicaHarness, become_candidate


def leading(home: Path) -> tuple[ReplicaHarness, int, int]:
    """Make node1 of five the leader; of entry 6, its last, node2 alone has told that it holds it."""
    harness = ReplicaHarness(home, voters=5)
    for peer in ("node2", "node3", "node4", "node5"):
        harness.link(peer, f"s-{peer}")
    harness.replica.tick()
    term = become_candidate(harness)
    for peer in ("node2", "node3"):
        harness.receive(peer, term, Vote())
    for peer in ("node2", "node3"):
        harness.receive(peer, term, Matched(2))
    for each in (b"a", b"b", b"c", b"d"):
        harness.replica.propose(each, lambda _: None)
    harness.replica.tick()
    assert harness.log.last_index == 6
    harness.receive("node2", term, Matched(6))
    harness.receive("node3", term, Matched(3))
    assert harness.log.commit_index == 3
    return harness, term, 6


def test_acknowledgements_from_an_earlier_link_do_not_count_toward_commit(tmp_path: Path) -> None:
    harness, term, last = leading(tmp_path)
    harness.link("node2", "s-again")
    harness.receive("node3", term, Matched(last))
    assert harness.log.commit_index == 3, "two of five hold it for certain"
    harness.receive("node2", term, Matched(last))
    assert harness.log.commit_index == last


def test_a_rolled_back_peer_is_resent_the_log_and_counts_once_recovered(tmp_path: Path) -> None:
    harness, term, last = leading(tmp_path)
    harness.link("node2", "s-again")
    harness.replica.tick()
    assert harness.links["node2"].sent(Append)[-1].message == Append(3, last, term, ()), "where it was, first"
    harness.receive("node2", term, Conflict(3))
    (batch,) = [frame.message for frame in harness.links["node2"].sent(Append) if frame.message.entries]
    assert isinstance(batch, Append)
    assert (batch.prev_index, len(batch.entries)) == (2, 4)
    harness.receive("node3", term, Matched(last))
    harness.receive("node2", term, Matched(5))
    assert harness.log.commit_index == 3, "not even what it matches again: it may not know how much it lost"
    harness.receive("node2", term, Matched(last))
    assert harness.log.commit_index == last


def test_a_rolled_back_peer_still_counts_as_contact_for_the_leader(tmp_path: Path) -> None:
    harness, term, last = leading(tmp_path)
    harness.link("node2", "s-again")
    for _ in range(40):
        harness.wait(0.1)
        harness.receive("node2", term, Matched(2))
        harness.receive("node3", term, Matched(3))
    assert harness.replica.leadership.role == "leader"
    assert (harness.log.last_index, harness.log.commit_index) == (last, 3)


def test_a_new_leadership_forgets_earlier_match_indices(tmp_path: Path) -> None:
    harness, _, last = leading(tmp_path)
    harness.replica.resign()
    harness.replica.tick()
    harness.link("node2", "s-again")
    harness.wait(0.6)  # who resigned lets the others go first
    term = become_candidate(harness)
    for peer in ("node2", "node3"):
        harness.receive(peer, term, Vote())
    assert harness.replica.leadership.role == "leader"
    harness.receive("node2", term, Matched(last + 1))
    harness.receive("node3", term, Matched(last + 1))
    assert harness.log.commit_index == last + 1
