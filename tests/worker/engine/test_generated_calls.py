"""`fencepost.call` refuses a generated call, or its task gets what a direct call gives it, wherever it runs."""

import inspect
import pickle
import sys
from importlib import import_module

import pytest

import fencepost
from fencepost.worker import task as registry
from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.commands.record import Limits
from fencepost.worker.engine.isolation.isolated_tasks import IsolatedTaskEngine
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.engine.python_tasks.tasks import TaskEngine
from tests.support import commands, generated_calls
from tests.support.fake_owner import claim

pytestmark = [pytest.mark.processes, pytest.mark.usefixtures("kill_leftovers")]


@pytest.fixture
def application(request, tmp_path, monkeypatch):
    for name in ("_tasks", "_isolated", "_hooks", "_setups"):
        monkeypatch.setattr(registry, name, {})
    (tmp_path / "generated_jobs.py").write_text(generated_calls.application(*request.param))
    monkeypatch.syspath_prepend(tmp_path)
    yield import_module("generated_jobs")
    del sys.modules["generated_jobs"]


def in_order(value):
    """Return a value whose equality depends on the order of its dictionaries, and not on tuples against lists."""
    if isinstance(value, dict):
        return "dict", [(key, in_order(each)) for key, each in value.items()]
    if type(value) in {list, tuple}:
        return list(map(in_order, value))
    inner = [in_order(getattr(value, each)) for each in ("content", "the_content", "extra") if hasattr(value, each)]
    return (type(value), inner, getattr(value, "total", None)) if inner else value


@pytest.mark.parametrize(
    "application",
    [(3, 32), *(pytest.param((n, 80), marks=pytest.mark.exhaustive) for n in range(4, 12))],
    indirect=True,
)
async def test_a_call_is_refused_or_equals_a_direct_call(application, folder, tmp_path):
    def recorded(name):
        path = tmp_path / name
        arguments = pickle.loads(path.read_bytes())
        path.unlink()
        return {name: in_order(each) for name, each in arguments.items()}

    calls = {}
    for function, (_, args, kwargs) in application.CALLS.items():
        try:
            calls[function] = fencepost.call(function, *args, **kwargs)
        except TypeError, ValueError:
            assert function.__name__.startswith("loose")
            del registry._tasks[function.__name__]  # a worker may refuse to start with it
    assert 0.35 < len(calls) / len(application.CALLS) < 0.85, "both outcomes are common"

    client, tasks, clock = fencepost.testing.AsyncClient(), signatures(registry.registered()), commands.HostClock()
    in_process = TaskEngine(tasks, clock, folder)
    isolated = IsolatedTaskEngine(tasks, commands.engine(folder, Limits()), clock, folder, drain_s=0)
    for function, call in calls.items():
        name, (run, args, kwargs) = call.task, application.CALLS[function]
        if inspect.isawaitable(result := function(*run, *args, **kwargs)):
            await result
        expected = recorded(name)

        status = await (await client.submit(call, namespace="shop", id=name)).wait()
        assert (name, status.state, recorded(name)) == (name, "Succeeded", expected)
        for engine in (in_process, isolated):
            made = claim((name, 1), incarnation="i", ledger="l", target=status.call)
            outcome = await (await engine.submit(LaunchCapability(name, 1, 7, mint=MINT), made)).observe()
            assert outcome.succeeded, outcome
            assert (name, recorded(name)) == (name, expected)
