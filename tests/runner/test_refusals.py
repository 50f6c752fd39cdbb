"""Refused requests reach the audit log within a minute, under any owner. A failed write is included in the next summary."""

import asyncio
from collections.abc import Awaitable, Callable

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.http.refusals import Refusal
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.management_ops import Line, LineFields, Note
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.refusals import SUMMARY_INTERVAL_S, RefusalAuditor
from tests.support.clock import simulate
from tests.support.runner import elapsed_s

STRANGER = Refusal(None, "10.0.0.7", "management")


class Voter:
    """A voter's loop, as far as refusals go."""

    def __init__(self, name: str, owned_by: str | None) -> None:
        self.name, self.owned_by = name, owned_by
        self.lines: list[tuple[float, str, str]] = []
        self.fails = False

    @property
    def is_owner(self) -> bool:
        return self.owned_by == self.name

    def owner(self) -> str | None:
        return self.owned_by

    async def submit(self, op: Op) -> OpResult:
        if self.fails:
            raise NotApplied(NotAppliedReason.NOT_LEADER)
        assert isinstance(op, Note)
        self.lines += [(elapsed_s(), each.actor, each.why) for each in op.lines]
        return OpResult("done")


async def nobody(_: str, __: bytes) -> bool:
    return False


async def running(trail: RefusalAuditor, scenario: Callable[[], Awaitable[None]]) -> None:
    task = asyncio.create_task(trail.run())
    await scenario()
    task.cancel()


def test_a_flood_writes_one_audit_event_a_minute() -> None:
    async def main() -> None:
        voter = Voter("node1", "node1")
        trail = RefusalAuditor(name="node1", owner=voter, send_summary=nobody)

        async def flood() -> None:
            for _ in range(3_000):
                trail.note(STRANGER)
                await asyncio.sleep(0.1)

        await running(trail, flood)
        assert 4 <= len(voter.lines) <= 5
        assert all(
            later[0] - earlier[0] > SUMMARY_INTERVAL_S - 0.01
            for earlier, later in zip(voter.lines, voter.lines[1:], strict=False)
        )
        assert voter.lines[0][1:] == ("unknown", "management, 600 times from 10.0.0.7, at node1")

    simulate(main)


def test_a_non_owner_forwards_refusals_and_keeps_counting_without_an_owner() -> None:
    async def main() -> None:
        owner, follower = Voter("node1", "node1"), Voter("node2", None)
        own = RefusalAuditor(name="node1", owner=owner, send_summary=nobody)

        async def tell(name: str, summary: bytes) -> bool:
            assert name == "node1"
            await own.receive_summary(summary)
            return True

        trail = RefusalAuditor(name="node2", owner=follower, send_summary=tell)

        async def scenario() -> None:
            trail.note(STRANGER)
            await asyncio.sleep(SUMMARY_INTERVAL_S + 1)
            assert owner.lines == []
            follower.owned_by = "node1"
            trail.note(STRANGER)
            await asyncio.sleep(SUMMARY_INTERVAL_S)

        await running(trail, scenario)
        assert [line[1:] for line in owner.lines] == [("unknown", "management, 2 times from 10.0.0.7, at node2")]

    simulate(main)


def test_an_unwritten_summary_is_included_in_the_next() -> None:
    async def main() -> None:
        voter = Voter("node1", "node1")
        trail = RefusalAuditor(name="node1", owner=voter, send_summary=nobody)

        async def scenario() -> None:
            voter.fails = True
            trail.note(Refusal("tina", "127.0.0.1", "POST /v1/freeze"))
            await asyncio.sleep(SUMMARY_INTERVAL_S + 1)
            voter.fails = False
            await asyncio.sleep(SUMMARY_INTERVAL_S)

        await running(trail, scenario)
        assert [line[1:] for line in voter.lines] == [("tina", "POST /v1/freeze, once from 127.0.0.1, at node1")]

    simulate(main)


def test_an_audit_line_has_no_caller_controlled_fields() -> None:
    assert set(Line.__struct_fields__) == {"actor", "what", "why", "fields"}
    assert set(LineFields.__struct_fields__) == {"voter", "disk_id", "request", "address", "count"}
