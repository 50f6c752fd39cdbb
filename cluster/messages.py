"""The wire format between voters: strictly typed msgpack with bounded values.

Each side first sends a `Hello`, then only `Frame`s.

Later versions append fields, which older receivers ignore. A new message type may be sent only once the cluster version
allows it (see Versions in DESIGN.md).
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

MAX_PIECE_BYTES: Final = 1 << 18  # snapshot bytes per frame

PROTOCOL_VERSION: Final = 4
"""Voters with different protocol versions reject each other, so changing it prevents a rolling upgrade."""
HELLO_MAX_BYTES: Final = 4096
MAX_COMMAND_BYTES: Final = 4 << 20
MAX_BATCH_BYTES: Final = 1 << 20  # per Append; a larger command is sent alone
MAX_WINDOW_BYTES: Final = 4 << 20  # entries in flight to one peer
MAX_FRAME_BYTES: Final = 8 << 20
LINK_QUEUE_BYTES: Final = 2 * MAX_FRAME_BYTES  # a link closes if its send queue exceeds this
NONCE_BYTES: Final = 16


class Piece(Struct, frozen=True, array_like=True, tag=20):
    """A chunk of the leader's checkpoint.db, for a voter whose next entry has been compacted.

    Attributes:
        index: the snapshot's applied index. With `digest`, it identifies the snapshot.
        term: the term of that entry.
        digest: SHA-256 of the whole snapshot.
        total: size of the whole snapshot in bytes.
        crc: CRC-32 of `content`.
    """

    index: Index
    term: Count
    digest: Digest
    total: Index
    offset: Count
    crc: Count
    content: Annotated[bytes, Meta(min_length=1, max_length=MAX_PIECE_BYTES)]


class PieceKept(Struct, frozen=True, array_like=True, tag=21):
    """Acknowledges the first `offset` bytes of a snapshot. It implies nothing about the log.

    Attributes:
        stored: all that the sender has of this snapshot, which exceeds `offset` if the chunk was a repeat.
    """

    digest: Digest
    offset: Count
    stored: Count = 0


SnapshotMessage = Piece | PieceKept


class Malformed(Exception):
    """An invalid frame. The receiver drops it without changing state."""


class Hello(Struct, frozen=True):
    """The handshake: the sender's identity and durable log position.

    Unknown fields are ignored, so that a later protocol can be rejected by its version number.

    Attributes:
        version: protocol version of all following frames.
        generation: restore generation.
        nonce: 16 random bytes, new for each connection.
        life: random ID of the sender's process, new at each start.
        url: the cluster URL that the sender announces; empty if it announces nothing.
        admission_url: likewise, its admission URL.
        peer_urls: the cluster URLs that other voters have announced to the sender.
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
    url: str = ""
    admission_url: str = ""
    peer_urls: dict[str, str] = {}


class VoterStatus(Struct, frozen=True, array_like=True, tag=1):
    """Sent on connection and every second. Used for the first election and for status reports.

    Attributes:
        version: the highest cluster version that the sender allows. Under a hold it is the held one, which leaders of
            every release therefore obey.
        low: the sender's disk is nearly full.
        doubts: the sender considers its tables corrupt and needs a snapshot.
        tzdata: version of the sender's time zone data; informational.
        disk_bytes: the sender's free space, the size of its tables and of their free pages; informational.
        version_without_hold: only under a hold, the highest cluster version that the sender supports; informational.
        slow_sync_ms: the duration of the sender's latest sync, if that was slow and recent; informational.
    """

    last_index: Index
    version: Version = 1
    low: bool = False
    doubts: bool = False
    tzdata: ShortText = ""
    disk_bytes: tuple[Count, Count, Count] | None = None
    version_without_hold: Version | None = None
    slow_sync_ms: Count | None = None


