"""Both clients describe themselves, have equal signatures and pass on every argument."""

import inspect
import pydoc
import typing
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import asdict

import fencepost
from fencepost import AsyncClient, AsyncJob, Client, Job
from fencepost.client.application.operations import Operations
from fencepost.client.application.submissions import JobOptions


def methods(kind):
    return {name: each for name, each in inspect.getmembers(kind, inspect.isroutine) if not name.startswith("_")}


@pytest.mark.parametrize(("blocking", "asynchronous"), [(Client, AsyncClient), (Job, AsyncJob)])
def test_blocking_and_asyncio_signatures_are_equal(blocking, asynchronous):
    def signatures(kind):
        return {name: str(inspect.signature(each)).replace("Async", "") for name, each in methods(kind).items()}

    assert signatures(blocking) == signatures(asynchronous)
    assert inspect.signature(blocking).parameters.keys() == inspect.signature(asynchronous).parameters.keys()


@pytest.mark.parametrize("kind", [Client, AsyncClient, Job, AsyncJob])
def test_every_method_is_documented_and_returns_an_exported_type(kind):
    exported = [getattr(fencepost, name) for name in fencepost.__all__]
    for name, method in methods(kind).items():
        assert method.__doc__, name
        result = typing.get_type_hints(method)["return"]
        assert (typing.get_args(result) or [result])[-1] in [*exported, type(None), typing.Self], name


def test_help_shows_the_real_signature():
    text = pydoc.plain(pydoc.render_doc(Client.submit)).replace("'", "")  # older versions quote annotations
    assert "namespace: str, id: str" in " ".join(text.split())
    assert "-> Job" in text
    assert "**" not in text
    assert {"Client", "JobStatus"} <= set(dir(fencepost))


def test_results_are_instances_of_the_exported_types():
    client = fencepost.testing.Client()
    job = client.submit("charge", namespace="shop", id="1", delay=60)
    assert isinstance(job.status(), fencepost.JobStatus)
    assert isinstance(job.cancel(), fencepost.JobChange)
    assert isinstance(client.put_schedule("shop/report", task="report", every=60), fencepost.ApplyResult)
    assert isinstance(client.get_run(client.trigger("shop/report").run_id), fencepost.RunStatus)


def by_name(arguments):
    """Return the arguments of a call, with those in option objects and in `**settings` at the top level."""
    found = {}
    for name, value in arguments.items():
        nested = value._asdict() if isinstance(value, tuple) else value
        if isinstance(value, JobOptions):
            nested = asdict(value)
        found |= by_name(nested) if isinstance(nested, dict) else {name: value}
    return found


@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize("name", sorted(methods(Client).keys() & methods(Operations).keys()))
async def test_every_argument_reaches_the_operation_under_its_name(kind, name):
    operation = Mock()
    client = Mock(_operations=Mock(**{name: operation}), _run=AsyncMock() if kind is AsyncClient else Mock())
    given = {each: object() for each in list(inspect.signature(getattr(kind, name)).parameters)[1:]}
    if inspect.isawaitable(result := getattr(kind, name)(client, **given)):
        await result
    args, kwargs = operation.call_args
    received = inspect.signature(getattr(Operations, name)).bind({}, *args, **kwargs).arguments
    # All submissions share `JobOptions`, but a batch has no single ID, and a webhook cannot declare `idempotent`.
    fixed = {"submit_many": {"id": ""}, "submit_webhook": {"idempotent": None}}
    assert by_name(received) == given | fixed.get(name, {})
