"""Each line on a runner's standard input gets one reply or has no effect, for any input or output failure."""

import asyncio
import errno
import json
from collections.abc import Awaitable, Callable
from typing import Any
from unittest.mock import AsyncMock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from structlog.testing import capture_logs

from fencepost.cluster.errors import FailStop
from fencepost.commands import parser
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.management.api.reader import Reader
from fencepost.runner.management.api.routes import StdinHandler
from fencepost.stdin import standard_input
from fencepost.stdin.line_splitter import MAX_LINE_BYTES
from fencepost.stdin.standard_input import StandardInput
from tests.support.management import BEARERS, FakeOwner, Voter, cluster


class FakeEnds:
    """Gives its chunks and then the end; keeps what it is given, as long as it takes any."""

    def __init__(self, *chunks: bytes, is_terminal: bool = False) -> None:
        self.chunks = list(chunks)
        self.is_terminal = is_terminal
        self.written: list[bytes] = []
        self.takes: Callable[[], Awaitable[None]] | None = None

    async def read(self) -> bytes:
        return self.chunks.pop(0) if self.chunks else b""

    async def write(self, text: bytes) -> None:
        if self.takes is not None:
            await self.takes()
        self.written.append(text)


class StuckOwner(FakeOwner):
    """A loop that keeps its caller waiting."""

    def __init__(self) -> None:
        super().__init__("node1", "node1")
        self.asked = asyncio.Event()

    async def submit(self, op: Any) -> OpResult:
        self.ops.append(op)
        self.asked.set()
        await asyncio.Event().wait()
        raise AssertionError


def shell(ends: FakeEnds, voter: Voter | None = None) -> StandardInput:
    voter = voter or cluster()[0]
    return StandardInput(parser(), ends, voter.node.name, StdinHandler(voter.management, BEARERS), voter.clock.wall_ms)


def answers(ends: FakeEnds) -> list[dict[str, Any]]:
    assert all(each.endswith(b"\n") and each.count(b"\n") == 1 for each in ends.written)
    return [json.loads(each) for each in ends.written]


LINES = st.lists(
    st.one_of(
        st.binary(max_size=30),
        st.sampled_from([b"status", b"cancel r1", b'{"command": "cancel", "run": "r1"}', b"trigger a/b", b"{", b" \r"]),
        st.sampled_from([b"\n", b"\n", b"\r\n"]),
    )
).map(b"".join)


@settings(max_examples=40)
@given(LINES, st.lists(st.integers(min_value=1, max_value=40)))
def test_every_input_line_gets_one_answer_in_order(whole: bytes, cuts: list[int]) -> None:
    chunks, rest = [], whole
    for size in cuts:
        if rest[:size]:
            chunks.append(rest[:size])
        rest = rest[size:]
    ends = FakeEnds(*chunks, *([rest] if rest else []))

    async def run() -> None:
        await shell(ends).run()

    asyncio.run(run())
    *ended, half = whole.split(b"\n")
    expected = [number for number, raw in enumerate(ended, 1) if raw.strip(b" \t\r")]
    responses = answers(ends)
    assert [each["line"] for each in responses] == expected + ([len(ended) + 1] if half else [])
    assert all(each["certainty"] in {"done", "not_done"} for each in responses)
    if half:
        assert responses[-1]["certainty"] == "not_done"


async def test_c86_garbage_huge_and_truncated_lines_do_not_affect_the_next_line() -> None:
    voter, _ = cluster()
    ends = FakeEnds(
        b'{"command": "cancel", \n"run": "r1"}\n',  # one object on two lines
        b"cancel r1 " + b"x" * (MAX_LINE_BYTES),
        *[b"x" * MAX_LINE_BYTES] * 9,
        b" cancel r1\ncancel\0r1\n\xff\xfe\n",
        b'{"command": "trigger", "schedule": "demo/tick"}\n',
        b"cancel r1",
    )
    with capture_logs() as logs:
        await shell(ends, voter).run()
    responses = answers(ends)
    assert [each["certainty"] for each in responses] == ["not_done"] * 5 + ["done", "not_done"]
    assert [type(op).__name__ for op in voter.owner.ops] == ["Trigger"]
    assert logs[-1]["event"] == "standard input ended; the runner keeps running"


async def test_a_terminal_gets_text_for_plain_words_and_json_for_json() -> None:
    ends = FakeEnds(b'cancel r1\nnonsense \x1b[31m\n{"command": "status"}\n', is_terminal=True)
    await shell(ends).run()
    done, refused, as_json = ends.written
    assert done == b"done\n"
    assert refused.startswith(b"not done: ")
    assert b"\x1b" not in refused
    assert json.loads(as_json)["command"] == "status"


