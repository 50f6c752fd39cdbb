"""`log_output`: stored output becomes labelled JSON lines, at the consumer's pace."""

import asyncio
import json
import os
import select
import socket
from random import Random

import pytest

from fencepost.worker.engine.output import BoundedOutput
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.row import Consume, Reserve, StoreOutcome
from fencepost.worker.outcome import Outcome
from fencepost.worker.output import output_log
from fencepost.worker.output.output_log import OutputLog
from fencepost.worker.protocol import CommandTarget
from tests.support.commands import HostClock
from tests.support.fake_owner import claim

KEY = ("r1", 1)
CLAIM = claim(KEY, incarnation="i", ledger="l", target=CommandTarget(("true",)))


@pytest.fixture
async def ledger(folder):
    opened = Ledger.open(folder, worker="w1", clock=HostClock(), randomness=Random(1))
    outcome = Outcome(succeeded=False, reason="exit", exit_code=3, ended_ms=1, tail="boom")
    await opened.steps(
        [(KEY, each) for each in (Reserve(CLAIM.binding, "r"), Consume("i", 1, 0, 1), StoreOutcome(outcome))]
    )
    yield opened
    opened.close()


def write_output(folder, data, **options):
    files = BoundedOutput(str(OutputFolder(folder / "output").directory(*KEY) / "out"), **options)
    files.write(data)
    files.close()


async def logged(folder, ledger, *, launches=True, finishes=True):
    """Return the events that one incarnation logs."""
    with (folder / "log").open("wb") as file:
        log = OutputLog(folder, ledger, HostClock(), file.fileno())
        log.start(live=())
        if launches:
            log.follow(CLAIM)
        if launches and finishes:
            log.finish(KEY)
        await log.close()
    lines = (folder / "log").read_bytes().splitlines(keepends=True)
    assert all(len(each) <= select.PIPE_BUF for each in lines)
    return [json.loads(each) for each in lines]


async def test_each_line_is_labelled_and_the_result_comes_last(folder, ledger):
    write_output(folder, b'"}\r\x1b\n\n\xffend')
    events = await logged(folder, ledger)
    assert [each["message"] for each in events] == ['"}\r\x1b', "", "\ufffdend", "boom"]
    assert {(e["namespace"], e["schedule"], e["run_id"], e["attempt"]) for e in events} == {("demo", "close", *KEY)}
    assert (events[0]["stream"], events[-1]["event"], events[-1]["exit_code"]) == ("stdout", "job_finished", 3)
    assert await logged(folder, ledger, launches=False) == []


async def test_a_long_line_is_split_between_characters(folder, ledger):
    write_output(folder, ("€" * 100_000 + "\n").encode())
    *parts, last, _ = await logged(folder, ledger)
    assert "".join(each["message"] for each in (*parts, last)) == "€" * 100_000
    assert all(each["partial"] for each in parts)
    assert "partial" not in last


async def test_the_next_incarnation_resumes_in_the_middle_of_a_line(folder, ledger):
    write_output(folder, b"one\ntw")
    assert [each["message"] for each in await logged(folder, ledger, finishes=False)] == ["one"]
    write_output(folder, b"one\ntwo\n")
    assert [each["message"] for each in await logged(folder, ledger, launches=False)] == ["two", "boom"]


async def test_output_that_was_rotated_away_is_counted(folder, ledger):
    write_output(folder, b"1\n2\n3\n4\n5\n6\n", part_bytes=2)
    events = await logged(folder, ledger)
    assert [each.get("message") or each["bytes"] for each in events] == ["1", 4, "4", "5", "6", "boom"]


@pytest.mark.parametrize("damage", [b"", b"\xff", b"[]", b'{"namespace": "\xff"}'])
async def test_corrupt_cursors_and_a_full_backlog_are_counted(folder, ledger, monkeypatch, damage):
    monkeypatch.setattr(output_log, "MAX_BACKLOG", 0)
    (folder / "log-cursors").mkdir()
    (folder / "log-cursors" / "r0.1.json").write_bytes(damage)
    assert sum(each["attempts"] for each in await logged(folder, ledger)) == 2


@pytest.mark.parametrize("channel", [os.pipe, lambda: [each.detach() for each in socket.socketpair()]])
async def test_a_stalled_consumer_leaves_the_log_writable_and_loses_nothing(folder, ledger, monkeypatch, channel):
    write_output(folder, b"line\n" * 2000)
    reader, writer = channel()
    log = OutputLog(folder, ledger, HostClock(), writer)
    log.start(live=())
    log.follow(CLAIM)
    await asyncio.to_thread(select.select, [reader], [], [])
    with monkeypatch.context() as patch:
        patch.setattr(output_log, "FLUSH_S", 0.1)
        await log.close()
    assert select.select([], [writer], [], 0)[1]
    await asyncio.to_thread(log._thread.join)
    os.close(reader)
    os.close(writer)
    assert len(await logged(folder, ledger, launches=False)) == 2001
