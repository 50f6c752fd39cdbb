"""Malformed frames from a peer never stop a voter, block it or lose data."""

import pickle
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import msgspec
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from fencepost.cluster.entry import NO_OP
from fencepost.cluster.errors import Applied, FailStop
from fencepost.cluster.messages import (
    MAX_FRAME_BYTES,
    PROTOCOL_VERSION,
    Append,
    Frame,
    Hello,
    Malformed,
    Matched,
    Piece,
    PieceKept,
    RequestVote,
    Vote,
    VoterStatus,
    decode_session_frame,
    encode_frame,
    encode_hello,
)
from fencepost.cluster.raft.peers import MAX_TERM_JUMP
from fencepost.cluster.snapshot.copy import INCOMING
from tests.support.memory_disk import MEMORY_DISK
from tests.support.raft import (
    CLUSTER,
    FakeLink,
    ReplicaHarness,
    acknowledge_all,
    become_candidate,
    become_follower,
    become_leader,
)

KINDS = [*range(12), 20, 21, 30, 31, 99, -1]
FIELDS = {1: 2, 2: 4, 3: 1, 4: 1, 6: 3, 8: 1, 9: 2, 10: 1, 20: 7, 21: 2, 30: 1}  # of each kind that has any
HUGE = [1 << 32, (1 << 62) - 1, 1 << 62, (1 << 62) + 1, (1 << 63) - 1, 1 << 63, (1 << 64) - 1]
ODD: list[Any] = [
    -(1 << 63),
    -1,
    b"",
    bytes(32),
    b"\x00work",
    "",
    "s" * 201,
    None,
    True,
    1.5,
    [],
    {},
    [[]],
    [0] * 10_000,
]
NUMBERS = st.sampled_from([*range(6), *range(4), *HUGE])
ENTRIES = st.lists(st.tuples(NUMBERS, st.sampled_from([NO_OP, b"\x00work", b"", b"\x03"])), max_size=4)
CLAIMS = st.lists(st.tuples(NUMBERS, st.just(bytes(32))), max_size=3)
FIELD = NUMBERS | ENTRIES | CLAIMS | st.sampled_from(ODD)


def leader(harness: ReplicaHarness) -> None:
    term = become_leader(harness)
    harness.replica.propose(b"work", lambda _: None)
    harness.replica.tick()
    acknowledge_all(harness, term)
    harness.wait(0.04)


def follower(harness: ReplicaHarness) -> None:
    become_follower(harness)
    harness.receive("node2", 1, Append(2, 2, 1, ((1, b"\x00work"), (1, b"\x00more"))))
    harness.wait(0.04)


def candidate(harness: ReplicaHarness) -> None:
    become_candidate(harness)


ROLES = pytest.mark.parametrize("become", [leader, follower, candidate])


@contextmanager
def voter(become: Callable[[ReplicaHarness], None]) -> Iterator[ReplicaHarness]:
    with TemporaryDirectory(dir=MEMORY_DISK) as home:
        harness = ReplicaHarness(Path(home))
        for peer in ("node2", "node3"):
            harness.link(peer, "s1")
        harness.replica.tick()
        become(harness)
        yield harness
        harness.replica.close()


def state(harness: ReplicaHarness) -> object:
    log = harness.log
    entries = [log.entry(index) for index in range(log.first_index, log.last_index + 1)]
    store = (log.term, log.voted_for, log.commit_index, harness.checkpoint.applied_index, harness.checkpoint.digest)
    return harness.replica.leadership, harness.replica.leader, entries, store


def come_in(harness: ReplicaHarness, raw: bytes, peer: str = "node2") -> None:
    harness.replica.received(harness.links[peer], raw)
    harness.replica.tick()


def is_form_right(raw: bytes) -> bool:
    try:
        decode_session_frame("s1", raw)
    except Malformed:
        return False
    return True


