"""Every message between voters: strict msgpack, enumerated kinds, bounded numbers.

The first frame each way is a `Hello`. Every later one is a `Frame`: one message with its session, its term, and the
sender's wall clock and applied index.

A later version adds fields at the end of a message, and a receiver that does not know them goes without. It sends a new kind of
message only once the cluster has its version (DESIGN.md, Versions).
"""

import hashlib
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from fencepost.cluster.entry import COMPARE, CONFIGURE, NO_OP, RAISE, RAISE_BYTES, REGULAR, ShortText, is_change
from fencepost.cluster.ports import Identity

LARGEST: Final = 1 << 62
Count = Annotated[int, Meta(ge=0, le=LARGEST)]
Index = Annotated[int, Meta(ge=1, le=LARGEST)]
Digest = Annotated[bytes, Meta(min_length=32, max_length=32)]
Version = Annotated[int, Meta(ge=1, lt=1 << 32)]

MAX_PIECE_BYTES: Final = 1 << 18  # of a snapshot in one frame

PROTOCOL_VERSION: Final = 4
"""Voters of different ones refuse each other. So an upgrade that changes it stops the cluster."""
HELLO_MAX_BYTES: Final = 4096
MAX_COMMAND_BYTES: Final = 4 << 20
MAX_BATCH_BYTES: Final = 1 << 20  # of entries in one Append; one command may exceed it and then travels alone
MAX_WINDOW_BYTES: Final = 4 << 20  # of entries in flight to one peer
MAX_FRAME_BYTES: Final = 8 << 20
LINK_QUEUE_BYTES: Final = 2 * MAX_FRAME_BYTES  # a link that has more to send ends
NONCE_BYTES: Final = 16


class Piece(Struct, frozen=True, array_like=True, tag=20):
    """A piece of a snapshot: a copy of the leader's checkpoint.db, for a voter whose next entry is compacted away.

    Attributes:
        index: up to where the copy is applied; with `digest` it identifies the copy.
        term: of the entry at that index.
        digest: sha256 of the whole copy.
        total: size of the whole copy in bytes.
        offset: where these bytes belong.
        crc: CRC-32 of these bytes.
        content: the bytes.
    """

    index: Index
    term: Count
    digest: Digest
    total: Index
    offset: Count
    crc: Count
    content: Annotated[bytes, Meta(min_length=1, max_length=MAX_PIECE_BYTES)]


class PieceKept(Struct, frozen=True, array_like=True, tag=21):
    """The sender holds the first `offset` bytes of the copy. This claims nothing about any log."""

    digest: Digest
    offset: Count


SnapshotMessage = Piece | PieceKept


class Malformed(Exception):
    """No voter of this version writes such a frame; the receiver drops it and changes nothing."""


class Hello(Struct, frozen=True):
    """The identity of a link's end, and where its log ends. Everything in it is durable at the sender.

    A receiver skips fields that it does not know, so that it can refuse a later version by its number.

    Attributes:
        version: protocol version of every frame that follows.
        cluster_id: lower-case UUID of the cluster.
        generation: restore generation.
        name: the sender's name.
        disk_id: identity of the sender's disk.
        term: Raft term.
        last_index: index of the last log entry.
        nonce: 16 random bytes, fresh for this connection.
        life: identity of the sender's process, fresh at each start.
    """

    version: Count
    cluster_id: ShortText
    generation: Count
    name: ShortText
    disk_id: ShortText
    term: Count
    last_index: Index
    nonce: Annotated[bytes, Meta(min_length=NONCE_BYTES, max_length=NONCE_BYTES)]
    life: ShortText = ""


class VoterStatus(Struct, frozen=True, array_like=True, tag=1):
    """The first message of a link, and one a second after that. The first election and the status depend on it.

    Attributes:
        last_index: index of the sender's last entry.
        version: the highest cluster version that the sender's program can apply.
        low: the sender's disk is nearly full.
        doubts: the sender does not believe its own tables, and needs a copy of the leader's.
        tzdata: version of the sender's time zone data; informational.
    """

    last_index: Index
    version: Version = 1
    low: bool = False
    doubts: bool = False
    tzdata: ShortText = ""


