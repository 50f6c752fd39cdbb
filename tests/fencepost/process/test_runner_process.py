import asyncio
from collections.abc import Iterable

from structlog.testing import capture_logs

from fencepost.cluster.ports import PeerStatus, Status
from fencepost.process.voter.runner_process import LEADERLESS_S, wait_for_leader

VOTERS = (PeerStatus("node1", True, 0), PeerStatus("node2", True, 0), PeerStatus("node3", False, 0))


class FakeVoter:
    """Sees a leader once its looks are used up."""

    def __init__(self, looks: int) -> None:
        self.looks = looks

    def status(self) -> Status:
        self.looks -= 1
        return Status("node1", "candidate", 1, None if self.looks >= 0 else "node2", 0, 0, 0, "", VOTERS)


class FakeClock:
    def __init__(self, instants: Iterable[float]) -> None:
        self.instants = iter(instants)

    def mono_s(self) -> float:
        return next(self.instants, 1_000.0)

    def wall_ms(self) -> int:
        return 0


async def logs_while_waiting(looks: int, clock: FakeClock) -> list[dict[str, object]]:
    with capture_logs() as logs:
        await wait_for_leader(FakeVoter(looks), clock, asyncio.Event())
    return [dict(each) for each in logs]


async def test_a_leaderless_voter_logs_its_unconnected_peers_once() -> None:
    (line,) = await logs_while_waiting(4, FakeClock([0.0, 1.0, LEADERLESS_S]))
    assert (line["event"], line["log_level"]) == ("no leader seen", "warning")
    assert (line["connected"], line["not_connected"]) == (["node2"], ["node3"])
    assert "first election of a new cluster needs all its voters" in str(line["hint"])


async def test_a_short_leaderless_period_is_not_logged() -> None:
    assert await logs_while_waiting(2, FakeClock([0.0, 1.0, LEADERLESS_S - 0.1])) == []


async def test_a_signal_ends_the_wait() -> None:
    stopping = asyncio.Event()
    stopping.set()
    await wait_for_leader(FakeVoter(1_000_000), FakeClock([]), stopping)
