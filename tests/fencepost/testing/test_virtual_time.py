"""What only the test clients do: virtual time, inline calls and isolation from the host."""

import asyncio
import gc
import signal
import subprocess
import sys
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Annotated
from unittest.mock import Mock

import pydantic
import pytest

import fencepost
from fencepost import call
from fencepost.client.application.encoding import task_arguments
from fencepost.testing import AsyncClient, Client, Webhook, clients
from tests.support.once_shop import OnceShop
from tests.support.processes import ENVIRON, ROOT

START = datetime(2021, 3, 27, tzinfo=UTC)


@pytest.fixture
def client():
    return Client(now=START)


@pytest.fixture
def seen(client):
    """Register `note`, and return the list to which it adds each attempt's seconds since `START`."""
    times = []

    @fencepost.task("note")
    def note(run, failures: int = 0):
        times.append((client.now - START).total_seconds())
        assert run.attempt > failures

    return times


def test_charge_after_half_an_hour(shop):
    client = fencepost.testing.Client()
    job = client.submit(fencepost.call(shop.charge, order=42), namespace="shop", id="Order-42", delay=1800)
    client.advance(timedelta(minutes=30))
    assert job.status().state == "Succeeded"


def test_a_job_runs_at_its_due_time_and_no_earlier(client, seen, capsys):
    job = client.submit("note", namespace="shop", id="a", delay=1800)
    client.advance(1799.999)
    assert (job.status().state, seen) == ("Scheduled", [])
    client.advance(0.001)
    assert (job.status().state, seen) == ("Succeeded", [1800])
    assert capsys.readouterr() == ("", "")


def test_whole_intervals_give_exact_counts_from_the_default_start(monkeypatch):
    monkeypatch.setattr("time.time_ns", lambda: 1_700_000_000_400_000_000)
    client, runs = Client(), []
    fencepost.task("count")(lambda run: runs.append(run.id))
    client.put_schedule("shop/count", task="count", every=600)
    client.advance(3600)
    assert len(runs) == 6


@pytest.mark.parametrize(
    ("base", "args"),
    [
        (str, ("<b>",)),
        (int, (7,)),
        (float, (1.5,)),
        (Decimal, ("1.50",)),
        (datetime, (2026, 1, 2, 3, 4, 5, 6, UTC)),
        (date, (2026, 1, 2)),
        (time, (3, 4, 5, 6)),
        (timedelta, (1, 2)),
    ],
)
def test_a_subclass_arrives_as_its_base_class(client, base, args):
    received = []

    @fencepost.task("receive")
    def receive(value: base, keyed: dict[base, int]):
        received.extend([value, *keyed])

    value = type("Subclass", (base,), {"__str__": lambda _: "not its value"})(*args)
    for _ in range(2):  # the second is compared with the stored job
        client.submit(call(receive, value, {value: 1}), namespace="shop", id="a").wait()
    assert [(type(each), each) for each in received] == [(base, base(*args))] * 2


def reset_interrupt_handler():
    signal.signal(signal.SIGINT, signal.getsignal(signal.SIGINT))


@pytest.mark.parametrize(("options", "state"), [({}, "Failed"), ({"isolation": "process"}, "Succeeded")])
def test_a_task_that_sets_a_signal_handler_needs_isolation_as_on_a_worker(client, caplog, options, state):
    fencepost.task("reports", **options)(reset_interrupt_handler)
    assert client.submit("reports", namespace="shop", id="a").wait().state == state
    assert ('give this one isolation="process"' in caplog.text) == (state == "Failed")
    reset_interrupt_handler()


def test_due_work_stays_pending_until_time_advances(client, seen):
    client.advance(5)
    kept, cancelled = (client.submit("note", namespace="shop", id=name) for name in "ab")
    assert (kept.status().state, cancelled.cancel().state, seen) == ("Pending", "Cancelled", [])
    client.advance()
    assert seen == [5]


def test_retries_run_after_their_backoff(client, seen):
    retry = {"attempts": 3, "backoff": "1m", "factor": 2}
    job = client.submit("note", args={"failures": 2}, namespace="shop", id="a", retry=retry)
    assert job.wait().state == "Succeeded"
    first, second, third = seen
    assert (first, second, third) == (0, pytest.approx(60, rel=0.3), pytest.approx(180, rel=0.3))
    assert client.now == START + timedelta(seconds=third)


