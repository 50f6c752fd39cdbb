"""Resuming a pod's log copy, and the limits on what copying costs."""

import asyncio
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencepost.worker.engine.output import PART_BYTES
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.engine.pods.log_copy import Cursor, LogCopy, Position
from fencepost.worker.engine.pods.logs import LogBudget, PodLog
from fencepost.worker.engine.pods.model import Pod
from tests.support.pods import KEY

START = datetime(2026, 1, 1, tzinfo=UTC)


@given(st.lists(st.integers(-2, 3), max_size=30), st.lists(st.integers(0, 30), max_size=5))
def test_each_line_is_copied_once_although_timestamps_repeat_and_go_back(steps, cuts):
    stamps = [
        START + timedelta(milliseconds=300 * sum(max(0, each) for each in steps[:n]) + 300 * step)
        for n, step in enumerate(steps)
    ]
    copied, position = [], None
    for cut in [*sorted(cuts), len(stamps)]:
        cursor = Cursor(position)
        since = (cursor.since or START - timedelta(1)).replace(microsecond=0)
        copied += [n for n, stamp in enumerate(stamps[:cut]) if stamp >= since and cursor.accept(stamp)]
        position = cursor.position
        assert cursor.is_continuous
    assert copied == list(range(len(stamps)))


def stored(folder):
    return {path.name: path.read_bytes() for path in folder.directory(*KEY).glob("out*")}


def test_a_resumed_copy_has_the_same_files_as_an_uninterrupted_one(tmp_path):
    whole, resumed = OutputFolder(tmp_path / "whole"), OutputFolder(tmp_path / "resumed")
    chunks = [bytes([65 + n]) * (PART_BYTES // 2 + n % 2) for n in range(12)]
    LogCopy(whole, KEY).append("job", b"".join(chunks), Position(START, 1))
    for chunk in chunks:
        LogCopy(resumed, KEY).append("job", chunk, Position(START, 1))
    assert stored(resumed) == stored(whole)
    assert sorted(stored(whole)) == ["out", *sorted(f"out.{n * PART_BYTES}" for n in (4, 5, 6))]


def test_lines_stored_without_their_position_are_overwritten(tmp_path):
    folder = OutputFolder(tmp_path)
    LogCopy(folder, KEY).append("job", b"one\n", Position(START, 1))
    (folder.directory(*KEY) / "out").write_bytes(b"one\ntwo\nthr")
    copy = LogCopy(folder, KEY)
    copy.append("job", b"two\n", Position(START, 2))
    assert (stored(folder), copy.tail) == ({"out": b"one\ntwo\n"}, "one\ntwo")


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("out", b"on"),
        ("out", b"on\0\0"),
        ("progress.json", b""),
        ("progress.json", b"\xff\0"),
        ("progress.json", b'{"size": -4}'),
        ("progress.json", b'{"size": 4}'),
        ("progress.json", b'{"size": 4, "positions": {"job": {"newest": "2026-01-01T00:00:00", "count": 1}}}'),
    ],
)
def test_a_damaged_copy_starts_over(tmp_path, name, content):
    folder = OutputFolder(tmp_path)
    LogCopy(folder, KEY).append("job", b"one\n", Position(START, 1))
    (folder.directory(*KEY) / name).write_bytes(content)
    copy = LogCopy(folder, KEY)
    assert copy.progress.positions == {}
    copy.append("job", b"one\n", Position(START, 1))
    assert stored(folder) == {"out": b"one\n"}


class QuietLogs:
    """An API whose containers wrote one line. Records each request, and the most streams that were open at once."""

    def __init__(self):
        self.requests, self.streams, self.most_streams = [], 0, 0

    @asynccontextmanager
    async def open_log(self, pod, _container, _since, *, follow):
        async def chunks(_):
            yield b"2026-01-01T00:00:01.5Z one\n"
            if follow:
                await asyncio.Event().wait()

        self.requests.append(pod.metadata.name)
        self.streams += follow
        self.most_streams = max(self.most_streams, self.streams)
        try:
            yield Mock(iter_chunked=chunks)
        finally:
            self.streams -= follow


def test_a_thousand_pods_are_all_copied_within_the_budget(loop, tmp_path):
    api, budget = QuietLogs(), LogBudget()
    status = {"containerStatuses": [{"name": "job", "containerID": "c", "state": {"running": {}}}]}
    pods = [msgspec.convert({"metadata": {"name": str(n)}, "status": status}, Pod) for n in range(1000)]
    logs = [PodLog(api, LogCopy(OutputFolder(tmp_path), (f"r{n}", 1)), budget) for n in range(1000)]

    async def run():
        for log, pod in zip(logs, pods, strict=True):
            log.track(pod)
        await asyncio.sleep(300)
        assert ({log.tail for log in logs}, api.most_streams) == ({"one"}, 32)
        assert len(api.requests) < 300 * 6
        await asyncio.gather(*map(PodLog.save_before_deletion, logs, pods, strict=False))
        await asyncio.sleep(1)
        assert api.most_streams == 64
        for log in logs:
            log.close()
        await asyncio.sleep(1)
        assert (api.streams, budget.streams, budget.containers) == (0, 0, 0)

    loop.run_until_complete(run())
