"""Formats and derivation of names and IDs (see Identity and keys in runner/DESIGN.md)."""

import hashlib
import re
from collections.abc import Container
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Final
from urllib.parse import quote, unquote

from fencepost.models.common import JOB_PREFIX as JOB_PREFIX  # noqa: PLC0414 - re-export
from fencepost.models.uuid7 import format_uuid
from fencepost.models.uuid7 import uuid7 as uuid7  # noqa: PLC0414 - re-export
from fencepost.models.uuid7 import uuid7_ms as uuid7_ms  # noqa: PLC0414 - re-export
from fencepost.worker.protocol import COPY_PATTERN, NAME_PATTERN
from fencepost.worker.protocol import NOTIFICATION_PREFIX as NOTIFICATION_PREFIX  # noqa: PLC0414 - re-export

NAME: Final = re.compile(NAME_PATTERN)
"""Valid names for namespaces, schedules, endpoints, secrets, pools, voters, workers and principals."""
WORKER: Final = re.compile(rf"(?=.{{1,64}}\Z){NAME_PATTERN}(/{COPY_PATTERN})?")
"""A worker name: `CREDENTIAL`, or `CREDENTIAL/INSTANCE` if several share the credential."""
MAX_TIMESTAMP_MS: Final = 253_402_300_799_999
"""9999-12-31T23:59:59.999Z. Later times cannot be formatted, so they are never stored."""
MIN_TIMESTAMP_MS: Final = -62_135_596_800_000
"""0001-01-01T00:00:00Z."""

SCHEDULE_PREFIX: Final = "schedule:"
"""Selects a schedule where a one-off job has the same name. It is never stored."""

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_HASH_BITS: Final = 74


def run_id(cluster_id: str, schedule_id: str, occurrence: str, at_ms: int) -> str:
    """Derive a run's ID: a time-ordered UUIDv8 of its time and a hash of its occurrence (RFC 9562, 5.8).

    Args:
        cluster_id: a lower-case UUID.
        schedule_id: a lower-case UUID.
        occurrence: from `format_timestamp` or `manual_occurrence`.
        at_ms: the scheduled Unix time, or a manual run's trigger time, in [0, 2**48).
    """
    hash_bits = occurrence_hash(cluster_id, schedule_id, occurrence)
    high, low = hash_bits >> 62, hash_bits & ((1 << 62) - 1)
    return format_uuid(at_ms << 80 | 0x8 << 76 | high << 64 | 0b10 << 62 | low)


def occurrence_hash(cluster_id: str, schedule_id: str, occurrence: str, bits: int = _HASH_BITS) -> int:
    """Return the leading bits of the hash that orders the IDs of runs with the same time."""
    digest = hashlib.sha256(f"{cluster_id}{schedule_id}{occurrence}".encode()).digest()
    return int.from_bytes(digest, "big") >> (256 - bits)


def is_worker_listed(worker: str, names: Container[str]) -> bool:
    """Whether `names` contains the worker or its credential."""
    return worker in names or worker.partition("/")[0] in names


def job_name(caller_id: str) -> str:
    """Return the schedule name of a job. Percent-encoding makes the caller's ID safe in logs, shells and headers."""
    return JOB_PREFIX + quote(caller_id, safe=":", errors="surrogatepass")


def job_id(name: str) -> str:
    """Return the caller's ID from a job's schedule name."""
    return unquote(name.removeprefix(JOB_PREFIX))


def job_ids_meant_by(name: str) -> tuple[str, ...]:
    """Return the job IDs that a user may mean by a name: its stored spelling first, then the ID itself."""
    return (job_id(name), name) if is_job(name) else (name,)


def is_job(name: str) -> bool:
    """Whether a schedule name is that of a one-off job."""
    return name.startswith(JOB_PREFIX)


def manual_occurrence(trigger_id: str) -> str:
    """Return a manual run's occurrence; it can never equal a planned one."""
    return f"manual/{trigger_id}"


def notification_occurrence(notification_id: str) -> str:
    """Return a notification's occurrence; it never equals that of a scheduled or manual run."""
    return f"{NOTIFICATION_PREFIX}{notification_id}"


@lru_cache(maxsize=1_024)  # many runs share a timestamp
def format_timestamp(ms: int) -> str:
    """Format a timestamp canonically, for display, JSON and hashes: `YYYY-MM-DDTHH:MM:SS[.ffffff]Z`.

    Raises:
        OverflowError: the year is outside 1 to 9999, which stored timestamps never are.
    """
    whole_s, rest_ms = divmod(ms, 1000)
    text = (_EPOCH + timedelta(seconds=whole_s)).replace(tzinfo=None).isoformat()
    return f"{text}.{rest_ms:03d}000Z" if rest_ms else f"{text}Z"


def idempotency_key(schedule_id: str, occurrence: str) -> str:
    """Return the receiver's deduplication key, stable across attempts, workers, epochs and generations."""
    return hashlib.sha256(f"{schedule_id}{occurrence}".encode()).hexdigest()


def fencing_token(generation: int, counter: int) -> int:
    """Return a permit's fencing token. Tokens increase with every permit, even across a restore."""
    assert 0 <= counter < 1 << 40
    return generation << 40 | counter
