"""Copies container logs into the attempt's output files while the pod runs.

A kubelet serves only a log's current file, and discards it as soon as a deleted or evicted pod stops. A stream that is
already open survives both, so containers are followed as far as the budget allows, and polled beyond that.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from math import inf
from typing import Final

from fencepost.worker.engine.output import not_stored_warning
from fencepost.worker.engine.pods.api import MAX_LOG_STREAMS, ApiError, PodApi
from fencepost.worker.engine.pods.cache import retry_delays
from fencepost.worker.engine.pods.log_copy import Cursor, LogCopy, is_valid_timestamp
from fencepost.worker.engine.pods.model import ContainerStatus, Pod

_MAX_LINE_BYTES: Final = 256 * 1024
_CHUNK_BYTES: Final = 64 * 1024
_MAX_DOWNLOADS: Final = 8
_MAX_POLLS: Final = 4
_REQUESTS_PER_S: Final = 5
_BYTES_PER_S: Final = 4 << 20
_MIN_INTERVAL_S: Final = 10.0
_IDLE_S: Final = 60.0  # a load balancer may drop an idle connection silently
_DRAIN_S: Final = 2.0
_REMOVED: Final = b"rpc error: code = NotFound"
"""The start of the error that ends a stream if the container is removed before the kubelet notices its exit."""


class LogBudget:
    """Limits what all of a worker's pods together spend on logs."""

    def __init__(self) -> None:
        self.downloads = asyncio.Semaphore(_MAX_DOWNLOADS)  # unresponsive nodes must not occupy every connection
        self.polls = asyncio.Semaphore(_MAX_POLLS)
        self.containers = self.streams = 0
        self._spent_until_s = -inf

    @property
    def interval_s(self) -> float:
        """How long a running container waits between requests."""
        return max(_MIN_INTERVAL_S, self.containers / _REQUESTS_PER_S)

    def has_stream(self, *, is_stopping: bool) -> bool:
        """Return whether another container may be followed. Half of the streams are reserved for stopping pods."""
        return self.streams < (MAX_LOG_STREAMS if is_stopping else MAX_LOG_STREAMS // 2)

    def spend_chunk(self, now_s: float) -> float:
        """Account for a chunk and return how long to pause. A short one counts in full, so that lines are batched."""
        self._spent_until_s = max(self._spent_until_s, now_s - 1) + _CHUNK_BYTES / _BYTES_PER_S
        return max(0.0, self._spent_until_s - now_s)


class PodLog:
    """Keeps the copy of one pod's logs up to date."""

    def __init__(self, api: PodApi, copy: LogCopy, budget: LogBudget) -> None:
        self._api, self._copy, self._budget = api, copy, budget
        self._containers: dict[str, _ContainerLog] = {}
        self._is_closed = False

    @property
    def size(self) -> int:
        """The number of bytes that were downloaded."""
        return self._copy.progress.size

    @property
    def loss(self) -> str:
        """Why the copy is or may be incomplete. Kubernetes cannot prove that a log is empty."""
        if self._copy.error:
            return not_stored_warning(self._copy.error)
        if self._failure is not None:
            return f"the pod's log could not be downloaded completely: {self._failure}"
        if self._copy.progress.has_gap:
            return "the node rotated the pod's log between downloads, so lines may be missing"
        return "" if self.size else self._explain_empty_log()

    def _explain_empty_log(self) -> str:
        if not self._containers:
            return "Kubernetes reports no container with a log"
        if all(each.has_failed_to_start for each in self._containers.values()):
            return "the container's command could not be started, so there is no log; `fencepost show` has the cause"
        return "Kubernetes returned no log lines: either the job printed nothing, or the node no longer had its log"

    @property
    def tail(self) -> str:
        """The last 1 KiB that was copied."""
        return self._copy.tail

    @property
    def _failure(self) -> str | None:
        return next((each.failure for each in self._containers.values() if each.failure), None)

    def close(self) -> None:
        """Stop copying."""
        self._is_closed = True
        for each in self._containers.values():
            each.cancel()

    def warn_if_empty(self) -> None:
        """See `LogCopy.warn_if_empty`."""
        self._copy.warn_if_empty()

    def track(self, pod: Pod, *, is_stopping: bool = False) -> None:
        """Copy the logs of the pod's containers in the background. Call for each new version of the pod."""
        if self._is_closed:
            return
        ended: list[_ContainerLog] = []
        for status in pod.statuses:
            if status.container_id and status.name not in self._containers:
                self._containers[status.name] = _ContainerLog(self._api, self._copy, self._budget, pod, status)
            if (container := self._containers.get(status.name)) is not None:
                container.track(status, tuple(ended), is_stopping=is_stopping or pod.is_deleted)
                if status.state.running is None:
                    ended.append(container)

    async def update(self, pod: Pod, timeout_s: float) -> str | None:
        """Bring the copy up to date, retrying until the timeout. Return why it is incomplete, if it is."""
        self.track(pod)
        pending = list(self._containers.values())
        try:
            async with asyncio.timeout(timeout_s):
                while pending and not self._is_closed:
                    await pending[0].catch_up()
                    del pending[0]
        except TimeoutError:
            pending[0].failure = f"the download did not finish within {timeout_s:g} s"
        return self._failure

    async def save_before_deletion(self, pod: Pod) -> None:
        """Copy the logs once, briefly, and then follow them for the lines that the containers write as they stop."""
        if any(not each.is_stopping for each in self._containers.values()):
            await self.update(pod, _DRAIN_S)
            self.track(pod, is_stopping=True)


class _ContainerLog:
    """Reads one container's log, with one request at a time.

    Attributes:
        failure: why the last request failed; None if it succeeded.
    """

    def __init__(self, api: PodApi, copy: LogCopy, budget: LogBudget, pod: Pod, status: ContainerStatus) -> None:
        self._api, self._copy, self._budget, self._pod, self._status = api, copy, budget, pod, status
        self._prefix = f"[{status.name}] ".encode() if len(pod.statuses) > 1 else b""
        self._loop = asyncio.get_running_loop()
        self.task: asyncio.Task[None] | None = None
        self._stream: asyncio.Timeout | None = None
        self._stream_ended_s = -inf
        self._unterminated: tuple[Cursor, bytes] | None = None
        self._lock = asyncio.Lock()
        self.failure: str | None = None
        self.is_stopping = False

    @property
    def has_failed_to_start(self) -> bool:
        return self._status.has_failed_to_start

    @property
    def _is_running(self) -> bool:
        return self._status.state.running is not None

    def track(self, status: ContainerStatus, earlier: Sequence[_ContainerLog], *, is_stopping: bool) -> None:
        """Start copying after the `earlier` containers, or react to the container's exit or its pod's deletion."""
        was_running, previous_id, self._status = self._is_running, self._status.container_id, status
        is_urgent = was_running and (not self._is_running or (is_stopping and not self.is_stopping))
        self.is_stopping |= is_stopping
        if self._stream is not None:
            if is_urgent:
                self._extend_stream()
            return
        is_new = self._is_running or status.container_id not in {"", previous_id}
        if self.task is None or is_urgent or (self.task.done() and is_new):
            self.cancel()
            self.task = self._loop.create_task(self._run([each.task for each in earlier if each.task]))

    def cancel(self) -> None:
        if self.task is not None:
            self.task.cancel()

    async def catch_up(self) -> None:
        """Wait for the whole log of an exited container. Poll a running one, unless it is being followed."""
        if self.task is not None and not self._is_running and not self.task.done():
            await asyncio.wait([self.task])
            if not self.task.cancelled():
                self.task.result()
        elif self._stream is None and (self._is_running or self.failure):
            await self._download_with_retries()

    async def _run(self, earlier: Sequence[asyncio.Task[None]]) -> None:
        """Follow or poll the log while the container runs, then download the rest."""
        if earlier:
            await asyncio.wait(earlier, timeout=_MIN_INTERVAL_S)
        self._budget.containers += 1
        try:
            may_poll = self.is_stopping
            while self._is_running:
                with suppress(ApiError):
                    if not await self._follow() and may_poll:
                        async with self._budget.polls, self._lock:
                            await self._read(is_background=True)
                if self._is_running:
                    await asyncio.sleep(self._budget.interval_s)
                may_poll = True
        finally:
            self._budget.containers -= 1
        await self._download_with_retries()

    async def _follow(self) -> bool:
        """Follow the log until the stream ends or is idle; return False if none is available. Raises ApiError."""
        async with self._lock:
            if not self._budget.has_stream(is_stopping=self.is_stopping):
                return False
            self._budget.streams += 1
            try:
                with suppress(TimeoutError):
                    async with asyncio.timeout(_IDLE_S) as self._stream:
                        await self._read(is_background=True)
                        self._stream_ended_s = self._loop.time()
            finally:
                self._budget.streams -= 1
                self._stream = None
        return True

    def _extend_stream(self) -> None:
        """Restart an open stream's idle timeout, which is short once the container has exited."""
        if self._stream is not None and not self._stream.expired():
            self._stream.reschedule(self._loop.time() + (_IDLE_S if self._is_running else _DRAIN_S))

    async def _download_with_retries(self) -> None:
        """Download the new lines, until that succeeds or is rejected."""
        delays = retry_delays()
        while True:
            try:
                async with self._lock, self._budget.downloads:
                    await self._read(is_background=False)
            except ApiError as error:
                if not error.is_rejection:
                    await asyncio.sleep(next(delays))
                    continue
            break
        if not self._is_running and self._unterminated:
            (cursor, line), self._unterminated = self._unterminated, None
            self._store(cursor, [line])

    async def _read(self, *, is_background: bool) -> None:
        """Send one request, as a stream if one is reserved, and store the new lines. Raises ApiError.

        Directly after a stream that ended with the container, a rotated or removed log is not a loss.
        """
        name, follow, has_exited = self._status.name, self._stream is not None, not self._is_running
        is_covered = has_exited and self._loop.time() - self._stream_ended_s <= _MIN_INTERVAL_S
        cursor, rest = Cursor(self._copy.progress.positions.get(name)), b""
        try:
            async with self._api.open_log(self._pod, name, cursor.since, follow=follow) as body:
                if follow:
                    self.failure = None
                async for chunk in body.iter_chunked(_CHUNK_BYTES):
                    *lines, rest = (rest[:_MAX_LINE_BYTES] + chunk).split(b"\n")
                    self._store(cursor, lines)
                    self._extend_stream()
                    if is_background and self._is_running and not self.is_stopping:
                        await asyncio.sleep(self._budget.spend_chunk(self._loop.time()))
            if rest and has_exited:
                cursor.is_continuous |= self._unterminated is not None and self._unterminated[1] == rest
                self._store(cursor, [rest])
            elif rest := rest.partition(_REMOVED)[0]:
                _parse(rest)
                self._unterminated = cursor, rest  # stored once the container has exited
        except ApiError as error:
            self.failure = None if is_covered and error.is_rejection else str(error)
            raise
        self.failure = None
        if not cursor.is_continuous and not is_covered:
            self._copy.record_gap()

    def _store(self, cursor: Cursor, lines: Sequence[bytes]) -> None:
        """Append the lines that are new, truncating very long ones. One without a timestamp raises ApiError."""
        texts = []
        try:
            for written, text in map(_parse, lines):
                if cursor.accept(written):
                    texts.append(self._prefix + text[:_MAX_LINE_BYTES] + b"\n")
        finally:
            if texts and (position := cursor.position) is not None:
                self._unterminated = None
                if not cursor.is_continuous:
                    self._copy.record_gap()
                self._copy.append(self._status.name, b"".join(texts), position)


def _parse(line: bytes) -> tuple[datetime, bytes]:
    """Return a line's timestamp and text. Raises ApiError for the errors that a kubelet sends as text with status 200."""
    stamp, _, text = line.partition(b" ")
    try:
        written = datetime.fromisoformat(stamp.decode())
    except ValueError:
        written = None
    if written is None or not is_valid_timestamp(written):
        raise ApiError(line[:200].decode(errors="replace").strip(), 404)
    return written, text