class Append(Struct, frozen=True, array_like=True, tag=2):
    """A leader's entries after `prev_index`, each (term, command); no entries = a heartbeat."""

    commit_index: Index
    prev_index: Index
    prev_term: Count
    entries: tuple[tuple[Count, bytes], ...]


class Matched(Struct, frozen=True, array_like=True, tag=3):
    """The sender's synced log equals the leader's of this term up to `index`, and it may hold more."""

    index: Index


class Conflict(Struct, frozen=True, array_like=True, tag=4):
    """The sender's log does not hold the entry before the batch; `next_index` is where to try next."""

    next_index: Index


class Alive(Struct, frozen=True, array_like=True, tag=5):
    """The answer to a message of an older term: it claims nothing but the term of its own frame."""


class RequestVote(Struct, frozen=True, array_like=True, tag=6):
    """A candidate asks for a vote in the term of its frame, and tells where its log ends.

    `by_leader_transfer` = the leader itself asked for this election, so no voter sticks to it.
    """

    last_index: Index
    last_term: Count
    by_leader_transfer: bool = False


class Vote(Struct, frozen=True, array_like=True, tag=7):
    """The sender's one vote of the term of its frame."""


class Goodbye(Struct, frozen=True, array_like=True, tag=8):
    """Last frame of a link: why its sender ends it."""

    why: ShortText


class PreVote(Struct, frozen=True, array_like=True, tag=9):
    """The sender asks for a pre-vote: would the receiver vote for it in the next term? The receiver changes nothing."""

    last_index: Index
    last_term: Count


class WouldVote(Struct, frozen=True, array_like=True, tag=10):
    """The sender would vote for the receiver in `term` now; this promises nothing."""

    term: Count


class TimeoutNow(Struct, frozen=True, array_like=True, tag=11):
    """The leader of the frame's term asks the receiver to start an election at once, to take leadership over."""


class Digests(Struct, frozen=True, array_like=True, tag=30):
    """The sender's state digests at some indices, its newest included: (applied index, running digest).

    Attributes:
        contents: what its tables held on disk at some entries, newest last: (index, digest of all rows).
    """

    digests: Annotated[tuple[tuple[Index, Digest], ...], Meta(max_length=128)] = ()
    contents: Annotated[tuple[tuple[Index, Digest], ...], Meta(max_length=8)] = ()


class Full(Struct, frozen=True, array_like=True, tag=31):
    """The answer of a voter whose disk is full: it took nothing, and this does not count as a sign of life."""


ElectionMessage = PreVote | WouldVote | TimeoutNow
Consensus = Append | Matched | Conflict | Alive | RequestVote | Vote | ElectionMessage  # what `Voter.deliver` takes
Message = Consensus | VoterStatus | Goodbye | SnapshotMessage | Digests | Full


class Frame(Struct, frozen=True, array_like=True):
    """One message and what travels with it.

    Attributes:
        session: the link it belongs to; a frame of any other session is dropped.
        term: the sender's term when it wrote the message.
        wall_ms: the sender's wall clock when the frame left, milliseconds since the epoch, UTC.
        applied_index: what the sender's state machine had applied when the frame left.
        message: one of the enumerated kinds.
    """

    session: ShortText
    term: Count
    wall_ms: Annotated[int, Meta(ge=-LARGEST, le=LARGEST)]
    applied_index: Index
    message: Message


_packed: Final = msgspec.msgpack.Encoder()
_hello_of: Final = msgspec.msgpack.Decoder(Hello)
_frame_of: Final = msgspec.msgpack.Decoder(Frame)


def encode_hello(hello: Hello) -> bytes:
    """Return the frame of a hello."""
    return _packed.encode(hello)


