"""Receivers that need Node.js or PostgreSQL."""

import asyncio
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from msgspec.structs import replace

from bench.peers.postgres import MISSING, Postgres, find_bin_directory
from tests.sdk.page import blocks
from tests.sdk.test_examples import EXAMPLES, SECRET, deliveries
from tests.support.receiver import delivery_claim, run_delivery, webhook_engine, write_secret

pytestmark = [pytest.mark.host, pytest.mark.processes]

SDK = EXAMPLES.parent
HOST = Path(os.environ.get("PYTHONPATH", "").split(os.pathsep)[0]).absolute()


@contextmanager
def listening(argv: list[str], folder: Path, **env: str) -> Iterator[int]:
    """Run a server, which is given `{port}` or `{fd}` of a socket, until the end of a test; returns its port."""
    with closing(socket.create_server(("127.0.0.1", 0))) as bound:
        port = bound.getsockname()[1]
        fd = bound.fileno()
        if not any("{fd}" in each for each in argv):
            bound.close()
        words = [each.replace("{fd}", str(fd)) for each in argv]
        running = subprocess.Popen(
            words, cwd=folder, env=os.environ | env | {"PORT": str(port)}, pass_fds=[fd] if bound.fileno() >= 0 else []
        )
    try:
        yield port
    finally:
        running.terminate()
        running.wait(10)


async def test_the_documented_javascript_receiver_works(tmp_path: Path) -> None:
    assert shutil.which("node"), "no Node.js here: apt-get install nodejs npm"
    (tmp_path / "node_modules").symlink_to(HOST / "node_modules")
    (tmp_path / "receiver.mjs").write_text(blocks("js")[0])
    write_secret(tmp_path, "key", SECRET)
    with listening(["node", "receiver.mjs"], tmp_path, WEBHOOK_SECRET=SECRET) as port:
        async with webhook_engine(tmp_path) as engine:
            made = delivery_claim(f"http://127.0.0.1:{port}/", "ž, and no JSON", sign_with=("key",))
            async with asyncio.timeout(20):
                while (outcome := await run_delivery(engine, made)).reason == "no_connection":  # noqa: ASYNC110 - nothing tells when it listens
                    await asyncio.sleep(0.05)
            assert outcome.http_status == 204
            assert (await run_delivery(engine, delivery_claim(f"http://127.0.0.1:{port}/"))).http_status == 401


@pytest.fixture
def database() -> Iterator[str]:
    assert find_bin_directory() is not None, MISSING
    with TemporaryDirectory(dir="/tmp") as name:  # its user has to reach it
        folder = Path(name)
        folder.chmod(0o755)
        server = Postgres(folder)
        try:
            server.start()
            yield f"host={folder} user=postgres"
        finally:
            server.processes.stop()


async def test_fastapi_and_postgresql(tmp_path: Path, database: str) -> None:
    import psycopg  # noqa: PLC0415 - installed only for host tests

    write_secret(tmp_path, "key", SECRET)
    argv = [sys.executable, "-m", "uvicorn", "--app-dir", str(EXAMPLES), "--fd", "{fd}", "fastapi_postgresql:app"]
    path = os.pathsep.join([str(HOST), str(SDK)])
    with listening(argv, tmp_path, WEBHOOK_SECRETS=SECRET, DATABASE=database, PYTHONPATH=path) as port:
        async with webhook_engine(tmp_path) as engine:
            url = f"http://127.0.0.1:{port}/hook"
            together = [replace(each, idempotency_key="c" * 64) for each in deliveries(url) * 5]
            outcomes = await asyncio.gather(*(run_delivery(engine, each) for each in [*deliveries(url), *together]))
            assert {each.http_status for each in outcomes} == {204}
            assert (await run_delivery(engine, delivery_claim(url))).http_status == 401
    with psycopg.connect(database) as db:
        assert db.execute("SELECT COUNT(*) FROM booking").fetchone() == (3,), "a, b and c, however often each came"
