"""Copies container logs into the attempt's output files, where `fencepost logs` reads them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing
from datetime import UTC, datetime
from typing import Final

from fencepost.log import get_logger
from fencepost.worker.engine.output import BoundedOutput, not_stored_warning, tail_text
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.engine.pods.api import ApiError, PodApi
from fencepost.worker.engine.pods.cache import retry_delays
from fencepost.worker.engine.pods.model import AttemptKey, ContainerStatus, Pod

_MAX_LINE_BYTES: Final = 256 * 1024
_MISSING_NOTE: Final = b"fencepost: the pod's log may be missing; empty output does not mean that the job did not run\n"

_log = get_logger("worker.pods")


class PodLog:
    """An incremental copy of one pod's logs. Its first write replaces any earlier copy."""

    def __init__(self, api: PodApi, folder: OutputFolder, key: AttemptKey, downloads: asyncio.Semaphore) -> None:
        """`downloads` is shared between pods, so that unresponsive nodes cannot occupy every connection."""
        self._api, self._folder, self._key, self._downloads = api, folder, key, downloads
        self._output = BoundedOutput(str(folder.directory(*key) / "out"))
        self._copied_until: dict[str, datetime] = {}
        self._lock = asyncio.Lock()
        self._failure: str | None = None
        self._was_rotated = False

    @property
    def size(self) -> int:
        """The number of bytes that were downloaded."""
        return self._output.size

    @property
    def loss(self) -> str:
        """Why the copy is or may be incomplete, as of the last `update`. Kubernetes cannot prove that a log is empty."""
        if self._output.error:
            return not_stored_warning(self._output.error)
        if self._failure is not None:
            return f"the pod's log could not be downloaded completely: {self._failure}"
        if self._was_rotated:
            return "the node rotated the pod's log between downloads, so lines may be missing"
        return "" if self._copied_until else "Kubernetes returned no log lines; the node may have rotated or lost them"

    @property
    def tail(self) -> str:
        """The last 1 KiB that was copied."""
        return tail_text(self._output.last)

    def close(self) -> None:
        """Close the output file and discard later writes."""
        self._output.close()

    def warn_if_empty(self) -> None:
        """If no line was copied, write a warning as the attempt's stderr. The first copied line removes it."""
        if not self._copied_until:
            with closing(BoundedOutput(str(self._folder.directory(*self._key) / "err"))) as stderr:
                stderr.write(_MISSING_NOTE)

    async def update(self, pod: Pod, timeout_s: float) -> str | None:
        """Append the containers' new lines, retrying until the timeout. Return why the copy is incomplete, if it is."""
        failure, had_error = None, bool(self._output.error)
        try:
            async with asyncio.timeout(timeout_s), self._lock:
                for container in pod.statuses:
                    if container.container_id:
                        failure = await self._copy_with_retries(pod, container) or failure
        except TimeoutError:
            failure = f"the download did not finish within {timeout_s:g} s"
        if self._output.error and not had_error:
            _log.warning("output_not_stored", run_id=self._key[0], attempt=self._key[1], why=self._output.error)
        self._failure = failure
        return failure

    async def _copy_with_retries(self, pod: Pod, container: ContainerStatus) -> str | None:
        """Repeat `_copy` until it succeeds or is rejected; return the rejection's message."""
        delays = retry_delays()
        while True:
            try:
                await self._copy(pod, container)
            except ApiError as error:
                if error.is_rejection:
                    return str(error)
                await asyncio.sleep(next(delays))
            else:
                return None

    async def _copy(self, pod: Pod, container: ContainerStatus) -> None:
        """Append a container's lines that are newer than the last copy. Timestamps, unlike offsets, survive rotation.

        The first copied line deletes the attempt's earlier output. A line without a timestamp raises ApiError.
        """
        name, after = container.name, self._copied_until.get(container.name)
        since = None if after is None else after.strftime("%Y-%m-%dT%H:%M:%SZ")
        prefix = f"[{name}] ".encode() if len(pod.statuses) > 1 else b""
        is_continuous = after is None  # otherwise the response must repeat the last line that was copied
        async with self._downloads, self._api.open_log(pod, name, since) as body:
            async for line in _split_lines(body.iter_any(), is_complete=container.state.running is None):
                stamp, _, text = line.partition(b" ")
                try:
                    written = datetime.fromisoformat(stamp.decode()).astimezone(UTC)
                except ValueError:  # the kubelet reports a missing log as plain text, with status 200
                    raise ApiError(line[:200].decode(errors="replace").strip(), 404) from None
                if after is not None and written <= after:
                    is_continuous = True
                else:
                    self._was_rotated |= not is_continuous
                    if not self._copied_until:
                        self._folder.delete(*self._key)
                    self._output.write(prefix + text)
                    self._copied_until[name] = max(written, self._copied_until.get(name, written))
        self._was_rotated |= not is_continuous


async def _split_lines(chunks: AsyncIterator[bytes], *, is_complete: bool) -> AsyncIterator[bytes]:
    """Yield lines, truncating very long ones. An unterminated last line is included only if the log `is_complete`."""
    rest = b""
    async for chunk in chunks:
        *lines, rest = (rest[:_MAX_LINE_BYTES] + chunk).split(b"\n")
        for line in lines:
            yield line[:_MAX_LINE_BYTES] + b"\n"
    if rest and is_complete:
        yield rest[:_MAX_LINE_BYTES] + b"\n"
