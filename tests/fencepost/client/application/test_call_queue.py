"""Many concurrent calls on one client: they wait for each other, and only an outage uses up their timeout."""

import asyncio
import json
import threading
from collections import Counter
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from fencepost import AsyncClient, Client, OutcomeUnknown, WaitTimeout, new_key
from fencepost.client.application import base
from fencepost.client.application.call_queue import CallQueue
from fencepost.client.messages import Response, ResponseLost
from fencepost.models.jobs import JobChanged, JobForm
from fencepost.testing.virtual_loop import VirtualLoop
from tests.support.responses import complete

TURNS, CALLS, TIMEOUT_S = 2, 100, 30
ACCEPTED = Response(200, {}, json.dumps(complete(JobChanged, {})).encode())
PENDING = Response(200, {}, json.dumps(complete(JobForm, {"state": "Pending"})).encode())
SUCCEEDED = Response(200, {}, json.dumps(complete(JobForm, {"state": "Succeeded"})).encode())
DISK_FULL = Response(503, {}, b'{"certainty": "not_done", "detail": "the disk is full"}')


@pytest.fixture(autouse=True)
def few_turns(monkeypatch):
    monkeypatch.setattr("fencepost.client.application.call_queue.MAX_ACTIVE_CALLS", TURNS)


@pytest.fixture
def run(monkeypatch):
    """Return a function that runs `scenario(client)` on virtual time, and returns its result and duration."""
    loop = VirtualLoop()
    monkeypatch.setattr(base, "time", type("Time", (), {"monotonic": loop.time}))

    def run_scenario(send, scenario):
        client = AsyncClient("http://voter.invalid", "token", timeout=TIMEOUT_S)
        client._pool.send = send
        return loop.run_until_complete(scenario(client)), loop.time()

    yield run_scenario
    loop.close()


async def submit_all(client, **options):
    calls = (client.submit("mail", namespace="shop", id=str(n), **options) for n in range(CALLS))
    return await asyncio.gather(*calls, return_exceptions=True)


def kinds(results):
    return Counter(type(each).__name__ for each in results)


async def slow_voter(request):
    await asyncio.sleep(2)
    return ACCEPTED if request.body else PENDING


async def stopped_voter(_request):
    await asyncio.sleep(0.001)


async def hung_voter(request):
    await asyncio.sleep(request.timeout_s)
    raise ResponseLost("timed out")


def test_calls_that_wait_longer_than_the_timeout_all_succeed_in_order(run):
    sent = []

    async def send(request):
        sent.append(int(json.loads(request.body)["id"]))
        return await slow_voter(request)

    results, took_s = run(send, submit_all)
    assert (kinds(results), sent, took_s) == ({"AsyncJob": CALLS}, list(range(CALLS)), 2 * CALLS / TURNS)


def test_in_an_outage_all_calls_fail_after_one_timeout(run):
    results, took_s = run(stopped_voter, submit_all)
    assert kinds(results) == {"Unavailable": CALLS}
    assert {str(each) for each in results} == {"cannot connect to http://voter.invalid; check that a server runs"}
    assert TIMEOUT_S - 1 < took_s < TIMEOUT_S + 1


def test_with_a_hung_voter_only_the_calls_that_were_sent_are_unknown(run):
    sent = set()

    async def send(request):
        sent.add(request.headers["Idempotency-Key"])
        return await hung_voter(request)

    results, took_s = run(send, submit_all)
    assert {each.key for each in results if isinstance(each, OutcomeUnknown)} == sent
    assert kinds(results)["Unavailable"] == CALLS - len(sent) > CALLS / 2
    assert took_s < TIMEOUT_S + 2


def test_an_unsent_call_with_the_callers_key_stays_unknown(run):
    results, _ = run(stopped_voter, lambda client: submit_all(client, key=new_key()))
    assert kinds(results) == {"OutcomeUnknown": CALLS}


def test_an_election_after_a_long_wait_fails_no_call(run):
    async def send(request):
        is_electing = 40 < asyncio.get_running_loop().time() < 60
        return await (stopped_voter if is_electing else slow_voter)(request)

    assert kinds(run(send, submit_all)[0]) == {"AsyncJob": CALLS}


def test_one_call_that_gives_up_does_not_fail_those_behind_it(run):
    async def send(request):
        return await (stopped_voter if json.loads(request.body)["id"] == "0" else slow_voter)(request)

    assert kinds(run(send, submit_all)[0]) == {"AsyncJob": CALLS - 1, "Unavailable": 1}


