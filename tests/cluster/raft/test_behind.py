"""A voter's tables follow its log: a leader's with the commit, a follower's when there is time, or need."""

from pathlib import Path

import pytest

from fencepost.cluster.entry import NO_OP
from fencepost.cluster.errors import Applied, FailStop, NotApplied, OutcomeUnknown
from fencepost.cluster.messages import Append, Matched, RequestVote, TimeoutNow, Vote, WouldVote
from fencepost.cluster.raft.proposals import Outcome
from tests.rigs.raft import Bench, lead
from tests.rigs.state_machine import Appends, appended


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    bench = Bench(tmp_path)
    for peer in ("node2", "node3"):
        bench.link(peer, f"s-{peer}")
    bench.replica.tick()
    return bench


def calls(bench: Bench) -> list[bytes]:
    assert isinstance(bench.machine, Appends)
    return bench.machine.calls


def follow(bench: Bench) -> None:
    """Let node2 lead, and have two commands committed."""
    bench.hear("node2", 1, Append(4, 1, 0, ((1, NO_OP), (1, b"\x00a"), (1, b"\x00b"))))


def heartbeat(bench: Bench, term: int = 1) -> None:
    bench.hear("node2", term, Append(bench.log.last_index, bench.log.last_index, bench.log.last_term, ()))


def pass_s(bench: Bench, seconds: float) -> None:
    """Let time pass while node2 leads."""
    for _ in range(round(seconds / 0.05)):
        bench.clock.mono += 0.05
        heartbeat(bench)


# ---- a follower


def test_a_follower_acknowledges_at_once_and_applies_later(bench: Bench) -> None:
    follow(bench)
    assert bench.links["node2"].sent(Matched)[-1].message == Matched(4)
    assert not bench.replica.tick(), "a tick at once would find nothing to do"
    pass_s(bench, 1.9)
    assert calls(bench) == []
    assert (bench.replica.status().applied_index, bench.replica.status().commit_index) == (1, 4)
    pass_s(bench, 0.2)
    assert calls(bench) == [b"a", b"b"]
    assert bench.replica.status().applied_index == 4
    assert bench.replica.read(appended) == ["a", "b"]


def test_a_follower_catches_up_as_soon_as_it_asks_for_votes(bench: Bench) -> None:
    follow(bench)
    bench.replica.disconnected(bench.links["node2"])
    bench.replica.on_connection_refused("node2")
    bench.replica.tick()
    assert calls(bench) == [b"a", b"b"]
    assert bench.replica.leadership.role == "follower"


def test_a_follower_that_is_bidden_to_take_over_catches_up(bench: Bench) -> None:
    follow(bench)
    bench.hear("node2", 1, TimeoutNow())
    assert calls(bench) == [b"a", b"b"]
    assert bench.links["node3"].sent(RequestVote)


def test_what_a_killed_follower_had_not_applied_its_next_life_applies(bench: Bench) -> None:
    follow(bench)
    bench.replica.close()
    bench.open()
    bench.replica.tick()
    assert bench.replica.read(appended) == ["a", "b"]


def test_a_follower_on_a_full_disk_lets_nobody_wait_for_its_tables(bench: Bench) -> None:
    follow(bench)
    bench.free_bytes = 0
    bench.replica.tick()
    assert not bench.replica.read_must_wait(bench.replica.catch_up())


def test_while_a_tick_waits_for_its_disk_tables_and_status_agree(bench: Bench) -> None:
    follow(bench)
    bench.replica.catch_up()
    bench.replica.received(bench.links["node2"], bench.links["node2"].say(1, Append(4, 4, 1, ((1, b"\x00c"),))))
    step = bench.replica.step()
    next(step)()
    assert (bench.replica.status().applied_index, bench.replica.read(appended)) == (1, [])
    with pytest.raises(StopIteration):
        next(step)
    bench.replica.tick()
    assert (bench.replica.status().applied_index, bench.replica.read(appended)) == (4, ["a", "b"])


# ---- a leader


def test_a_leader_applies_a_command_once(bench: Bench) -> None:
    term = lead(bench)
    heard: list[Outcome] = []
    bench.replica.propose(b"work", heard.append)
    bench.replica.tick()
    assert (calls(bench), bench.replica.read_must_wait(bench.replica.catch_up())) == ([b"work"], True), (
        "nobody reads it"
    )
    bench.hear("node2", term, Matched(3))
    assert heard == [Applied(3, term, [1, "work"])]
    assert (calls(bench), bench.replica.read(appended)) == ([b"work"], ["work"])


