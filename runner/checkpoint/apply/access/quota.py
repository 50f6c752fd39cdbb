"""Namespace quotas, which keep a namespace-scoped credential from filling the cluster's disks.

Cluster-wide credentials are exempt.
"""

import sqlite3
from collections.abc import Iterable
from typing import Final

import msgspec
from msgspec import Struct

from fencepost.runner.checkpoint.legacy import legacy_text
from fencepost.runner.checkpoint.limits import MAX_DEFINITION_BYTES, MAX_DEFINITIONS
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Endpoint, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import EndpointSpec, ScheduleSpec

NAMESPACE_FULL: Final = "namespace_full"


_encoder = msgspec.json.Encoder()


class UsageDelta(Struct, frozen=True, gc=False):
    """The change in a namespace's usage from one definition; may be negative."""

    namespace: str
    definitions: int
    size: int


def schedule_usage_delta(spec: ScheduleSpec, stored: Schedule | None) -> UsageDelta:
    """Return the change in the namespace's definition count and bytes. Reviving a schedule counts as a new one."""
    is_new = stored is None or stored.deleted_ms is not None
    return UsageDelta(
        spec.namespace, int(is_new), _encoded_size(spec) - (0 if stored is None else _encoded_size(stored.spec))
    )


def endpoint_usage_delta(spec: EndpointSpec, stored: Endpoint | None) -> UsageDelta:
    """Return the change in the namespace's definition count and bytes if `spec` replaces `stored` (None if new)."""
    before = 0 if stored is None else _encoded_size(stored.spec)
    return UsageDelta(spec.namespace, int(stored is None), _encoded_size(spec.spec) - before)


def check_quota(db: sqlite3.Connection, deltas: Iterable[UsageDelta], version: int = VERSION) -> OpResult | None:
    """Return a refusal if the deltas take a namespace over `MAX_DEFINITIONS` or `MAX_DEFINITION_BYTES`, else None.

    A change that adds no usage always passes.
    """
    added: dict[str, tuple[int, int]] = {}
    for each in deltas:
        definitions, size = added.get(each.namespace, (0, 0))
        added[each.namespace] = definitions + each.definitions, size + each.size
    for namespace, (definitions, size) in added.items():
        used, used_bytes = queries.quota_usage(db, namespace)
        if definitions > 0 and used + definitions > MAX_DEFINITIONS:
            return _quota_exceeded(version, namespace, "definitions", used, MAX_DEFINITIONS, definitions)
        if size > 0 and used_bytes + size > MAX_DEFINITION_BYTES:
            return _quota_exceeded(version, namespace, "bytes", used_bytes, MAX_DEFINITION_BYTES, size)
    return None


def _encoded_size(spec: Struct) -> int:
    """Return how many bytes a definition takes in its row."""
    return len(_encoder.encode(spec))


def _quota_exceeded(version: int, namespace: str, unit: str, used: int, limit: int, added: int) -> OpResult:
    """Build the NAMESPACE_FULL refusal, with the usage as fields, or as text without STORED_FACTS."""
    if not Feature.STORED_FACTS.is_in(version):
        usage_text = legacy_text.quota_usage(namespace, unit, used, limit, added)
        return OpResult("refused", NAMESPACE_FULL, detail={"holds": usage_text})
    usage = {"namespace": namespace, "unit": unit, "used": used, "limit": limit, "added": added}
    return OpResult("refused", NAMESPACE_FULL, detail={"quota": usage})
