"""Occurrence counts by state and time bucket, for any number of occurrences."""

import pytest

from fencepost.runner.checkpoint.tables import history
from tests.support.checkpoint import owned_checkpoint
from tests.support.management import TENANT, decoded, insert_row
from tests.support.payouts import voters


async def asked(**more: object) -> list[dict[str, int]]:
    owner, _ = voters(bad=True)
    rows = decoded(await owner.ask("GET", "/v1/history", until="2026-12-17T03:59:00Z", limit="78", **more))
    assert (rows[0]["at"], rows[-1]["at"]) == ("2026-12-16T15:00:00Z", "2026-12-17T03:50:00Z")
    return [row["states"] for row in rows]


async def test_each_span_counts_its_occurrences_by_outcome() -> None:
    spans = await asked()
    assert spans[0] == {"Succeeded": 5}, "what is due every 10, 30 and 60 minutes"
    assert spans[1] == {"Succeeded": 3}
    assert spans[-12] == {"Succeeded": 6, "Failed": 1}, "02:00"
    assert spans[-5] == {"Succeeded": 2, "Skipped": 1}, "03:10"
    assert spans[-4:] == [{}] * 4


async def test_counts_are_the_same_when_runs_are_read_in_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    whole = await asked()
    monkeypatch.setattr(history, "MAX_ROWS_READ", 20)
    assert await asked() == whole


async def test_a_scoped_credential_sees_only_its_namespaces() -> None:
    assert not any(await asked(principal=TENANT))


def test_many_recent_skips_do_not_hide_earlier_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "MAX_ROWS_READ", 3)
    db = owned_checkpoint().db
    names = {"schedule_id": "s", "namespace": "demo", "schedule": "s", "reason": "overlap"}
    for at_ms in (1, 21, 22, 23):
        insert_row(
            db, "skips", **names, first_ms=at_ms, last_ms=at_ms, count=1, revision=1, line_revision=1, line_ordinal=0
        )
    assert history.count_buckets(db, 0, 10, 3, None) == [
        ({"Skipped": 1}, ["Skipped"]),
        ({}, []),
        ({"Skipped": 3}, ["Skipped"]),
    ]