@st.composite
def raw_frames(draw: st.DrawFn) -> bytes:
    """Draw a frame of any kind with any fields, whole or not, of this session or another."""
    kind = draw(st.sampled_from(KINDS))
    fields = [draw(FIELD) for _ in range(FIELDS.get(kind, 0) + draw(st.sampled_from([0, 0, 0, 0, 1])))]
    session = draw(st.sampled_from(["s1", "s1", "s1", "s1", "s0", ""]))
    frame = [session, draw(st.sampled_from([0, 1, 1, 1, 2]) | NUMBERS), 0, draw(NUMBERS), [kind, *fields]]
    raw = msgspec.msgpack.encode(frame)
    return draw(st.sampled_from([raw] * 6 + [raw[:-1], raw + b"\x00", raw[1:]]))


@ROLES
@settings(max_examples=30, suppress_health_check=[HealthCheck.too_slow])
@given(raws=st.lists(raw_frames(), min_size=1, max_size=12))
def test_no_member_frame_stops_a_voter_or_changes_committed_entries(
    become: Callable[[ReplicaHarness], None], raws: list[bytes]
) -> None:
    with voter(become) as harness:
        for raw in raws:
            before, committed, term = state(harness), harness.log.commit_index, harness.log.term
            entries = [harness.log.entry(index) for index in range(harness.log.first_index, committed + 1)]
            peer = harness.links["node2"]
            is_open = not peer.closed
            try:
                come_in(harness, raw)
            except FailStop as stop:
                assert "contradicts committed entry" in str(stop) or "two leaders in term" in str(stop)  # noqa: PT017 - it may also go on
                return
            if not is_form_right(raw) or not is_open:
                assert state(harness) == before
            assert [harness.log.entry(index) for index in range(harness.log.first_index, committed + 1)] == entries
            assert harness.log.commit_index >= committed
            assert harness.log.term <= term + MAX_TERM_JUMP
        harness.wait(0.1)


@ROLES
@pytest.mark.parametrize(
    "raw",
    [
        b"",
        b"\xc1",
        encode_hello(Hello(PROTOCOL_VERSION, CLUSTER, 1, "node2", f"{2:032x}", 9, 9, bytes(16))),
        encode_frame(Frame("s0", 9, 0, 9, RequestVote(99, 9, by_leader_transfer=True))),
        encode_frame(Frame("", 9, 0, 9, RequestVote(99, 9, by_leader_transfer=True))),
        encode_frame(Frame("s1", 9, 0, 9, RequestVote(99, 9, by_leader_transfer=True))) + b"\x00",
        encode_frame(Frame("s1", 9, 0, 9, RequestVote(99, 9, by_leader_transfer=True)))[:-1],
        msgspec.msgpack.encode(["s1", 9, 0, 9, [99, 99, 9, True]]),
        msgspec.msgpack.encode(["s1", 9, 0, 9, [6, 1 << 63, 9, True]]),
        msgspec.msgpack.encode(["s1", 9, 0, 9, [2, 1, 1, 0, [[9, b"\x80\x04."]]]]),
        pickle.dumps(Frame("s1", 9, 0, 9, RequestVote(99, 9, by_leader_transfer=True))),
        bytes(MAX_FRAME_BYTES + 1),
    ],
    ids=[
        *("nothing", "noise", "a hello", "an old session", "no session", "a byte more", "a byte less"),
        *("an unknown kind", "a number too large", "an unknown command", "a pickle", "too long"),
    ],
)  # fmt: skip
def test_an_invalid_frame_is_counted_and_changes_nothing(become: Callable[[ReplicaHarness], None], raw: bytes) -> None:
    with voter(become) as harness:
        before, refused = state(harness), harness.replica.refused_frames
        come_in(harness, raw)
        assert (state(harness), harness.replica.refused_frames) == (before, refused + 1)
        assert not harness.links["node2"].closed


