"""What a command wrote, as a page shows it: whole lines, the newest first asked for, and where to read on. Pure, but for `pieces` and `ends`."""

import asyncio
import re
from base64 import b64decode
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote

from fencepost.client.formatting import printable
from fencepost.console.context import PageContext
from fencepost.errors import Failure

END: Final = 10**15 - 1
"""Beyond the end of any output."""
MAX_FAILURE_LINES: Final = 10
"""Of so many runs in a list it is asked with which words they ended: each is a question of its own."""
FINISHED_REFRESH_S: Final = 600.0
"""What is on record of a run that has ended does not change."""
LONGEST: Final = 16_384
"""A line that goes on for longer is shown as it is."""
_LINE: Final = re.compile(rb"[^\n]*\n|[^\n]+")
_COLOURS: Final = re.compile(r"\x1b\[[0-9;:?]*[@-~]")

Piece = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Excerpt:
    """Some lines.

    Attributes:
        begins: at which byte of the output the first of them does.
        next: from which byte on to read more.
        lines: whole ones.
        unfinished: what is there of the next one.
        lost: so many bytes beside them were not kept.
        may_grow: the command may still write.
    """

    begins: int
    next: int
    lines: Sequence[str]
    unfinished: str = ""
    lost: int = 0
    may_grow: bool = False


def read_backward(piece: Piece, before: int, most: int) -> Excerpt:
    """Return the last lines of a piece that was read `before` a byte, so many at most."""
    offset, data = piece["offset"], b64decode(piece["data"])
    lines, rest = _split(data, may_go_on=before == END and piece["may_grow"])
    cut = 1 if offset and len(lines) > 1 else 0  # the beginning of that one is not here
    first = max(cut, len(lines) - most)
    return Excerpt(
        begins=offset + sum(map(len, lines[:first])),
        next=offset + len(data) - len(rest),
        lines=[_text(each) for each in lines[first:]],
        unfinished=_text(rest),
        lost=0 if before == END else before - offset - len(data),
        may_grow=piece["may_grow"],
    )


def read_forward(piece: Piece, offset: int) -> Excerpt:
    """Return the lines of a piece that was read from a byte on."""
    data = b64decode(piece["data"])
    lines, rest = _split(data, may_go_on=piece["may_grow"])
    return Excerpt(
        begins=piece["offset"],
        next=piece["offset"] + len(data) - len(rest),
        lines=[_text(each) for each in lines],
        unfinished=_text(rest),
        lost=piece["offset"] - offset,
        may_grow=piece["may_grow"] or bool(data),  # until nothing more comes
    )


async def download(asked: PageContext) -> AsyncIterator[bytes]:
    """Yield all that is kept of an output, as it was written.

    Raises:
        Failure: it cannot be read, or no further.
    """
    offset = 0
    while True:
        heard = await asked.ask(path(asked), {**stream(asked), "offset": str(offset)})
        if heard.content is None:
            raise Failure(heard.trouble or "no voter answered")
        piece = heard.content
        if piece["offset"] > offset:
            yield f"\n[fencepost: {piece['offset'] - offset} bytes were not kept]\n".encode()
        data = b64decode(piece["data"])
        if not data:
            return
        yield data
        offset = piece["next"]


async def failure_lines(asked: PageContext, rows: Sequence[Piece]) -> dict[str, str]:
    """Return the last line that was written by the newest runs that failed, of those that `/v1/runs` lists, by their ids."""
    failed = [row["run_id"] for row in rows if row["state"] == "Failed" and row["run_id"]][:MAX_FAILURE_LINES]
    heard = await asyncio.gather(*(asked.read(f"/v1/runs/{run_id}", fresh_s=FINISHED_REFRESH_S) for run_id in failed))
    tails = [[each["tail"] for each in (run.content or {}).get("attempts", ())] for run in heard]
    return {run_id: last_line(tail[-1]) for run_id, tail in zip(failed, tails, strict=True) if tail}


def path(asked: PageContext) -> str:
    """Return where the voters answer with the output of the run in the page's address."""
    return f"/v1/runs/{quote(asked.params['id'], safe='')}/output"


def stream(asked: PageContext) -> dict[str, str]:
    """Return which attempt's output is meant, and which of the two."""
    return {name: asked.params[name] for name in ("attempt", "stream") if name in asked.params}


def plain(line: str) -> str:
    """Return a line as a terminal would leave it there, without anything that a browser could take for more than text."""
    return printable(_COLOURS.sub("", line).rstrip("\r\n").rpartition("\r")[2].expandtabs(8))


def last_line(tail: str) -> str:
    """Return the last line of what work printed at its end."""
    return plain(tail.strip().rpartition("\n")[2])


def _split(data: bytes, *, may_go_on: bool) -> tuple[list[bytes], bytes]:
    """Return lines with their ends, and apart from them the last one if it may go on."""
    lines = _LINE.findall(data)
    goes_on = may_go_on and lines and not lines[-1].endswith(b"\n") and len(lines[-1]) <= LONGEST
    return (lines[:-1], lines[-1]) if goes_on else (lines, b"")


def _text(line: bytes) -> str:
    return plain(line.decode(errors="replace"))
