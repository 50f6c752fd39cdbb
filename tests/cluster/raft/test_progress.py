from pathlib import Path

import pytest

from fencepost.cluster.messages import Append, Conflict
from fencepost.cluster.raft.progress import Progress
from tests.support.raft import ReplicaHarness, elect


def acknowledged(progress: Progress, *indices: int) -> list[tuple[int, int]]:
    """Let these come in; return, after each, what is matched and how much of it counts."""
    seen = []
    for index in indices:
        progress.record_ack(index)
        seen.append((progress.matched, progress.quorum_match_index))
    return seen


def test_a_late_acknowledgement_does_not_lower_the_match_index() -> None:
    assert acknowledged(Progress(), 5, 9, 7) == [(5, 5), (9, 9), (9, 9)]


def test_a_reconnected_peer_counts_only_after_reaching_its_previous_match_index() -> None:
    progress = Progress()
    progress.on_connect(20)
    assert progress.next_index == 21, "nothing is remembered: where the own log ends"
    acknowledged(progress, 9)
    progress.on_disconnect()
    assert progress.quorum_match_index == 0, "nor before there is a new one"
    progress.on_connect(20)
    assert (progress.matched, progress.next_index) == (0, 10), "it is asked first whether it still has that"
    progress.handle_conflict(3)
    assert progress.next_index == 3, "where to send from may go back to the beginning"
    assert acknowledged(progress, 4, 8) == [(4, 0), (8, 0)]
    progress.on_disconnect()
    progress.on_connect(20)
    assert progress.next_index == 10, "a cut on the way does not lower what is remembered"
    assert acknowledged(progress, 8, 9, 12) == [(8, 0), (9, 9), (12, 12)]


def test_reset_clears_the_remembered_match_index() -> None:
    progress = Progress()
    acknowledged(progress, 9)
    progress.on_disconnect()
    progress.reset(20)
    assert acknowledged(progress, 4) == [(4, 4)]


@pytest.mark.parametrize(
    ("next_index", "matched", "hint", "then"),
    [
        (9, 0, 5, 5),  # back to where the peer says
        (5, 0, 9, 5),  # never forward, by a hint that came late
        (9, 6, 3, 7),  # never below what it holds for certain
        (9, 0, 1, 2),  # never before the first entry
    ],
)
def test_a_conflict_only_lowers_next_index_and_not_below_the_match_index(
    next_index: int, matched: int, hint: int, then: int
) -> None:
    progress = Progress()
    progress.matched, progress.next_index = matched, next_index
    progress.handle_conflict(hint)
    assert (progress.matched, progress.next_index) == (matched, then)


def test_a_conflict_is_answered_with_the_entries_that_are_missing_in_the_same_tick(tmp_path: Path) -> None:
    harness = ReplicaHarness(tmp_path)
    for peer in ("node2", "node3"):
        harness.link(peer)
    harness.replica.tick()
    term = elect(harness)
    sent = harness.links["node3"].sent(Append)
    harness.receive("node3", term, Conflict(2))
    answer = harness.links["node3"].sent(Append)[len(sent) :]
    batches = [frame.message for frame in answer if isinstance(frame.message, Append)]
    assert [(batch.prev_index, len(batch.entries)) for batch in batches] == [(1, 1)]