def decode_hello(frame: bytes) -> Hello:
    """Return the hello in a link's first frame.

    Raises:
        Malformed: it is too large or not a hello; its text never repeats bytes of the frame.
    """
    if len(frame) > HELLO_MAX_BYTES:
        raise Malformed(f"a hello of {len(frame)} bytes; at most {HELLO_MAX_BYTES} are read")
    try:
        return _hello_of.decode(frame)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise Malformed("not a hello of this protocol") from error


def check_hello(identity: Identity, hello: Hello) -> str | None:
    """Return why a voter refuses the sender of a hello, in words for both logs; None if it accepts.

    Whether the sender's disk is accepted is for `VotingRights.refusal` to say.
    """
    faults = (
        (
            hello.version != PROTOCOL_VERSION,
            f"it speaks protocol version {hello.version}, this voter speaks {PROTOCOL_VERSION}",
        ),
        (
            hello.cluster_id != identity.cluster_id,
            f"it belongs to cluster {hello.cluster_id}, this voter to {identity.cluster_id}",
        ),
        (
            hello.generation != identity.generation,
            f"it is of restore generation {hello.generation}, this voter of {identity.generation}",
        ),
        (hello.name == identity.name, f"it calls itself {hello.name}, which is this voter's own name"),
        (hello.name not in identity.members, f"{hello.name} is a stranger: no member of this cluster has that name"),
    )
    return next((reason for wrong, reason in faults if wrong), None)


def session_of(dialer_nonce: bytes, listener_nonce: bytes) -> str:
    """Return the identity of a link from both nonces: 32 hex digits, the same at both ends, never used again."""
    return hashlib.sha256(dialer_nonce + listener_nonce).hexdigest()[:32]


def goodbye(session: str, why: str) -> bytes:
    """Return the last frame of a link; claims no term. Before a session exists, `session` is empty."""
    return encode_frame(Frame(session=session, term=0, wall_ms=0, applied_index=1, message=Goodbye(why[:200])))


def encode_frame(frame: Frame) -> bytes:
    """Return the bytes of a frame."""
    return _packed.encode(frame)


def decode_frame(frame: bytes) -> Frame:
    """Return the frame in these bytes.

    Raises:
        Malformed: too large, of an unknown kind, or no leader of this version would have written its entries.
    """
    if len(frame) > MAX_FRAME_BYTES:
        raise Malformed(f"a frame of {len(frame)} bytes; at most {MAX_FRAME_BYTES} are read")
    try:
        decoded = _frame_of.decode(frame)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise Malformed("not a frame of this protocol") from error
    if isinstance(decoded.message, Append):
        _check_entries(decoded.term, decoded.message)
    return decoded


def decode_frame_of(session: str, frame: bytes) -> Frame:
    """Return the frame in bytes that came over a link of a session.

    Raises:
        Malformed: as `decode_frame`, or it was written for another session.
    """
    decoded = decode_frame(frame)
    if decoded.session != session:
        raise Malformed("a frame of another session")
    return decoded


def is_command(entry: bytes) -> bool:
    """Return whether an entry is of one of the kinds that exist."""
    kind = entry[:1]
    raises = kind == RAISE and len(entry) == RAISE_BYTES
    return (
        kind == REGULAR
        or entry in {NO_OP, COMPARE}
        or raises
        or (kind == CONFIGURE and is_change(entry[len(CONFIGURE) :]))
    )


def _check_entries(term: int, append: Append) -> None:
    """Terms never fall along a log nor exceed the leader's, and only five kinds of command exist."""
    if append.prev_index == 1 and append.prev_term != 0:
        raise Malformed("the initial entry has term 0")
    previous = append.prev_term
    for entry_term, command in append.entries:
        if not previous <= entry_term <= term:
            raise Malformed("terms of entries fall, or exceed the leader's")
        if not is_command(command):
            raise Malformed("an entry of an unknown kind of command")
        if len(command) > MAX_COMMAND_BYTES + len(REGULAR):
            raise Malformed("an entry larger than any command may be")
        previous = entry_term
    if previous > term:
        raise Malformed("the entry before the batch is of a later term than its leader's")