class Append(Struct, frozen=True, array_like=True, tag=2):
    """A leader's entries after `prev_index`, each (term, command); no entries = a heartbeat.

    Attributes:
        busy_ms: the rest of the leader's busy window, in which its silence starts no election.
        read_round: the leader's latest round of reads when it created this message.
    """

    commit_index: Index
    prev_index: Index
    prev_term: Count
    entries: tuple[tuple[Count, bytes], ...]
    busy_ms: Count = 0
    read_round: Count = 0


class Matched(Struct, frozen=True, array_like=True, tag=3):
    """The sender's synced log equals the leader's of this term up to `index`, and it may hold more.

    Attributes:
        read_round: that of the append which this message answers.
    """

    index: Index
    read_round: Count = 0


class Conflict(Struct, frozen=True, array_like=True, tag=4):
    """The sender's log does not hold the entry before the batch; `next_index` is where to try next."""

    next_index: Index


class Alive(Struct, frozen=True, array_like=True, tag=5):
    """Conveys the current term, in response to an older one. From a leader, it also closes the busy window."""


class RequestVote(Struct, frozen=True, array_like=True, tag=6):
    """A candidate's request for a vote in the frame's term.

    `by_leader_transfer` means that the leader requested the election, which bypasses leader stickiness.
    """

    last_index: Index
    last_term: Count
    by_leader_transfer: bool = False


class Vote(Struct, frozen=True, array_like=True, tag=7):
    """Grants the sender's only vote in the frame's term."""


class Goodbye(Struct, frozen=True, array_like=True, tag=8):
    """The last frame of a link, with the reason for closing it."""

    why: ShortText


class PreVote(Struct, frozen=True, array_like=True, tag=9):
    """The sender asks for a pre-vote: would the receiver vote for it in the next term? The receiver changes nothing."""

    last_index: Index
    last_term: Count


class WouldVote(Struct, frozen=True, array_like=True, tag=10):
    """Grants a non-binding pre-vote for `term`."""

    term: Count


class TimeoutNow(Struct, frozen=True, array_like=True, tag=11):
    """The leader of the frame's term asks the receiver to start an election at once, to take leadership over."""


class Digests(Struct, frozen=True, array_like=True, tag=30):
    """The sender's recent and current (applied index, running digest) pairs.

    Attributes:
        contents: (index, digest of all on-disk rows) at recent comparison entries, newest last.
    """

    digests: Annotated[tuple[tuple[Index, Digest], ...], Meta(max_length=128)] = ()
    contents: Annotated[tuple[tuple[Index, Digest], ...], Meta(max_length=8)] = ()


class Full(Struct, frozen=True, array_like=True, tag=31):
    """Rejects an append because the disk is full. It does not count for liveness."""


ElectionMessage = PreVote | WouldVote | TimeoutNow
Consensus = Append | Matched | Conflict | Alive | RequestVote | Vote | ElectionMessage  # what `Voter.deliver` takes
Message = Consensus | VoterStatus | Goodbye | SnapshotMessage | Digests | Full


class Frame(Struct, frozen=True, array_like=True):
    """A message and its envelope.

    Attributes:
        session: identifies the link; frames from other sessions are dropped.
        term: the sender's term when it created the message.
        wall_ms: the sender's Unix time when it sent the frame.
        applied_index: the sender's applied index when it sent the frame.
    """

    session: ShortText
    term: Count
    wall_ms: Annotated[int, Meta(ge=-LARGEST, le=LARGEST)]
    applied_index: Index
    message: Message


_encoder: Final = msgspec.msgpack.Encoder()
_hello_decoder: Final = msgspec.msgpack.Decoder(Hello)
_frame_decoder: Final = msgspec.msgpack.Decoder(Frame)


def encode_hello(hello: Hello) -> bytes:
    """Encode a link's first frame as msgpack."""
    return _encoder.encode(hello)