def test_a_non_member_is_disconnected_and_its_frames_are_ignored() -> None:
    with voter(follower) as harness:
        stranger, before = FakeLink("node9"), state(harness)
        harness.replica.connected(stranger)
        harness.replica.received(stranger, stranger.peer_frame(9, RequestVote(99, 9, by_leader_transfer=True)))
        harness.replica.tick()
        assert state(harness) == before
        assert stranger.closed == ["node9 is not a member of this cluster"]


def test_acknowledging_unsent_entries_closes_the_link() -> None:
    with voter(leader) as harness:
        term, last, outcomes = harness.log.term, harness.log.last_index, list[object]()
        harness.replica.propose(b"mine", outcomes.append)
        harness.replica.tick()
        harness.receive("node2", term, Matched(last + 2), tick=False)
        harness.receive("node2", term, Matched(last + 1))
        assert harness.links["node2"].closed == [f"node2 acknowledges {last + 2}, the log ends at {last + 1}"]
        harness.wait(0.1)
        assert not outcomes, "committed by words over a link that has ended"
        harness.receive("node3", term, Matched(last + 1))
        assert [type(outcome) for outcome in outcomes] == [Applied]
        again = harness.link("node2", "s2")
        harness.receive("node2", term, Matched(last + 1))
        assert not again.closed


@ROLES
def test_an_implausibly_high_term_closes_the_link_and_is_not_adopted(
    become: Callable[[ReplicaHarness], None],
) -> None:
    for message in (
        RequestVote(99, 9, by_leader_transfer=True),
        Append(1, 1, 0, ()),
        Matched(1),
        VoterStatus(1),
        Vote(),
    ):
        with voter(become) as harness:
            before, term = state(harness), harness.log.term
            harness.receive("node2", term + MAX_TERM_JUMP + 1, message)
            assert state(harness) == before
            assert len(harness.links["node2"].closed) == 1
            harness.receive(
                "node3", term + MAX_TERM_JUMP, RequestVote(99, term + MAX_TERM_JUMP, by_leader_transfer=True)
            )
            assert harness.log.term == term + MAX_TERM_JUMP


CONTENT = bytes(100)
SOUND = Piece(50, 1, bytes(32), 200, 0, zlib.crc32(CONTENT), CONTENT)


@pytest.mark.parametrize(
    "changes",
    [
        {"crc": 1},
        {"offset": 1},
        {"offset": 150},
        {"offset": 1 << 62},
        {"total": 99},
        {"total": 1 << 62},
        {"index": 1},
        {"term": 2},
    ],
    ids=str,
)
def test_an_invalid_snapshot_piece_is_dropped(changes: dict[str, int]) -> None:
    with voter(follower) as harness:
        harness.free_bytes = 1 << 30
        before = state(harness)
        harness.receive("node2", 1, msgspec.structs.replace(SOUND, **changes))
        assert not harness.links["node2"].sent(PieceKept)
        assert not harness.home.joinpath(INCOMING).exists()
        harness.receive("node2", 1, SOUND)
        harness.receive("node2", 1, msgspec.structs.replace(SOUND, **({"offset": 100} | changes)))
        assert [frame.message for frame in harness.links["node2"].sent(PieceKept)] == [PieceKept(bytes(32), 100)]
        assert state(harness) == before


@pytest.mark.parametrize(
    "other", [SOUND, msgspec.structs.replace(SOUND, digest=bytes(31) + b"1", offset=100)], ids=["again", "another copy"]
)
def test_an_overlapping_or_foreign_snapshot_piece_is_dropped(other: Piece) -> None:
    with voter(follower) as harness:
        before = state(harness)
        for piece in (SOUND, other, msgspec.structs.replace(SOUND, offset=100)):
            harness.receive("node2", 1, piece)
        assert harness.home.joinpath(INCOMING).stat().st_size == 200
        harness.executor.run_all()
        harness.wait(0.1)
        assert state(harness) == before, "installed, though its digest is not the one that it was announced with"
        assert not harness.home.joinpath(INCOMING).exists()