async def test_piped_output_is_one_json_object_per_line() -> None:
    ends = FakeEnds(b'status\n{"command": "status"}\n')
    await shell(ends).run()
    plain, as_json = answers(ends)
    assert "Owner: node1" in plain["text"]
    assert plain["answer"]["node"] == as_json["answer"]["node"] == "node1"
    assert "text" not in as_json


async def test_no_new_line_is_started_after_stop_accepting() -> None:
    voter, _ = cluster()
    ends = FakeEnds(b"cancel r1\ncancel r2\n")
    stdin = shell(ends, voter)

    async def hold() -> None:
        stdin.stop_accepting()

    ends.takes = hold
    await stdin.run()
    assert [each["line"] for each in answers(ends)] == [1]
    assert len(voter.owner.ops) == 1


async def test_an_interrupted_command_is_answered_as_unknown_with_its_key() -> None:
    owner = StuckOwner()
    voter, _ = cluster(first=owner)
    ends = FakeEnds(b"cancel r1\nstatus\n")
    async with asyncio.TaskGroup() as group:
        running = group.create_task(shell(ends, voter).run())
        await owner.asked.wait()
        running.cancel()
    (response,) = answers(ends)
    assert response["certainty"] == "unknown"
    assert response["key"] == owner.ops[0].operation.key
    assert response["repeat"] == {"key": response["key"]}


async def test_blocked_output_delays_only_later_lines(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(standard_input, "SLOW_S", 0.0)
    voter, _ = cluster()
    ends = FakeEnds(b"cancel r1\ncancel r2\n")
    begun, room = asyncio.Event(), asyncio.Event()

    async def full() -> None:
        begun.set()
        await room.wait()

    ends.takes = full
    with capture_logs() as logs:
        async with asyncio.TaskGroup() as group:
            group.create_task(shell(ends, voter).run())
            await begun.wait()
            for _ in range(3):
                await asyncio.sleep(0)
            assert len(voter.owner.ops) == 1, "a line was read before the answer to the one before it was taken"
            room.set()
    assert "standard output is not being read; the next command waits" in [each["event"] for each in logs]
    assert [each["line"] for each in answers(ends)] == [1, 2]


async def test_closed_output_stops_commands_and_logs_the_last_key() -> None:
    voter, _ = cluster()
    ends = FakeEnds(b"cancel r1\ncancel r2\n")

    async def gone() -> None:
        raise BrokenPipeError(errno.EPIPE, "Broken pipe")

    ends.takes = gone
    with capture_logs() as logs:
        await shell(ends, voter).run()
    (op,) = voter.owner.ops
    assert (logs[-2]["certainty"], logs[-2]["key"]) == ("done", op.operation.key)
    assert (logs[-1]["event"], logs[-1]["why"]) == (
        "stopped reading standard input; the runner keeps running",
        "Broken pipe",
    )


async def test_an_input_error_stops_only_the_command_reader() -> None:
    ends = FakeEnds()

    async def broken() -> bytes:
        raise IsADirectoryError(errno.EISDIR, "Is a directory")

    ends.read = broken
    with capture_logs() as logs:
        await shell(ends).run()
    assert logs[-1]["why"] == "Is a directory"


async def test_an_exception_in_one_command_does_not_affect_the_next() -> None:
    voter, _ = cluster()
    voter.owner.answer = RuntimeError("s3cret")
    ends = FakeEnds(b"cancel r1\nstatus\n")
    with capture_logs() as logs:
        await shell(ends, voter).run()
    failed, fine = answers(ends)
    assert (failed["certainty"], fine["certainty"]) == ("unknown", "done")
    assert "s3cret" not in str(logs) + str(failed)


async def test_a_fail_stop_propagates_without_a_response() -> None:
    voter, _ = cluster()
    voter.owner.answer = FailStop("the disk is gone")
    ends = FakeEnds(b"cancel r1\n")
    with pytest.raises(FailStop):
        await shell(ends, voter).run()
    assert ends.written == []


async def test_a_response_in_an_unknown_format_is_passed_through(monkeypatch) -> None:
    voter, _ = cluster()
    monkeypatch.setattr(Reader, "evaluate", AsyncMock(return_value=[{"other": "form"}]))
    ends = FakeEnds(b'runs\nruns --json\n{"command": "runs"}\n', is_terminal=True)
    await shell(ends, voter).run()
    plain, shown, as_json = ends.written
    assert b"unexpected response format" in plain
    assert json.loads(shown) == json.loads(as_json)["answer"] == [{"other": "form"}]
