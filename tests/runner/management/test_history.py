"""Occurrence counts by state and time bucket, for any number of occurrences."""

import pytest

from fencepost.runner.checkpoint.tables import history
from tests.support.management import TENANT, decoded
from tests.support.payouts import voters


async def asked(**more: object) -> list[dict[str, int]]:
    owner, _ = voters(bad=True)
    rows = decoded(await owner.ask("GET", "/v1/history", until="2026-12-17T03:59:00Z", limit="78", **more))
    assert (rows[0]["at"], rows[-1]["at"]) == ("2026-12-16T15:00:00Z", "2026-12-17T03:50:00Z")
    return [row["states"] for row in rows]


@pytest.mark.slow
async def test_each_span_counts_its_occurrences_by_outcome() -> None:
    spans = await asked()
    assert spans[0] == {"Succeeded": 5}, "what is due every 10, 30 and 60 minutes"
    assert spans[1] == {"Succeeded": 3}
    assert spans[-12] == {"Succeeded": 6, "Failed": 1}, "02:00"
    assert spans[-5] == {"Succeeded": 2, "Skipped": 1}, "03:10"
    assert spans[-4:] == [{}] * 4


@pytest.mark.slow
async def test_counts_are_the_same_when_runs_are_read_in_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    whole = await asked()
    monkeypatch.setattr(history, "MAX_ROWS_READ", 20)
    assert await asked() == whole


async def test_a_scoped_credential_sees_only_its_namespaces() -> None:
    assert not any(await asked(principal=TENANT))
