"""`fencepost.lifespan` under `fencepost.testing`."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

import fencepost
from fencepost import testing
from fencepost.testing.shared_lifespans import LIFESPANS
from fencepost.worker import task as registry


@pytest.fixture(autouse=True)
def app(monkeypatch):
    for name in ("_tasks", "_lifespans"):
        monkeypatch.setattr(registry, name, {})
    state = SimpleNamespace(events=[], loop=None, error=None, on_entry=None)

    @fencepost.lifespan
    @asynccontextmanager
    async def shared():
        if state.error:
            raise state.error
        if state.on_entry:
            await state.on_entry()
        state.loop = asyncio.get_running_loop()
        state.events.append("enter")
        yield
        state.loop = None
        state.events.append("leave")

    @fencepost.task("fetch")
    async def fetch():
        assert state.loop is asyncio.get_running_loop()

    @fencepost.task("blocking")
    def blocking():
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0), state.loop).result(30)
        with fencepost.Client.from_env() as client:
            assert client.submit("fetch", namespace="shop", id="nested").wait().state == "Succeeded"

    yield state
    LIFESPANS.leave_at_exit()


def test_a_client_enters_once_and_leaves_when_it_is_closed(app):
    with testing.Client() as client:
        jobs = [client.submit(task, namespace="shop", id=task) for task in ("fetch", "blocking")]
        assert app.events == []
        assert [each.wait().state for each in jobs] == ["Succeeded"] * 2
        assert app.events == ["enter"]
    assert app.events == ["enter", "leave"]


async def test_so_does_an_async_client(app):
    async with testing.AsyncClient() as client:
        for task in ("fetch", "blocking"):
            assert (await (await client.submit(task, namespace="shop", id=task)).wait()).state == "Succeeded"
    assert app.events == ["enter", "leave"]


def test_those_of_an_unclosed_client_are_left_before_the_next_test_enters(app):
    async def in_async_test():
        job = await testing.AsyncClient().submit("fetch", namespace="shop", id="a")
        assert (await job.wait()).state == "Succeeded"

    for _ in range(2):
        assert testing.Client().submit("fetch", namespace="shop", id="a").wait().state == "Succeeded"
    asyncio.run(in_async_test())
    assert app.events == ["enter", "leave"] * 3


def test_a_failure_on_entry_is_raised_before_any_attempt(app):
    app.error = ConnectionError("down")
    with testing.Client() as client:
        job = client.submit("fetch", namespace="shop", id="a")
        with pytest.raises(RuntimeError, match="failed to start: ConnectionError: down"):
            job.wait()
        app.error = None
        assert job.wait().state == "Succeeded"


def test_from_env_gives_a_lifespan_the_tests_cluster(app):
    app.on_entry = lambda: fencepost.AsyncClient.from_env().submit("fetch", namespace="shop", id="warm-up")
    with testing.Client() as client:
        client.advance()
        assert client.job("warm-up", namespace="shop").status().state == "Succeeded"