def test_a_cron_schedule_follows_daylight_saving_time_and_resumes_after_a_pause(client, seen):
    client.put_schedule("shop/report", task="note", cron="0 6 * * *", timezone="Europe/Berlin")
    client.advance(timedelta(days=2))
    client.pause("shop/report", until=START + timedelta(days=4))
    client.advance(timedelta(days=3))
    assert [each / 3600 for each in seen] == [5, 24 + 4, 96 + 4]


@pytest.mark.usefixtures("seen")
def test_skipping_idle_time_equals_a_turn_every_second():
    def history(step_s):
        other = Client(now=START)
        other.put_schedule("shop/tick", task="note", every=7)
        other.put_schedule("shop/paused", task="note", every=11)
        other.pause("shop/paused", until=START + timedelta(seconds=25))
        other.submit("absent", namespace="shop", id="expires", delay=3, deadline=9)
        other.submit("note", namespace="shop", id="late", delay=17)
        for _ in range(40 // step_s):
            other.advance(step_s)
        runs = [other.get_run(each.run_id) for each in other.runs()]
        return sorted((run.schedule, run.state, run.ended_at) for run in runs)

    assert len(history(40)) == 5 + 1 + 2
    assert history(40) == history(1)


def test_an_idempotent_jobs_id_is_free_again_after_its_retention_even_months_later(client, seen):
    for _ in range(2):
        job = client.submit("note", namespace="shop", id="a", key=fencepost.new_key(), idempotent=True)
        client.advance(timedelta(days=6))
        assert job.created
        assert not client.submit("note", namespace="shop", id="a").created
        client.advance(timedelta(days=90))
    assert seen == [0, 96 * 86_400]


def test_a_batch_is_not_rate_limited_and_takes_no_time(client, seen):
    for n in range(510):
        client.submit("note", namespace=f"shop{n % 2}", id=str(n), delay=1 if n < 150 else 2)
    client.advance(1)
    assert seen == [1] * 150


def test_wait_stops_at_its_timeout_and_never_hangs(client, seen, monkeypatch):
    with pytest.raises(fencepost.WaitTimeout, match="it is Scheduled"):
        client.submit("note", namespace="shop", id="a", delay=100).wait(40)
    assert client.now == START + timedelta(seconds=40)
    stuck = client.submit("absent", namespace="shop", id="b")
    with pytest.raises(fencepost.WaitTimeout, match="it is Pending, and nothing else is due"):
        stuck.wait()
    assert seen == [100]
    monkeypatch.setattr(clients, "MAX_WAIT_EVENTS", 3)
    client.put_schedule("shop/tick", task="note", every=60)
    with pytest.raises(fencepost.WaitTimeout, match="after 3 events"):
        stuck.wait()


@pytest.mark.parametrize("is_async", [False, True])
def test_a_task_can_submit_and_await_another_job(client, shop, is_async):
    def follow_up(_run):
        assert client.submit(call(shop.flaky, 0), namespace="shop", id="inner", delay=600).wait().state == "Succeeded"

    async def follow_up_async(run):
        follow_up(run)

    outer = fencepost.task("outer")(follow_up_async if is_async else follow_up)
    assert client.submit(call(outer), namespace="shop", id="outer").wait().state == "Succeeded"


def test_tasks_run_in_the_callers_thread_inside_their_hooks_and_failures_are_logged(client, shop, caplog):
    entered = []

    @fencepost.around_task
    @contextmanager
    def hook(run):
        entered.append((run.task, threading.current_thread()))
        yield

    client.submit(call(shop.charge, 1), namespace="shop", id="a")
    client.submit(call(shop.flaky, 1), namespace="shop", id="b", delay=1)
    client.advance(1)
    assert entered == [("shop.charge", threading.current_thread()), ("shop.flaky", threading.current_thread())]
    assert [each.exc_info[0] for each in caplog.records if each.levelname == "ERROR"] == [ConnectionError]


def test_a_hook_that_fails_to_commit_interrupts_the_run(client, shop):
    @fencepost.around_task
    @contextmanager
    def transaction(_):
        yield
        raise ConnectionError("the commit failed")

    job = client.submit(call(shop.charge, 1), namespace="shop", id="a", retry={"attempts": 3}).wait()
    assert (job.state, job.reason, job.reported_result) == ("Quiesced", "interrupted", "succeeded")


@pytest.mark.parametrize("kind", [KeyboardInterrupt, pytest.fail.Exception])
def test_an_interruption_reaches_the_test_and_leaves_the_client_usable(client, kind):
    @fencepost.task("stop")
    def stop(_run):
        raise kind

    job = client.submit(call(stop), namespace="shop", id="a")
    with pytest.raises(kind):
        client.advance(60)
    assert job.wait().state == "Failed"


async def test_async_tasks_run_on_the_tests_loop_and_are_cancelled_with_it():
    client, started = AsyncClient(), asyncio.Event()

    @fencepost.task("hang")
    async def hang(_run):
        started.set()
        await asyncio.Event().wait()

    job = await client.submit(call(hang), namespace="shop", id="a")
    advancing = asyncio.ensure_future(client.advance())
    await started.wait()
    assert (await job.status()).state == "Active"
    advancing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await advancing
    assert (await job.status()).state == "Quiesced"


async def test_work_in_flight_when_the_test_is_cancelled_is_not_repeated():
    client, charges, loop = AsyncClient(), [], asyncio.get_running_loop()
    release = threading.Event()

    def charge():
        loop.call_soon_threadsafe(advancing.cancel)
        release.wait(30)
        charges.append(1)

    @fencepost.task("charge-in-thread")
    async def charge_in_thread(_run):
        try:
            await asyncio.to_thread(charge)
        finally:
            release.set()

    job = await client.submit(call(charge_in_thread), namespace="shop", id="a", retry={"attempts": 3})
    advancing = asyncio.ensure_future(client.advance())
    with pytest.raises(asyncio.CancelledError):
        await advancing
    await client.advance(3600)
    assert ((await job.status()).state, charges) == ("Quiesced", [1])


def send_upload(client, method, name):
    """Submit or schedule the task `upload` by its name, with bytes in the parameter `name`."""
    call = {"task": "upload", "args": {name: b"hello"}}
    if method == "submit":
        return client.submit(**call, namespace="shop", id=name)
    if method == "put_schedule":
        return client.put_schedule(f"shop/{name}", **call, manual=True)
    return client.apply({"schedules": [{"namespace": "shop", "name": name, "manual": True, "call": call}]})


@pytest.mark.parametrize("method", ["submit", "put_schedule", "apply"])
def test_bytes_sent_without_a_worker_wait_for_one_that_decodes_them(client, method):
    received = []

    def deploy(kind):
        @fencepost.task("upload")
        def upload(content: kind):
            received.append(content)

        client.advance(1)

    sent = send_upload(client, method, "content")
    if method != "submit":
        client.trigger("shop/content")
    deploy(Annotated[bytes, pydantic.Field(max_length=100)])
    assert received == []
    if method == "submit":
        assert "pydantic does not decode" in sent.status().cannot_start
    deploy(bytes)
    assert received == [b"hello"]


@pytest.mark.parametrize("contents", [("aGk=", b"hi"), (b"hi", "aGk=")])
def test_bytes_are_the_same_job_as_the_base64_of_an_earlier_release(client, contents):
    jobs = [client.submit("upload", args={"content": each}, namespace="shop", id="a") for each in contents]
    assert [each.created for each in jobs] == [True, False]


def test_a_one_shot_of_an_earlier_release_does_not_run_again_once_its_bytes_are_marked(client, monkeypatch):
    @fencepost.task("upload")
    def upload(content: bytes):
        pass

    monkeypatch.setattr(task_arguments, "registered", dict)
    once = {"task": "upload", "at": client.now + timedelta(minutes=1)}
    client.put_schedule("shop/old", args={"content": "aGk="}, **once)
    client.advance(120)
    with pytest.raises(fencepost.Conflict) as raised:
        client.put_schedule("shop/new", args={"content": b"hi"}, **once)
    assert raised.value.code == "already_ran"


@pytest.mark.parametrize("method", ["submit", "put_schedule", "apply"])
@pytest.mark.parametrize("has_imported_task", [True, False])
def test_bytes_arrive_equal_or_are_refused(client, monkeypatch, has_imported_task, method):
    received = []

    @fencepost.task("upload")
    def upload(_run, plain: bytes = b"", limited: Annotated[bytes, pydantic.Field(max_length=100)] = b""):
        received.append(plain + limited)

    def submit(name):
        assert not send_upload(client, method, name).warnings
        if method != "submit":
            client.trigger(f"shop/{name}")
        client.advance()

    if not has_imported_task:
        monkeypatch.setattr(task_arguments, "registered", dict)
    submit("plain")
    with nullcontext() if has_imported_task else pytest.raises(TypeError, match="'limited' with pydantic"):
        submit("limited")
    client.advance()
    assert received == [b"hello"] * (1 + has_imported_task)


async def test_clients_share_a_cluster_only_if_asked(client, shop):
    job = await AsyncClient(share=client).submit(call(shop.flaky, 0), namespace="shop", id="a")
    client.advance()
    assert (await job.status()).state == "Succeeded"
    with pytest.raises(fencepost.NotFound):
        Client.from_config("absent.toml").job("a", namespace="shop").status()


async def test_a_discarded_cluster_is_freed_when_the_next_one_starts():
    machine = weakref.ref(Client()._worker.voter._node)
    gc.collect()
    Client()
    gc.collect()
    assert machine() is None


def test_threads_share_a_client(client, seen):
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda n: client.submit("note", namespace="shop", id=str(n % 6), delay=1), range(12)))
        list(threads.map(client.advance, [1] * 4))
    assert len(seen) == 6


