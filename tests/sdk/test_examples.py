"""The example receivers accept a worker's webhooks."""

import importlib.util
import sqlite3
from contextlib import closing
from pathlib import Path
from types import ModuleType

import pytest
from aiohttp.test_utils import TestServer
from msgspec.structs import replace

from fencepost.worker.protocol import Claim
from tests.support.receiver import delivery_claim, run_delivery, webhook_engine, write_secret

EXAMPLES = Path(__file__).parents[2] / "sdk" / "python" / "examples"
SECRET = "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="


def loaded(name: str) -> ModuleType:
    spec = importlib.util.spec_from_file_location(name, EXAMPLES / f"{name}.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def deliveries(url: str) -> list[Claim]:
    """Two instants, the first one sent twice."""
    made = [delivery_claim(url, '{"n": 1}', attempt=attempt, sign_with=("key",)) for attempt in (1, 2, 1)]
    return [replace(each, idempotency_key=key * 64) for each, key in zip(made, "aab", strict=True)]


async def test_aiohttp_and_sqlite(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    database = str(tmp_path / "receiver.db")
    monkeypatch.setenv("WEBHOOK_SECRETS", SECRET)
    monkeypatch.setenv("DATABASE", database)
    write_secret(tmp_path, "key", SECRET)
    async with TestServer(loaded("aiohttp_sqlite").application()) as server, webhook_engine(tmp_path) as engine:
        url = str(server.make_url("/hook"))
        assert [(await run_delivery(engine, each)).http_status for each in deliveries(url)] == [204, 204, 204]
        assert (await run_delivery(engine, delivery_claim(url))).http_status == 401, "it is not signed"
    with closing(sqlite3.connect(database)) as db:
        assert db.execute("SELECT body FROM booking").fetchall() == [('{"n": 1}',)] * 2
