"""A replica sleeps until its next deadline, and only an event that needs a response wakes it earlier."""

from collections.abc import Callable
from pathlib import Path

import pytest

from fencepost.cluster.messages import Alive, Conflict, Matched, Message, PreVote, VoterStatus
from fencepost.cluster.raft.tick_timer import TickTimer
from tests.support.raft import TIMING, ReplicaHarness, acknowledge_all, elect

NEVER = float("inf")
MAX_INTERVAL_S = 0.15
"""Half of the minimum election timeout in `TIMING`."""


def is_tick_due(harness: ReplicaHarness) -> bool:
    return harness.replica.due_mono_s < harness.clock.mono


def is_sleeping(harness: ReplicaHarness) -> bool:
    return harness.replica.due_mono_s > harness.clock.mono


@pytest.mark.parametrize(
    ("deadlines", "interval_s"),
    [
        pytest.param((100.05, 100.02, NEVER), 0.02, id="earliest-deadline"),
        pytest.param((100.5, NEVER), MAX_INTERVAL_S, id="distant-deadline"),
        pytest.param((), MAX_INTERVAL_S, id="no-deadline"),
        # The tick at 100.0 has handled every deadline before it.
        pytest.param((99.9, 100.1), 0.1, id="past-and-future-deadlines"),
        pytest.param((99.9, NEVER), MAX_INTERVAL_S, id="only-a-past-deadline"),
        # A timer can fire slightly early, so the tick may have missed this deadline.
        pytest.param((100.0, 100.1), 0.001, id="deadline-at-the-tick"),
    ],
)
def test_the_timer_sleeps_until_the_earliest_deadline(deadlines: tuple[float, ...], interval_s: float) -> None:
    timer = TickTimer(TIMING, 0.0)
    timer.schedule(100.0, deadlines)
    assert (timer.until_mono_s, timer.interval_s) == pytest.approx((100.0 + interval_s, interval_s))


@pytest.fixture
def leader(tmp_path: Path) -> ReplicaHarness:
    """An idle leader of term 1. Its log ends at index 2, which both followers have acknowledged."""
    harness = ReplicaHarness(tmp_path)
    for peer in ("node2", "node3"):
        harness.link(peer)
    harness.replica.tick()
    acknowledge_all(harness, elect(harness))
    harness.receive("node3", 1, Matched(harness.log.last_index))
    harness.wait(0.2)
    return harness


@pytest.mark.parametrize(
    ("term", "message", "wakes"),
    [
        pytest.param(1, Matched(2), False, id="heartbeat-reply"),
        pytest.param(1, Matched(1), True, id="follower-behind"),
        pytest.param(2, Matched(2), True, id="reply-from-a-later-term"),
        pytest.param(2, Alive(), True, id="alive-in-a-later-term"),
        pytest.param(1, Conflict(2), True, id="log-conflict"),
        pytest.param(1, PreVote(2, 1), True, id="pre-vote"),
        pytest.param(1, VoterStatus(2), True, id="voter-status"),
    ],
)
def test_a_redundant_acknowledgement_does_not_wake_the_leader(
    leader: ReplicaHarness, term: int, message: Message, *, wakes: bool
) -> None:
    assert leader.log.last_index == 2
    assert is_sleeping(leader)
    leader.receive("node2", term, message, tick=False)
    assert is_tick_due(leader) is wakes


@pytest.mark.parametrize("is_transferring", [False, True])
def test_an_acknowledgement_of_committed_entries_wakes_only_a_transferring_leader(leader, is_transferring):
    leader.replica.propose(b"work", lambda _: None)
    leader.replica.tick()
    leader.receive("node2", 1, Matched(3), tick=False)  # completes the majority
    assert is_tick_due(leader)
    if is_transferring:
        leader.replica.transfer_leadership()
    leader.replica.tick()
    assert leader.log.commit_index == 3
    assert is_sleeping(leader)

    leader.receive("node3", 1, Matched(3), tick=False)  # commits nothing more
    assert is_tick_due(leader) is is_transferring


def test_the_first_acknowledgement_on_a_new_link_wakes_the_leader(leader: ReplicaHarness) -> None:
    leader.link("node2", "s2")
    leader.replica.tick()
    leader.receive("node2", 1, Matched(2), tick=False)
    assert is_tick_due(leader)


def test_deferred_acknowledgements_keep_an_idle_leader_in_office(leader: ReplicaHarness) -> None:
    """Heartbeat replies do not wake the leader, but its next tick must count them, or it would step down."""
    while leader.clock.mono < 110.0:
        leader.clock.mono = max(leader.clock.mono, leader.replica.due_mono_s)
        leader.receive("node2", 1, Matched(2), tick=False)
        leader.replica.tick()
    assert leader.replica.leadership.role == "leader"


@pytest.mark.parametrize(
    "event",
    [
        lambda harness: harness.replica.propose(b"work", lambda _: None),
        lambda harness: harness.replica.barrier(lambda _: None),
        lambda harness: harness.replica.resign(),
        lambda harness: harness.replica.transfer_leadership(),
        lambda harness: harness.replica.on_connection_refused("node3"),
        lambda harness: harness.replica.disconnected(harness.links["node3"]),
        lambda harness: harness.link("node3", "s2"),
    ],
)
def test_other_external_events_wake_the_leader_at_once(
    leader: ReplicaHarness, event: Callable[[ReplicaHarness], object]
) -> None:
    event(leader)
    assert is_tick_due(leader)
    leader.replica.tick()
    leader.replica.tick()
    assert is_sleeping(leader), "the leader must sleep again once it has handled the event"