def test_webhooks_are_recorded_instead_of_sent(client):
    endpoint = {"namespace": "shop", "name": "crm", "url": "https://crm.example/hook", "sign_with": ["crm"]}
    client.apply({"endpoints": [endpoint]})
    job = client.submit_webhook("crm", body={"order": 42}, namespace="shop", id="a", delay=60)
    assert job.wait().state == "Succeeded"
    assert client.webhooks == [Webhook(namespace="shop", endpoint="crm", method="POST", body='{"order":42}')]


@pytest.mark.parametrize(
    ("action", "message"),
    [
        (lambda _: Client(now=datetime(2026, 1, 1)), "now has no time zone"),  # noqa: DTZ001 - the mistake
        (lambda _: Client(now=datetime(1960, 1, 1, tzinfo=UTC)), "now must be after 1970"),
        (lambda client: Client(now=START, share=client), "remove now"),
        (lambda client: client.advance(-1), "duration must be finite and not negative"),
        (lambda client: client.advance([30]), "duration must be a timedelta"),
    ],
)
def test_bad_input_is_explained(client, action, message):
    with pytest.raises((TypeError, ValueError), match=message):
        action(client)


ISOLATED = """
import os, sys
for name in ("fcntl", "resource", "pwd", "grp", "ctypes", "fencepost.linux", "fencepost.process", "pysyncobj"):
    sys.modules[name] = None
import fencepost.testing
from tests.support.shop_tasks import charge

def forbid(event, args):
    if event.startswith(("socket.", "subprocess.", "os.fork", "os.posix_spawn", "os.mkdir")) or (
        event == "open" and args[2] & (os.O_WRONLY | os.O_RDWR)
    ) or (event == "sqlite3.connect" and args[0] != ":memory:"):
        print(event, args)

sys.dont_write_bytecode = True
sys.addaudithook(forbid)
client = fencepost.testing.Client()
print(client.submit(fencepost.call(charge, 42), namespace="shop", id="a", delay=1800).wait().state)
"""


