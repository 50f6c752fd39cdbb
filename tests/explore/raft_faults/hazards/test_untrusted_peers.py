"""Hazard 21: an unauthenticated caller on the Raft port cannot affect a voter."""

import ast
import pickle
import struct
import sys
import zlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pysyncobj.pickle
import pytest
from pysyncobj import syncobj

from fencepost.cluster.messages import Append, Consensus, Frame, PreVote, RequestVote, encode_frame
from tests.explore.raft_faults.hazards.rig import SMALL, ScriptedCluster
from tests.explore.raft_faults.network import End

NewOurs = Callable[..., ScriptedCluster]
ONE, TWO, THREE = "node1", "node2", "node3"
MEMBERSHIP = b"\x02"
TRACE = "fencepost_test_a_stranger_was_here"


class Bomb:
    """Unpickled, it runs what its sender chose."""

    def __reduce__(self) -> tuple[Callable[..., None], tuple[str]]:
        return exec, (f"import sys; sys.modules[{TRACE!r}] = sys",)


def bomb() -> bytes:
    packed = zlib.compress(pickle.dumps(Bomb(), 2))
    return struct.pack("i", len(packed)) + packed


def standing(rig: ScriptedCluster) -> dict[str, Any]:
    return {name: (rig.term(name), rig.is_leader(name), rig.log(name), rig.state(name)) for name in rig.world.live}


def hear(rig: ScriptedCluster, name: str, link: End, raw: bytes) -> None:
    rig.process(name).replica.received(link, raw)
    rig.tick(name)


def unwelcome(session: str, term: int, last: int) -> list[bytes]:
    removes = Append(last, last, term, ((term, MEMBERSHIP + b"\x80\x02."),))
    frame = encode_frame(Frame(session, term, 0, 1, Append(last, last, term, ())))
    half = msgspec.msgpack.encode([session, 99, 0, 1, [2, last]])
    unknown = msgspec.msgpack.encode([session, 99, 0, 1, [77, 1]])
    other_session = encode_frame(Frame("another", term + 9, 0, 1, Append(last, last, term, ())))
    return [
        bomb(),
        pickle.dumps(Bomb(), 2),
        b"",
        frame[:-1],
        half,
        unknown,
        other_session,
        encode_frame(Frame(session, term, 0, 1, removes)),
        encode_frame(Frame(session, term, 0, 1, Append(last, last, term, ((term + 1, b"\x00x"),)))),
        bytes(9 << 20),
    ]


def test_hazard_21_sec_ours_ignores_invalid_frames(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    rig.propose(ONE)
    rig.replicate(ONE, [TWO, THREE])
    before = standing(rig)
    follower = rig.process(TWO).replica
    frames = unwelcome(follower._peers.links[ONE].session, rig.term(TWO), rig.log(TWO)[-1][0])
    for raw in frames:
        link = follower._peers.links[ONE]
        assert isinstance(link, End)
        hear(rig, TWO, link, raw)
    assert follower.refused_frames == len(frames)
    assert standing(rig) == before
    assert TRACE not in sys.modules
    assert rig.heal()
    assert rig.violations == set()


@pytest.mark.parametrize(
    "word", [PreVote(1 << 20, 99), RequestVote(1 << 20, 99, by_leader_transfer=True), Append(1, 1, 0, ())]
)
def test_hazard_21_sec_ours_rejects_non_members(make_cluster: NewOurs, word: Consensus) -> None:
    rig = make_cluster()
    rig.begin()
    before = standing(rig)
    closed: list[str] = []
    link = End(rig.network, ONE, "stranger", "s99", "f" * 32)
    link.close = closed.append  # type: ignore[method-assign]  # what the transport would do
    rig.process(ONE).replica.connected(link)
    hear(rig, ONE, link, encode_frame(Frame("s99", 99, 0, 1, word)))
    assert closed == ["stranger is not a member of this cluster"]
    assert standing(rig) == before
    assert rig.violations == set()


def test_hazard_21_sec_ours_drops_frames_from_an_older_link(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    old = rig.process(ONE).replica._peers.links[TWO]
    rig.cut(ONE, TWO)
    rig.join(ONE, TWO)
    before = standing(rig)
    assert isinstance(old, End)
    hear(rig, ONE, old, encode_frame(Frame(old.session, 99, 0, 1, RequestVote(1 << 20, 99, by_leader_transfer=True))))
    rig.process(ONE).replica.disconnected(old)
    rig.tick(ONE)
    assert standing(rig) == before
    assert TWO in rig.process(ONE).replica._peers.links


def test_hazard_21_sec_ours_unpickles_nothing_and_opens_none_of_the_librarys_sockets(
    make_cluster: NewOurs, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refused(*_: object) -> None:
        raise AssertionError

    for module, name in ((pickle, "loads"), (pickle, "load"), (pysyncobj.pickle, "loads"), (pysyncobj.pickle, "load")):
        monkeypatch.setattr(module, name, refused)
    monkeypatch.setattr(syncobj, "TCPTransport", refused)
    rig = make_cluster(bounds=SMALL)
    rig.begin()
    rig.cut_off(THREE)
    for _ in range(10):
        rig.propose(ONE)
    rig.replicate(ONE, [TWO])
    rig.compact(ONE)
    rig.compact(TWO)
    rig.kill(TWO)
    assert rig.heal()
    assert rig.process(THREE).replica._maintenance.snapshots_installed == 1
    assert rig.violations == set()


def test_hazard_21_sec_ours_imports_nothing_that_unpickles() -> None:
    imported: set[str] = set()
    for path in (Path(__file__).parents[4] / "cluster").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Import):
                imported |= {alias.name for alias in node.names}
            if isinstance(node, ast.ImportFrom):
                imported |= {str(node.module), *(f"{node.module}.{alias.name}" for alias in node.names)}
    assert "pysyncobj.syncobj" in imported
    assert not {name for name in imported if name.rpartition(".")[2] in {"pickle", "marshal", "shelve", "dill"}}
