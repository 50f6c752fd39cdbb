import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencepost.cluster.entry import NO_OP, encode_version_raise
from fencepost.cluster.messages import (
    HELLO_MAX_BYTES,
    MAX_COMMAND_BYTES,
    MAX_FRAME_BYTES,
    PROTOCOL_VERSION,
    Alive,
    Append,
    Conflict,
    Digests,
    Frame,
    Full,
    Goodbye,
    Hello,
    Malformed,
    Matched,
    Message,
    PreVote,
    RequestVote,
    TimeoutNow,
    Vote,
    VoterStatus,
    WouldVote,
    check_hello,
    decode_frame,
    decode_hello,
    derive_session_id,
    encode_frame,
    encode_goodbye,
    encode_hello,
)
from tests.support.raft import CLUSTER, identity

HELLO = Hello(PROTOCOL_VERSION, CLUSTER, 1, "node2", f"{2:032x}", 4, 7, bytes(16))
MESSAGES: list[Message] = [
    VoterStatus(3),
    VoterStatus(3, version=2),
    Append(2, 5, 3, ((3, encode_version_raise(7)),)),
    Append(2, 5, 3, ((3, b"\x00work"), (4, NO_OP))),
    Append(2, 5, 3, ()),
    Matched(9),
    Conflict(4),
    Alive(),
    RequestVote(8, 3),
    RequestVote(8, 3, by_leader_transfer=True),
    Vote(),
    PreVote(8, 3),
    WouldVote(5),
    TimeoutNow(),
    Goodbye("moving on"),
    Digests(((256, bytes(32)), (300, b"d" * 32))),
    Full(),
]


@pytest.mark.parametrize("message", MESSAGES, ids=lambda message: type(message).__name__)
def test_a_frame_round_trips(message: Message) -> None:
    frame = Frame("s1", 4, 1_700_000_000_000, 12, message)
    assert decode_frame(encode_frame(frame)) == frame


@pytest.mark.parametrize(
    "message",
    [
        Append(2, 5, 3, ((3, b"\x00a"), (2, b"\x00b"))),
        Append(2, 5, 3, ((9, b"\x00a"),)),
        Append(2, 5, 9, ()),
        Append(2, 5, 3, ((2, b"\x00a"),)),
        Digests(((256, bytes(31)),)),
        VoterStatus(3, version=0),
        Append(2, 5, 3, ((3, encode_version_raise(7) + b"more"),)),
        Digests(((0, bytes(32)),)),
        Digests(tuple((index, bytes(32)) for index in range(1, 130))),
        Append(2, 1, 1, ()),
        Append(2, 5, 3, ((3, b""),)),
        Append(2, 5, 3, ((3, b"\x02membership"),)),
        Append(2, 5, 3, ((3, b"\x03version"),)),
        Append(2, 5, 3, ((3, NO_OP + b"tail"),)),
        Append(2, 5, 3, ((3, bytes(MAX_COMMAND_BYTES + 2)),)),
        Append(0, 5, 3, ()),
        Append(1 << 63, 5, 3, ()),
        Matched(0),
        VoterStatus(-1),
        PreVote(0, 3),
        WouldVote(-1),
    ],
)
def test_invalid_entries_are_malformed(message: Message) -> None:
    with pytest.raises(Malformed):
        decode_frame(encode_frame(Frame("s1", 4, 0, 1, message)))


@pytest.mark.parametrize(
    "raw",
    [
        b"",
        b"\xc1",
        b"\x91" * 100_000,
        msgspec.msgpack.encode(["s1", 4, 0, 1, [99, 1]]),
        msgspec.msgpack.encode(["s1", 4, 0, 1, [1]]),
        msgspec.msgpack.encode(["s1", 4, 0, 1, [1, 2, 3, 4]]),
        msgspec.msgpack.encode(["s1", "4", 0, 1, [1, 2]]),
        msgspec.msgpack.encode(["s1", -4, 0, 1, [1, 2]]),
        encode_frame(Frame("s1", 4, 0, 1, Vote())) + b"\x00",
        bytes(MAX_FRAME_BYTES + 1),
        b"\x95\xa1\xff\x03\x01\x01\x92\x01\x01",
    ],
)
def test_garbage_bytes_are_malformed(raw: bytes) -> None:
    with pytest.raises(Malformed):
        decode_frame(raw)


@given(st.binary(max_size=200), st.sampled_from(MESSAGES), st.integers(0, 60))
def test_arbitrary_bytes_either_decode_or_are_malformed(noise: bytes, message: Message, position: int) -> None:
    whole = encode_frame(Frame("s1", 4, 0, 12, message))
    for raw in (noise, whole[:position], whole[:position] + noise + whole[position:]):
        for decode in (decode_frame, decode_hello):
            try:
                decode(raw)
            except Malformed:
                continue


def test_trailing_fields_from_a_newer_version_are_ignored() -> None:
    fields = ["s1", 4, 0, 1, [1, 7, 2, False, False, "", None, None, None, "fine"], "more"]
    assert decode_frame(msgspec.msgpack.encode(fields)) == Frame("s1", 4, 0, 1, VoterStatus(7, 2))


def test_a_hello_round_trips_and_is_bounded() -> None:
    assert decode_hello(encode_hello(HELLO)) == HELLO
    for raw in (b"\xc0", bytes(HELLO_MAX_BYTES + 1), encode_hello(msgspec.structs.replace(HELLO, nonce=b"short"))):
        with pytest.raises(Malformed):
            decode_hello(raw)


def test_a_newer_hello_with_extra_fields_is_rejected_for_its_version() -> None:
    later = msgspec.to_builtins(HELLO, builtin_types=(bytes,)) | {"version": PROTOCOL_VERSION + 1, "colour": "blue"}
    reason = check_hello(identity(), decode_hello(msgspec.msgpack.encode(later)))
    assert reason == f"protocol version {PROTOCOL_VERSION + 1} does not match {PROTOCOL_VERSION}"


@pytest.mark.parametrize(
    ("change", "word"),
    [
        ({}, None),
        ({"version": PROTOCOL_VERSION + 1}, f"version {PROTOCOL_VERSION + 1}"),
        ({"cluster_id": "other"}, "cluster other"),
        ({"generation": 2}, "generation 2"),
        ({"name": "node1", "disk_id": f"{1:032x}"}, "both voters are named"),
        ({"name": "node9"}, "not a member"),
        ({"disk_id": f"{9:032x}"}, None),
    ],
)
def test_check_hello_rejection_reasons(change: dict[str, object], word: str | None) -> None:
    reason = check_hello(identity(), msgspec.structs.replace(HELLO, **change))
    assert reason is None if word is None else word in str(reason)


def test_the_session_id_is_deterministic_and_depends_on_nonce_order() -> None:
    assert derive_session_id(bytes(16), bytes(range(16))) == derive_session_id(bytes(16), bytes(range(16)))
    assert derive_session_id(bytes(16), bytes(range(16))) != derive_session_id(bytes(range(16)), bytes(16))
    assert len(derive_session_id(bytes(16), bytes(16))) == 32


def test_a_goodbye_is_truncated_to_the_readers_limit() -> None:
    frame = decode_frame(encode_goodbye("s1", "x" * 1000))
    assert isinstance(frame.message, Goodbye)
    assert frame.message.why == "x" * 200
