"""Both clients describe themselves, have equal signatures and check their arguments."""

import inspect
import pydoc
import re
from unittest.mock import create_autospec

import pytest

import fencepost
from fencepost import AsyncClient, AsyncJob, Client, Job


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
    for name, method in methods(kind).items():
        assert method.__doc__, name
        annotation = inspect.signature(method).return_annotation
        result = re.findall(r"\w+", annotation if isinstance(annotation, str) else annotation.__name__)[-1]
        if name != "result":  # which returns the task's own type
            assert result in [*fencepost.__all__, "None", "Self"], name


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


@pytest.mark.parametrize(
    ("name", "args", "kwargs"),
    [
        ("submit", ["pay"], {"namespace": "shop", "id": "1", "dealy": 60}),
        ("submit_many", [{"1": fencepost.NewJob("pay")}], {"namespace": "shop", "id": "1"}),
        ("submit_webhook", ["crm"], {"namespace": "shop", "id": "1", "idempotent": False}),
        ("cancel_many", [], {"namespace": "shop", "tsak": "pay"}),
        ("rerun_many", [], {"namespace": "shop", "dryrun": True}),
        ("runs", [], {"outstandig": True}),
    ],
)
def test_an_unknown_keyword_is_refused_before_anything_is_sent(name, args, kwargs):
    client = fencepost.testing.Client()
    with pytest.raises(TypeError, match=f"unexpected keyword argument '{list(kwargs)[-1]}'"):
        list(getattr(client, name)(*args, **kwargs))
    assert list(client.jobs()) == []


async def test_a_mock_with_the_clients_spec_checks_its_calls():
    client = create_autospec(AsyncClient, instance=True)
    await client.submit("pay", namespace="shop", id="1", delay=60)
    with pytest.raises(TypeError, match="dealy"):
        await client.submit("pay", namespace="shop", id="1", dealy=60)
