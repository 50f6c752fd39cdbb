"""What names and ids look like, and how each is made (docs/design/architecture.md, Identity and keys)."""

import hashlib
import re
from collections.abc import Container
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Final
from uuid import UUID

from fencepost.cluster.ports import Randomness
from fencepost.worker.protocol import COPY_PATTERN, NAME_PATTERN

NAME: Final = re.compile(NAME_PATTERN)
"""Of namespaces, schedules, endpoints, secrets, pools, voters, workers and principals."""
WORKER: Final = re.compile(rf"(?=.{{1,64}}\Z){NAME_PATTERN}(/{COPY_PATTERN})?")
"""Of a worker: the name of its credential, and where several share that, its own after a slash."""
LATEST_INSTANT_MS: Final = 253_402_300_799_999
"""9999-12-31T23:59:59.999Z: no instant after it can be written down, so none is ever stored."""
EARLIEST_INSTANT_MS: Final = -62_135_596_800_000
"""0001-01-01T00:00:00Z."""

NOTICE: Final = "notice/"
"""What the occurrence of each notice begins with, and no other."""

_MINTED: Final = 7  # version of the UUIDs that carry the instant at which they were minted
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_HASH_BITS: Final = 74


def run_id(cluster_id: str, schedule_id: str, occurrence: str, instant_ms: int) -> str:
    """Return the run's id: a time-ordered UUID (version 8) of its instant and a hash of its occurrence.

    Args:
        cluster_id: lower-case UUID of the cluster.
        schedule_id: lower-case UUID of the schedule.
        occurrence: what `instant_text` or `manual_occurrence` returned.
        instant_ms: `scheduled_for`, or the trigger instant of a manual run, milliseconds since the epoch, UTC,
            0 <= instant_ms < 2**48.

    Source: RFC 9562, section 5.8.
    """
    digest = hashlib.sha256(f"{cluster_id}{schedule_id}{occurrence}".encode()).digest()
    drawn = int.from_bytes(digest, "big") >> (256 - _HASH_BITS)
    high, low = drawn >> 62, drawn & ((1 << 62) - 1)
    text = f"{instant_ms << 80 | 0x8 << 76 | high << 64 | 0b10 << 62 | low:032x}"
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"


def uuid7(now_ms: int, randomness: Randomness) -> str:
    """Return a UUIDv7: milliseconds since the epoch, then 74 drawn bits. Source: RFC 9562, 5.7."""
    high, low = randomness.getrandbits(12), randomness.getrandbits(62)
    return str(UUID(int=(now_ms & (1 << 48) - 1) << 80 | _MINTED << 76 | high << 64 | 0b10 << 62 | low))


def uuid7_ms(text: str) -> int | None:
    """Return when a UUIDv7 was minted, milliseconds since the epoch; None if the text is none in its canonical form."""
    try:
        found = UUID(text)
    except ValueError:
        return None
    return found.int >> 80 if str(found) == text and found.version == _MINTED else None


def is_named(worker: str, names: Container[str]) -> bool:
    """Return whether names hold a worker: its own name, or that of the credential which it shares with others."""
    return worker in names or worker.partition("/")[0] in names


def manual_occurrence(trigger_id: str) -> str:
    """Return a manual run's occurrence; it can never equal a planned one."""
    return f"manual/{trigger_id}"


def notice_occurrence(notice_id: str) -> str:
    """Return a notice's occurrence; it can never equal that of a planned or a manual run."""
    return f"{NOTICE}{notice_id}"


@lru_cache(maxsize=1_024)  # what falls due, starts or ends at one instant is told together
def instant_text(ms: int) -> str:
    """Return the one text of an instant, for people, JSON and hashes: `YYYY-MM-DDTHH:MM:SSZ`, `.ffffff` if not whole.

    Raises:
        OverflowError: ms lies outside the years 1 to 9999 (no instant in the checkpoint does).
    """
    whole_s, rest_ms = divmod(ms, 1000)
    text = (_EPOCH + timedelta(seconds=whole_s)).replace(tzinfo=None).isoformat()
    return f"{text}.{rest_ms:03d}000Z" if rest_ms else f"{text}Z"


def idempotency_key(schedule_id: str, occurrence: str) -> str:
    """Return what a tenant de-duplicates on: the same on every attempt, worker, epoch and generation."""
    return hashlib.sha256(f"{schedule_id}{occurrence}".encode()).hexdigest()


def fencing_token(generation: int, counter: int) -> int:
    """Return a permit's token; it grows with every permit, and a restored cluster's outgrow all older ones."""
    assert 0 <= counter < 1 << 40
    return generation << 40 | counter