def test_it_needs_no_linux_module_process_socket_or_file():
    argv = [sys.executable, "-W", "error", "-c", ISOLATED]
    done = subprocess.run(argv, cwd=ROOT, env=ENVIRON, capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == ("Succeeded\n", "")


def test_a_frozen_cluster_does_not_step_through_each_second_that_a_schedule_is_overdue(monkeypatch):
    shop = OnceShop()
    shop.cli("freeze")
    voter = shop.client._worker.voter
    monkeypatch.setattr(voter, "next_event_ms", Mock(wraps=voter.next_event_ms))
    assert shop.paid_until(0) == []
    assert voter.next_event_ms.call_count < 100
    shop.cli("unfreeze")
    assert shop.paid_until(1)[-1] == 1


def test_a_task_receives_a_date_while_the_test_has_replaced_that_class(monkeypatch):
    real_date, received = date, []

    class FixedDate(date):
        pass

    def close_books(day):
        received.append(day)

    close_books.__annotations__ = {"day": real_date}
    monkeypatch.setattr("datetime.date", FixedDate)
    call = fencepost.call(fencepost.task("close_books")(close_books), real_date(2027, 1, 31))
    assert fencepost.testing.Client().submit(call, namespace="shop", id="a").wait().state == "Succeeded"
    assert received == [real_date(2027, 1, 31)]
