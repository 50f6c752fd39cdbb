"""An idle voter schedules its next tick for its earliest deadline."""

from contextlib import closing

import pytest

from fencepost.cluster.errors import OutcomeUnknown
from fencepost.cluster.messages import Append, PreVote
from tests.support.raft import TIMING, ReplicaHarness, acknowledge_all, announce_peers, become_leader

TIMER_SLACK_S = 0.0025


@pytest.fixture
def harness(tmp_path):
    voter = ReplicaHarness(tmp_path)
    with closing(voter.replica):
        voter.link("node2")
        voter.link("node3")
        yield voter


def tick_until(harness, condition):
    """Tick only when the voter asks to, and return the virtual time at which the condition first holds."""
    for _ in range(100):
        if condition():
            return harness.clock.mono
        harness.clock.mono = max(harness.clock.mono, harness.replica.due_mono_s)
        harness.replica.tick()
    raise AssertionError("the condition never held")


def test_an_election_starts_at_the_election_deadline(harness):
    announce_peers(harness)
    deadline_s = harness.replica._voter.election_deadline_s
    assert tick_until(harness, lambda: harness.links["node2"].sent(PreVote)) == pytest.approx(
        deadline_s, abs=TIMER_SLACK_S
    )


def test_followers_learn_of_a_commit_before_the_next_heartbeat(harness):
    term = become_leader(harness)
    harness.replica.propose(b"work", lambda _: None)
    harness.replica.tick()
    acknowledge_all(harness, term)
    deadline_s, link = harness.clock.mono + TIMING.commit_delay_s, harness.links["node2"]
    sent_s = tick_until(harness, lambda: link.sent(Append)[-1].message.commit_index == harness.log.last_index)
    assert sent_s <= deadline_s + TIMER_SLACK_S


def test_an_unacknowledged_proposal_is_answered_at_its_deadline(harness):
    become_leader(harness)
    outcomes, deadline_s = [], harness.clock.mono + 0.037
    harness.replica.propose(b"work", outcomes.append, within_s=0.037)
    assert tick_until(harness, lambda: outcomes) == pytest.approx(deadline_s, abs=TIMER_SLACK_S)
    assert isinstance(outcomes[0], OutcomeUnknown)
