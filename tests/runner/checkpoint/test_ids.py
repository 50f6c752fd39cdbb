import hashlib
import uuid

import msgspec
import pytest

from fencepost.runner import ids
from fencepost.worker.protocol import CommandTarget, RemoteTarget, Target, TaskTarget, WebhookTarget
from fencepost.worker.protocol.frozen_target import target_bytes, target_digest
from tests.support.checkpoint import CLUSTER, SCHEDULE

AT_MS = 1_772_323_200_000


def test_run_id_is_a_version_8_uuid_of_the_timestamp_and_74_hash_bits() -> None:
    occurrence = ids.format_timestamp(AT_MS)
    made = uuid.UUID(ids.run_id(CLUSTER, SCHEDULE, occurrence, AT_MS))
    assert occurrence == "2026-03-01T00:00:00Z"
    assert (made.version, made.variant, made.int >> 80) == (8, uuid.RFC_4122, AT_MS)
    bits = f"{int(hashlib.sha256((CLUSTER + SCHEDULE + occurrence).encode()).hexdigest(), 16):0256b}"[:74]
    text = f"{made.int:0128b}"
    assert text[52:64] + text[66:] == bits
    assert str(made) == "019ca6b1-dc00-8d52-b3d3-4cbeaccb96c4"


def test_run_ids_sort_by_scheduled_time() -> None:
    made = [ids.run_id(CLUSTER, SCHEDULE, "x", at_ms) for at_ms in (0, 1, 999, 1_000, AT_MS, ids.MAX_TIMESTAMP_MS)]
    assert made == sorted(made)


@pytest.mark.parametrize(
    ("ms", "text"),
    [
        (0, "1970-01-01T00:00:00Z"),
        (1_005, "1970-01-01T00:00:01.005000Z"),
        (-1, "1969-12-31T23:59:59.999000Z"),
        (ids.MAX_TIMESTAMP_MS, "9999-12-31T23:59:59.999000Z"),
        (ids.MIN_TIMESTAMP_MS, "0001-01-01T00:00:00Z"),
    ],
)
def test_timestamps_have_one_canonical_format(ms: int, text: str) -> None:
    assert ids.format_timestamp(ms) == text


def test_the_idempotency_key_depends_only_on_the_occurrence() -> None:
    expected = hashlib.sha256(f"{SCHEDULE}2026-03-01T00:00:00Z".encode()).hexdigest()
    assert ids.idempotency_key(SCHEDULE, ids.format_timestamp(AT_MS)) == expected
    assert ids.manual_occurrence("k") == "manual/k"


def test_tokens_of_a_later_generation_outgrow_all_older_ones() -> None:
    assert ids.fencing_token(1, 1) < ids.fencing_token(1, 2) < ids.fencing_token(2, 1)
    assert ids.fencing_token(1, (1 << 40) - 1) < ids.fencing_token(2, 0)


def test_equal_targets_have_equal_digests_however_they_were_written() -> None:
    one = CommandTarget(argv=("a",), env={"A": "1", "B": "2"})
    other = CommandTarget(argv=("a",), env={"B": "2", "A": "1"})
    assert target_bytes(one) == target_bytes(other)
    assert target_digest(one) == hashlib.sha256(target_bytes(one)).hexdigest()
    assert target_digest(one) != target_digest(CommandTarget(argv=("a",)))


def test_a_stored_target_names_its_kind() -> None:
    assert msgspec.json.decode(target_bytes(CommandTarget(argv=("a",))))["kind"] == "command"


FROZEN: list[tuple[Target, str]] = [
    (
        CommandTarget(argv=("true",)),
        (
            '{"kind":"command","argv":["true"],"env":{},"cwd":null,"timeout_ms":null,"user":null,"umask":null,"nofile":null,'
            '"memory_mib":null,"cpu_s":null}'
        ),
    ),
    (WebhookTarget("hook"), '{"kind":"webhook","endpoint":"hook","body":"{}"}'),
    (TaskTarget("close"), '{"kind":"task","task":"close","args":{},"timeout_ms":null}'),
    (RemoteTarget("spark"), '{"kind":"remote","endpoint":"spark","body":"{}","timeout_ms":null}'),
]


@pytest.mark.parametrize(("target", "spelled"), FROZEN)
def test_target_encoding_never_changes_from_the_first_version(target: Target, spelled: str) -> None:
    """Claims bind the hash of it, and voters and workers of other versions work it out themselves: a later field has the
    default UNSET, which leaves no trace (cluster/DESIGN.md, Versions)."""
    assert target_bytes(target).decode() == spelled
    assert (
        target_digest(msgspec.json.decode(spelled, type=type(target))) == hashlib.sha256(spelled.encode()).hexdigest()
    )
