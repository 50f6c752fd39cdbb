"""The logs that release 0.12.0 wrote for changes of time, with the repairs that it stored. See `record_openings.py`."""

import lzma
from datetime import datetime
from functools import cache
from pathlib import Path

import msgspec


class Opening(msgspec.Struct):
    """The beginning of a date plan.

    Attributes:
        files: the day, hour and zone of each.
        start: that of the last file.
        repair: what it leaves: an "omission", an "outstanding item", or a "served period" that will skip a repeat.
        ended_s: the time of its last command, on the plan's clock.
        launches: the schedule and the local time of each.
        pages: the first and last time of each item that 0.12.0 has made outstanding, or would without another edit.
    """

    unit: str
    shape: dict[str, bool]
    files: list[dict]
    start: datetime | None
    repair: str
    ended_s: float
    commands: list[bytes]
    launches: list[tuple[str, datetime]]
    pages: list[tuple[datetime, datetime]]


@cache
def openings():
    recorded = lzma.decompress(Path(__file__).with_name("openings.msgpack.xz").read_bytes())
    return msgspec.msgpack.decode(recorded, type=list[Opening])