def test_what_waits_for_its_commit_is_gone_when_leadership_ends_and_comes_back_if_it_is_committed(
    bench: Bench,
) -> None:
    term = lead(bench)
    heard: list[Outcome] = []
    bench.replica.propose(b"mine", heard.append)
    bench.replica.tick()
    bench.hear("node2", term + 1, Append(2, 2, term, ((term + 1, NO_OP),)))
    assert [type(outcome) for outcome in heard] == [OutcomeUnknown]
    bench.hear("node2", term + 1, Append(4, 3, term + 1, ((term + 1, b"\x00theirs"),)))
    bench.catch_up()
    assert bench.replica.read(appended) == ["theirs"]
    assert bench.checkpoint.applied_index == 4


def test_a_leader_whose_disk_fills_up_gives_up_what_waits(bench: Bench) -> None:
    lead(bench)
    bench.replica.propose(b"mine", lambda _: None)
    bench.replica.tick()
    bench.free_bytes = 0
    bench.replica.tick()
    assert (bench.replica.leadership.role, bench.checkpoint.entries_in_trial) == ("follower", 0)


def test_what_is_committed_of_a_batch_is_answered_without_the_rest(bench: Bench) -> None:
    term = lead(bench)
    heard: list[Outcome] = []
    for command in (b"a", b"b", b"c"):
        bench.replica.propose(command, heard.append)
    bench.replica.tick()
    bench.hear("node2", term, Matched(4))
    assert [outcome.result for outcome in heard if isinstance(outcome, Applied)] == [[1, "a"], [2, "b"]]
    assert bench.replica.read(appended) == ["a", "b"]
    bench.hear("node2", term, Matched(5))
    assert [outcome.result for outcome in heard if isinstance(outcome, Applied)][2:] == [[3, "c"]]


def test_a_new_leader_takes_its_first_proposal_once_it_has_applied_everything(bench: Bench) -> None:
    follow(bench)
    bench.replica.disconnected(bench.links["node2"])
    bench.replica.on_connection_refused("node2")
    bench.replica.tick()
    bench.hear("node3", 1, WouldVote(2))
    bench.hear("node3", 2, Vote())
    bench.replica.propose(b"c", lambda _: None)
    bench.replica.tick()
    assert bench.log.last_index == 5, "its no-op alone"
    bench.hear("node3", 2, Matched(5))
    assert bench.log.last_index == 6
    assert calls(bench) == [b"a", b"b", b"c"]


def test_a_read_that_finds_the_disk_broken_ends_the_voter_before_it_writes_again(bench: Bench) -> None:
    follow(bench)
    bench.catch_up()
    bench.hear("node2", 1, Append(5, 4, 1, ((1, b"\x00c"),)))
    pass_s(bench, 2.1)
    bench.checkpoint._db.execute("DROP TABLE appended")
    for _ in range(2):
        with pytest.raises(NotApplied, match="closed"):
            bench.replica.read(appended)
    with pytest.raises(FailStop, match="writing"):
        bench.replica.tick()
    bench.replica.close()
    bench.open()
    bench.catch_up()
    assert bench.replica.read(appended) == ["a", "b", "c"]


def test_a_leader_that_always_has_a_command_under_way_is_read_all_the_same(bench: Bench) -> None:
    term = lead(bench)
    bench.replica.propose(b"a", lambda _: None)
    bench.replica.tick()
    for command in (b"b", b"c"):
        bench.replica.propose(command, lambda _: None)
        index = bench.replica.catch_up()
        assert bench.replica.read_must_wait(index)
        bench.hear("node2", term, Matched(bench.log.last_index))
        assert not bench.replica.read_must_wait(index), "one tick without a trial is for whoever reads"
        bench.replica.tick()
        assert bench.checkpoint.entries_in_trial == 1


def test_a_disk_that_fails_at_the_very_end_keeps_no_voter_from_closing(bench: Bench) -> None:
    follow(bench)
    bench.catch_up()
    bench.checkpoint._db.execute("DROP TABLE appended")
    bench.replica.close()
    bench.open()
    bench.catch_up()
    assert bench.replica.read(appended) == ["a", "b"]