def test_successful_reads_do_not_prolong_failing_changes(run):
    async def send(request):
        await asyncio.sleep(0.001)
        return DISK_FULL if request.body else PENDING

    async def scenario(client):
        job = client.job("a", namespace="shop")
        calls = (call for _ in range(CALLS) for call in (job.cancel(), job.status()))
        return await asyncio.gather(*calls, return_exceptions=True)

    results, took_s = run(send, scenario)
    assert kinds(results) == {"Unavailable": CALLS, "JobForm": CALLS}
    assert took_s < TIMEOUT_S + 1


def test_wait_gives_up_its_turn_between_polls(run):
    async def send(request):
        return ACCEPTED if request.body else PENDING

    async def scenario(client):
        waits = [asyncio.create_task(client.job("a", namespace="shop").wait()) for _ in range(2 * TURNS)]
        await asyncio.sleep(10)
        async with asyncio.timeout(0.001):
            await client.submit("mail", namespace="shop", id="b")
        assert all(each.cancel() for each in waits)
        await asyncio.wait(waits)

    run(send, scenario)


def test_held_reads_delay_no_other_call_and_those_beyond_the_limit_poll(run, monkeypatch):
    monkeypatch.setattr("fencepost.client.application.call_queue.MAX_HELD_READS", 3)
    held, most_held = set(), []

    async def send(request):
        if "Prefer" in request.headers:
            held.add(token := object())
            most_held.append(len(held))
            await asyncio.sleep(2)
            held.remove(token)
        return ACCEPTED if request.body else PENDING if asyncio.get_running_loop().time() < 20 else SUCCEEDED

    async def scenario(client):
        waits = [asyncio.create_task(client.job("a", namespace="shop").wait()) for _ in range(10)]
        await asyncio.sleep(9)
        async with asyncio.timeout(0.001):
            await client.submit("mail", namespace="shop", id="b")
        return {each.state for each in await asyncio.gather(*waits)}

    assert (run(send, scenario)[0], max(most_held)) == ({"Succeeded"}, 3)


def test_wait_keeps_its_timeout_behind_other_calls(run, monkeypatch):
    monkeypatch.setattr("fencepost.client.application.call_queue.MAX_HELD_READS", 0)

    async def scenario(client):
        submitting = asyncio.create_task(submit_all(client))
        await asyncio.sleep(1)
        with pytest.raises(WaitTimeout, match="busy with its earlier calls"):
            await client.job("a", namespace="shop").wait(timeout=5)
        return asyncio.get_running_loop().time(), kinds(await submitting)

    assert run(slow_voter, scenario)[0] == (6, {"AsyncJob": CALLS})


def test_cancelled_calls_give_up_their_turns_although_their_errors_are_kept(run):
    async def scenario(client):
        with pytest.raises(TimeoutError) as kept:
            await asyncio.wait_for(submit_all(client), 3)
        return await submit_all(client), kept

    (results, _), took_s = run(slow_voter, scenario)
    assert (kinds(results), took_s) == ({"AsyncJob": CALLS}, 3 + 2 * CALLS / TURNS)


def test_threads_share_the_turns_of_a_blocking_client(monkeypatch):
    threads, joined, active, most = 20, threading.Semaphore(0), [], []
    all_joined, join = threading.Event(), CallQueue.join

    def counting_join(queue, turn):
        try:
            return join(queue, turn)
        finally:
            joined.release()

    def send(_request):
        active.append(None)
        most.append(len(active))
        all_joined.wait()
        active.pop()
        return ACCEPTED

    monkeypatch.setattr(CallQueue, "join", counting_join)
    client = Client("http://voter.invalid", "token")
    client._pool.send = send
    with ThreadPoolExecutor(threads) as pool:
        jobs = [pool.submit(client.submit, "mail", namespace="shop", id=str(n)) for n in range(threads)]
        for _ in range(threads):
            joined.acquire()
        all_joined.set()
    assert kinds(each.result() for each in jobs) == {"Job": threads}
    assert max(most) <= TURNS


def test_a_forked_child_does_not_wait_for_its_parents_calls(monkeypatch):
    queues = Client("http://voter.invalid", "token")._create_queues()
    assert [queues.current().join(Future()) for _ in range(TURNS + 1)] == [True, True, False]
    monkeypatch.setattr("os.getpid", lambda: -1)
    assert queues.current().join(Future())