def decode_hello(frame: bytes) -> Hello:
    """Decode a link's first frame.

    Raises:
        Malformed: it is too large or invalid. The message never quotes the frame.
    """
    if len(frame) > HELLO_MAX_BYTES:
        raise Malformed(f"hello too large: {len(frame)} bytes, limit {HELLO_MAX_BYTES}")
    try:
        return _hello_decoder.decode(frame)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise Malformed("invalid hello") from error


def check_hello(identity: Identity, hello: Hello) -> str | None:
    """Return why the sender's protocol version, cluster, generation or name is rejected, or None. Both voters log it.

    `VotingRights.retired_disk_error` checks the sender's disk separately.
    """
    faults = (
        (
            hello.version != PROTOCOL_VERSION,
            f"protocol version {hello.version} does not match {PROTOCOL_VERSION}",
        ),
        (
            hello.cluster_id != identity.cluster_id,
            f"cluster {hello.cluster_id} does not match {identity.cluster_id}",
        ),
        (
            hello.generation != identity.generation,
            f"restore generation {hello.generation} does not match {identity.generation}",
        ),
        (hello.name == identity.name, f"both voters are named {hello.name}"),
        (hello.name not in identity.members, f"{hello.name} is not a member of this cluster"),
    )
    return next((reason for wrong, reason in faults if wrong), None)


def derive_session_id(dialer_nonce: bytes, listener_nonce: bytes) -> str:
    """Derive a link's unique session ID from both nonces: 32 hex digits, the same at both ends."""
    return hashlib.sha256(dialer_nonce + listener_nonce).hexdigest()[:32]


def encode_goodbye(session: str, why: str) -> bytes:
    """Encode a link's closing frame, with term 0. `session` is empty before the handshake completes.

    `why` is truncated to 200 characters.
    """
    return encode_frame(Frame(session=session, term=0, wall_ms=0, applied_index=1, message=Goodbye(why[:200])))


def encode_frame(frame: Frame) -> bytes:
    """Encode a frame as msgpack, without validating it."""
    return _encoder.encode(frame)


def decode_frame(frame: bytes) -> Frame:
    """Decode and validate a frame.

    Raises:
        Malformed: it is too large, has an unknown type or contains invalid entries.
    """
    if len(frame) > MAX_FRAME_BYTES:
        raise Malformed(f"frame too large: {len(frame)} bytes, limit {MAX_FRAME_BYTES}")
    try:
        decoded = _frame_decoder.decode(frame)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise Malformed("invalid frame") from error
    if isinstance(decoded.message, Append):
        _check_entries(decoded.term, decoded.message)
    return decoded


def decode_session_frame(session: str, frame: bytes) -> Frame:
    """Like `decode_frame`, but also raise `Malformed` if the frame belongs to another session."""
    decoded = decode_frame(frame)
    if decoded.session != session:
        raise Malformed("frame from another session")
    return decoded


def is_valid_entry(entry: bytes) -> bool:
    """Whether a log entry is well formed and of a known type."""
    kind = entry[:1]
    raises = kind == RAISE and len(entry) == RAISE_BYTES
    return (
        kind == REGULAR
        or entry in {NO_OP, COMPARE}
        or raises
        or (kind == CONFIGURE and is_change(entry[len(CONFIGURE) :]))
    )


def _check_entries(term: int, append: Append) -> None:
    """Raise `Malformed` for an invalid entry type or size, or unless terms ascend from 0 to at most the leader's."""
    if append.prev_index == 1 and append.prev_term != 0:
        raise Malformed("the initial entry must have term 0")
    previous = append.prev_term
    for entry_term, command in append.entries:
        if not previous <= entry_term <= term:
            raise Malformed("entry terms decrease or exceed the leader's")
        if not is_valid_entry(command):
            raise Malformed("unknown entry type")
        if len(command) > MAX_COMMAND_BYTES + len(REGULAR):
            raise Malformed("entry exceeds the command size limit")
        previous = entry_term
    if previous > term:
        raise Malformed("the previous entry's term exceeds the leader's")
