"""An idle voter schedules its next tick for its earliest deadline."""

from contextlib import closing

import pytest

from fencepost.cluster.errors import OutcomeUnknown
from fencepost.cluster.messages import Append, PreVote
from tests.rigs.raft import TIMING, Bench, gather, lead, settle

TIMER_SLACK_S = 0.0025


@pytest.fixture
def bench(tmp_path):
    voter = Bench(tmp_path)
    with closing(voter.replica):
        voter.link("node2")
        voter.link("node3")
        yield voter


def tick_until(bench, condition):
    """Tick only when the voter asks to, and return the virtual time at which the condition first holds."""
    for _ in range(100):
        if condition():
            return bench.clock.mono
        bench.clock.mono = max(bench.clock.mono, bench.replica.due_mono_s)
        bench.replica.tick()
    raise AssertionError("the condition never held")


def test_an_election_starts_at_the_election_deadline(bench):
    gather(bench)
    deadline_s = bench.replica._voter.election_deadline_s
    assert tick_until(bench, lambda: bench.links["node2"].sent(PreVote)) == pytest.approx(deadline_s, abs=TIMER_SLACK_S)


def test_followers_learn_of_a_commit_before_the_next_heartbeat(bench):
    term = lead(bench)
    bench.replica.propose(b"work", lambda _: None)
    bench.replica.tick()
    settle(bench, term)
    deadline_s, link = bench.clock.mono + TIMING.commit_delay_s, bench.links["node2"]
    sent_s = tick_until(bench, lambda: link.sent(Append)[-1].message.commit_index == bench.log.last_index)
    assert sent_s <= deadline_s + TIMER_SLACK_S


def test_an_unacknowledged_proposal_is_answered_at_its_deadline(bench):
    lead(bench)
    outcomes, deadline_s = [], bench.clock.mono + 0.037
    bench.replica.propose(b"work", outcomes.append, within_s=0.037)
    assert tick_until(bench, lambda: outcomes) == pytest.approx(deadline_s, abs=TIMER_SLACK_S)
    assert isinstance(outcomes[0], OutcomeUnknown)
