"""Registering, entering and leaving `fencepost.lifespan` functions."""

import asyncio
import threading
from contextlib import asynccontextmanager, contextmanager, nullcontext

import pytest

from fencepost import lifespan
from fencepost.worker import task as registry
from fencepost.worker.engine.python_tasks import lifespans
from fencepost.worker.engine.python_tasks.lifespans import LifespanFailed, Lifespans
from tests.support.tasks import until


@pytest.fixture(autouse=True)
def events(monkeypatch):
    monkeypatch.setattr(registry, "_lifespans", {})
    return []


def register(events, name, *, is_async=True, on_entry=None, on_exit=None):
    @contextmanager
    def plain():
        if on_entry:
            raise on_entry
        events.append(f"enter {name}")
        yield
        events.append(f"leave {name}")
        if on_exit:
            raise on_exit

    @asynccontextmanager
    async def asynchronous():
        with plain():
            yield

    lifespan(asynchronous if is_async else plain)


async def test_they_nest_and_only_a_plain_one_runs_off_the_loop():
    seen = []

    @lifespan
    @contextmanager
    def plain():
        seen.append(("plain", threading.get_ident()))
        yield
        seen.append(("plain", threading.get_ident()))

    @lifespan
    @asynccontextmanager
    async def asynchronous():
        seen.append((asyncio.current_task(), asyncio.get_running_loop()))
        yield
        seen.append((asyncio.current_task(), asyncio.get_running_loop()))

    held = Lifespans()
    await held.enter()
    assert len(seen) == 2
    await held.leave()
    assert seen[2:] == seen[1::-1]
    assert seen[0][1] != threading.get_ident()
    assert seen[1][1] is asyncio.get_running_loop()


@pytest.mark.parametrize("is_async", [True, False])
@pytest.mark.parametrize("error", [ConnectionError("down"), SystemExit(0)])
async def test_a_failure_on_entry_leaves_the_earlier_ones(events, is_async, error):
    register(events, "a")
    register(events, "b", is_async=is_async, on_entry=error)
    register(events, "c")
    with pytest.raises(LifespanFailed, match=f"failed to start: {type(error).__name__}") as caught:
        await Lifespans().enter()
    assert (caught.value.__cause__, events) == (error, ["enter a", "leave a"])


@pytest.mark.parametrize("is_async", [True, False])
async def test_a_failure_on_exit_is_logged_and_the_others_are_left(events, caplog, is_async):
    register(events, "a")
    register(events, "b", is_async=is_async, on_exit=OSError("flush"))
    await (held := Lifespans()).enter()
    await held.leave()
    assert events[2:] == ["leave b", "leave a"]
    assert "Traceback" in caplog.text
    assert "failed: OSError: flush" in caplog.text


async def test_a_stop_gives_up_a_slow_entry(events):
    register(events, "a")

    @lifespan
    @asynccontextmanager
    async def slow():
        await asyncio.Event().wait()
        yield

    await Lifespans().enter(is_stopping=lambda: bool(events))
    assert events == ["enter a", "leave a"]


async def test_a_slow_exit_is_cancelled(events, monkeypatch, caplog):
    monkeypatch.setattr(lifespans, "EXIT_S", 0)
    register(events, "a")

    @lifespan
    @asynccontextmanager
    async def slow():
        yield
        await asyncio.Event().wait()

    await (held := Lifespans()).enter()
    await held.leave()
    await until(lambda: "leave a" in events)
    assert "has not exited" in caplog.text


async def test_they_stay_open_for_a_task_that_did_not_stop(events):
    register(events, "a")
    await (held := Lifespans()).enter()
    await held.leave(calls := {"stuck"})
    for _ in range(10):
        await asyncio.sleep(0)
    assert events == ["enter a"]
    calls.clear()
    await until(lambda: "leave a" in events)


async def test_a_failed_member_of_a_task_group_is_a_crash():
    crashes, fail = [], asyncio.Event()

    async def refresh():
        await fail.wait()
        raise ConnectionError

    @lifespan
    @asynccontextmanager
    async def refreshing():
        async with asyncio.TaskGroup() as group:
            group.create_task(refresh())
            yield

    held = Lifespans()
    held.on_crash = crashes.append
    await held.enter()
    fail.set()
    await until(lambda: crashes)
    assert isinstance(crashes[0].__cause__.exceptions[0], ConnectionError)


async def test_a_function_that_returns_no_context_manager():
    lifespan(lambda: None)
    with pytest.raises(LifespanFailed, match="must return a context manager, not NoneType"):
        await Lifespans().enter()


async def bare():
    yield


@pytest.mark.parametrize(
    ("function", "message"),
    [
        (bare, "add @contextmanager or @asynccontextmanager below @fencepost.lifespan"),
        (asynccontextmanager(lambda app: app), "is called without arguments: missing a required argument: 'app'"),
        (nullcontext(), "a function that returns a context manager, not nullcontext"),
    ],
)
def test_invalid_functions_are_rejected(function, message):
    with pytest.raises(TypeError, match=message):
        lifespan(function)


def test_a_module_that_is_loaded_twice_registers_once():
    source = compile("@lifespan\n@contextmanager\ndef pool(): yield", "app.py", "exec")
    for _ in range(2):
        exec(source, module := {"lifespan": lifespan, "contextmanager": contextmanager})
    assert registry.registered_lifespans() == (module["pool"],)
