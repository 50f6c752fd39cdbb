"""A task under test submits to the test's cluster, whichever real cluster the environment names."""

import asyncio
import subprocess
import sys
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import cache

import pytest

import fencepost
from fencepost import testing
from fencepost.models.jobs import JobChanged
from tests.support.scripted_voter import ScriptedVoter, responds, write_operator_config

BLOCKING = [fencepost.Client, testing.Client]
ASYNC = [fencepost.AsyncClient, testing.AsyncClient]


@pytest.fixture
def real(tmp_path, monkeypatch):
    """The cluster that the environment names. It accepts one job."""
    with ScriptedVoter(responds(JobChanged, {"id": "child"})) as voter:
        monkeypatch.setenv("FENCEPOST_CONFIG", str(write_operator_config(tmp_path, voter.url)))
        yield voter


@pytest.fixture(autouse=True)
def children():
    ran = []
    fencepost.task("child")(lambda: ran.append(fencepost.current_run().job_id))
    return ran


def submit_child(client):
    return client.submit("child", namespace="shop", id="child")


def define_parent(get_client, *, is_async=False):
    def blocking():
        submit_child(get_client())

    async def asynchronous():
        await submit_child(get_client())

    fencepost.task("parent")(asynchronous if is_async else blocking)


def run_test(kind=testing.Client):
    """Run `parent` in a new cluster, and return the states of its jobs."""

    async def run_async():
        cluster = kind()
        await cluster.submit("parent", namespace="shop", id="parent")
        await cluster.advance()
        return {job.id: job.state async for job in cluster.jobs()}

    if kind is testing.AsyncClient:
        return asyncio.run(run_async())
    cluster = kind()
    cluster.submit("parent", namespace="shop", id="parent")
    cluster.advance()
    return {job.id: job.state for job in cluster.jobs()}


BOTH_SUCCEEDED = {"parent": "Succeeded", "child": "Succeeded"}


@pytest.mark.parametrize("kind", BLOCKING + ASYNC)
def test_a_cached_client_submits_to_each_tests_own_cluster(real, children, kind):
    get_client = cache(kind.from_env)
    define_parent(get_client, is_async=kind in ASYNC)
    assert [run_test(testing.Client), run_test(testing.AsyncClient)] == [BOTH_SUCCEEDED] * 2
    assert (children, real.requests) == (["child", "child"], [])
    assert isinstance(get_client(), kind)


@pytest.mark.parametrize("kind", BLOCKING)
def test_a_task_can_wait_for_its_job_on_virtual_time(kind):
    @fencepost.task("parent")
    def parent():
        with kind.from_env() as client:
            assert client.submit("child", namespace="shop", id="child", delay="1h").wait().state == "Succeeded"

    assert run_test() == BOTH_SUCCEEDED


def test_a_thread_without_the_tasks_context_gets_the_tests_cluster(real):
    @fencepost.task("parent")
    def parent():
        with ThreadPoolExecutor() as threads:
            threads.submit(lambda: submit_child(fencepost.Client.from_env())).result()

    assert (run_test(), real.requests) == (BOTH_SUCCEEDED, [])


def test_a_helper_from_an_earlier_test_serves_the_running_one():
    first_context = cache(copy_context)
    fencepost.task("parent")(lambda: first_context().run(lambda: submit_child(fencepost.Client.from_env())))
    assert [run_test(), run_test()] == [BOTH_SUCCEEDED] * 2


def test_parallel_tests_keep_their_clusters_and_an_unrelated_thread_is_refused(real):
    both_running, errors = threading.Barrier(2), []

    @fencepost.task("parent")
    def parent():
        both_running.wait()
        submit_child(fencepost.Client.from_env())
        with ThreadPoolExecutor() as threads:
            errors.append(threads.submit(fencepost.Client.from_env).exception())
        both_running.wait()

    with ThreadPoolExecutor(2) as tests:
        assert list(tests.map(run_test, [testing.Client] * 2)) == [BOTH_SUCCEEDED] * 2
    assert [type(each) for each in errors] == [fencepost.ConfigError] * 2
    assert real.requests == []


def test_an_applications_subclass_keeps_its_methods_and_attributes():
    class ShopClient(fencepost.Client):
        def __init__(self, *args, **options):
            super().__init__(*args, **options)
            self.namespace = "shop"

        def follow_up(self):
            self.submit("child", namespace=self.namespace, id="child")

    fencepost.task("parent")(lambda: ShopClient.from_env().follow_up())
    assert run_test() == BOTH_SUCCEEDED


@pytest.mark.parametrize("kind", [fencepost.Client, fencepost.AsyncClient])
def test_a_client_made_earlier_cannot_change_the_real_cluster(real, kind):
    client = kind.from_env()
    define_parent(lambda: client, is_async=kind in ASYNC)
    assert (run_test(), real.requests) == ({"parent": "Failed"}, [])
    with warnings.catch_warnings(action="ignore"):  # they are errors in this suite
        assert (run_test(testing.AsyncClient), real.requests) == ({"parent": "Failed"}, [])


def test_outside_tasks_the_environment_applies_without_a_warning(real):
    define_parent(fencepost.Client.from_env)
    run_test()
    with fencepost.Client.from_env() as client:
        submit_child(client)
    assert len(real.requests) == 1


def test_outside_tasks_a_cached_client_leaves_the_test_cluster_but_its_job_handles_do_not(real):
    get_client, handles = cache(fencepost.Client.from_env), []
    fencepost.task("parent")(lambda: handles.append(submit_child(get_client())))
    run_test()
    assert (handles[0].status().state, real.requests) == ("Succeeded", [])
    with get_client() as client, pytest.warns(RuntimeWarning, match="no such task is running now"):
        submit_child(client)
    assert len(real.requests) == 1


@pytest.mark.parametrize(
    "arguments",
    [
        ["-c", "import fencepost; fencepost.Client.from_env().submit('child', namespace='shop', id='child')"],
        ["-m", "fencepost", "job", "cancel", "shop/child"],
    ],
    ids=["client", "command"],
)
def test_a_subprocess_reaches_the_real_cluster_only_outside_a_task(real, arguments):
    results = []

    @fencepost.task("parent")
    def start_subprocess():
        results.append(subprocess.run([sys.executable, *arguments], capture_output=True, text=True, check=False))

    run_test()
    assert real.requests == []
    assert "cannot reach the test's cluster" in results[0].stderr
    start_subprocess()
    assert (results[1].returncode, len(real.requests)) == (0, 1)
