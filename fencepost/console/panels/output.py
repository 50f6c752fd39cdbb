"""Splits chunks of job output into lines for the run page."""

import asyncio
import re
from base64 import b64decode
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Final

from fencepost.cli.job_output import has_caught_up
from fencepost.client import api
from fencepost.client.formatting import printable
from fencepost.client.records import AnyRun
from fencepost.console.context import PageContext
from fencepost.console.panels.causes import Cause
from fencepost.errors import Failure
from fencepost.models.calls import Read
from fencepost.models.outstanding.outstanding_work import OutstandingForm
from fencepost.models.runs import OutputForm
from fencepost.models.wording import failure_line

END: Final = 10**15 - 1
"""Beyond the end of any output."""
MAX_FAILURE_LINES: Final = 10
"""Each costs a request."""
FINISHED_REFRESH_S: Final = 10.0
"""A failed run can be rerun, and fail with another error."""
MAX_PARTIAL_LINE_BYTES: Final = 16_384
"""A longer line is shown without waiting for its end."""
_LINE: Final = re.compile(rb"[^\n]*\n|[^\n]+")
_COLOURS: Final = re.compile(r"\x1b\[[0-9;:?]*[@-~]")


@dataclass(frozen=True, slots=True)
class Excerpt:
    """Consecutive lines of output.

    Attributes:
        start: byte offset of the first line.
        next: byte offset at which to continue.
        unfinished: the start of the next line.
        lost_bytes: adjacent bytes that the worker discarded.
        loss: why the output is, or may be, incomplete.
    """

    start: int
    next: int
    lines: Sequence[str]
    unfinished: str = ""
    lost_bytes: int = 0
    may_grow: bool = False
    loss: str | None = None


def read_backward(chunk: OutputForm, before: int, max_lines: int) -> Excerpt:
    """Return the last `max_lines` lines of an output chunk that ends at byte `before`, with offsets and any gap.

    The first of several lines is dropped as possibly partial, unless the chunk starts at offset 0.
    """
    offset, data = chunk.offset, b64decode(chunk.data)
    lines, rest = _split_lines(data, may_grow=before == END and chunk.may_grow)
    cut = 1 if offset and len(lines) > 1 else 0  # the first line may be partial
    first = max(cut, len(lines) - max_lines)
    return Excerpt(
        start=offset + sum(map(len, lines[:first])),
        next=offset + len(data) - len(rest),
        lines=[_decode_line(each) for each in lines[first:]],
        unfinished=_decode_line(rest),
        lost_bytes=0 if before == END else before - offset - len(data),
        may_grow=chunk.may_grow,
        loss=chunk.loss,
    )


def read_forward(chunk: OutputForm, offset: int) -> Excerpt:
    """Split an output chunk requested at `offset` into lines, with any partial line, gap and next offset."""
    data = b64decode(chunk.data)
    lines, rest = _split_lines(data, may_grow=chunk.may_grow)
    if len(lines) > 1 and not lines[-1].endswith(b"\n"):
        # A chunk can end in mid-line even after the job has finished. The next one starts with this line.
        rest = lines.pop()
    return Excerpt(
        start=chunk.offset,
        next=chunk.offset + len(data) - len(rest),
        lines=[_decode_line(each) for each in lines],
        unfinished=_decode_line(rest),
        lost_bytes=chunk.offset - offset,
        may_grow=chunk.may_grow or bool(data),  # only an empty chunk marks the end
        loss=chunk.loss,
    )


async def download(ctx: PageContext) -> AsyncIterator[bytes]:
    """Fetch and yield all retained output of the run, attempt and stream in the page's URL, as raw bytes.

    Gaps and any loss get a marker line. Raises Failure if a chunk is unavailable.
    """
    offset = size = 0
    while True:
        fetched = await ctx.fetch(output_call(ctx, offset=offset))
        if fetched.value is None:
            raise Failure(fetched.error or "no voter responded")
        chunk = fetched.value
        if chunk.offset > offset:
            yield f"\n[fencepost: {chunk.offset - offset} bytes were not kept]\n".encode()
        data = b64decode(chunk.data)
        offset, size = chunk.next, size + len(data)
        if data:
            yield data
        if not data or has_caught_up(len(data), size, may_grow=chunk.may_grow):
            if chunk.loss:
                yield f"\n[fencepost: {chunk.loss}]\n".encode()
            return


async def fetch_failure_lines(
    ctx: PageContext, runs: Sequence[AnyRun | Cause | OutstandingForm], limit: int = MAX_FAILURE_LINES
) -> dict[str, str]:
    """Fetch the first `limit` failed runs and return the last line of each one's stored output, by run ID."""
    failed = [run.run_id for run in runs if run.state == "Failed" and run.run_id][:limit]
    details = await asyncio.gather(*(ctx.read(api.run(run_id), fresh_s=FINISHED_REFRESH_S) for run_id in failed))
    return {run.run_id: last_line(run.attempts[-1].tail) for each in details if (run := each.value) and run.attempts}


def output_call(ctx: PageContext, *, offset: int | None = None, before: int | None = None) -> Read[OutputForm]:
    """Build, without sending, the request for an output chunk of the run, attempt and stream in the page's URL."""
    call = api.output(ctx.params["id"], before=before)
    return call.with_query(stream=ctx.params.get("stream"), offset=offset, attempt=ctx.params.get("attempt"))


def plain(line: str) -> str:
    """Return a line as a terminal would display it, without colors or control characters."""
    return printable(_COLOURS.sub("", line).rstrip("\r\n").rpartition("\r")[2].expandtabs(8))


def last_line(tail: str) -> str:
    """Return the exception or the last non-blank line of an attempt's output."""
    return plain(failure_line(tail))


def _split_lines(data: bytes, *, may_grow: bool) -> tuple[list[bytes], bytes]:
    """Return the complete lines with their terminators, and the partial last line if it may still grow.

    A partial line longer than `MAX_PARTIAL_LINE_BYTES` counts as complete.
    """
    lines = _LINE.findall(data)
    is_partial = may_grow and lines and not lines[-1].endswith(b"\n") and len(lines[-1]) <= MAX_PARTIAL_LINE_BYTES
    return (lines[:-1], lines[-1]) if is_partial else (lines, b"")


def _decode_line(line: bytes) -> str:
    """Decode a line of job output, replacing invalid UTF-8, and reduce it to plain text."""
    return plain(line.decode(errors="replace"))
