"""The clients log the warnings of every change, and raise no Python warning for them."""

from datetime import UTC, datetime, timedelta

import pytest

import fencepost
from fencepost.client.application import change_warnings
from fencepost.testing import AsyncClient, Client

pytestmark = pytest.mark.filterwarnings("error")
START = datetime(2021, 3, 1, tzinfo=UTC)


@pytest.fixture
def logged(caplog):
    return lambda: [each.getMessage() for each in caplog.records if each.name == "fencepost.client"]


@pytest.fixture
def payments():
    paid = []

    @fencepost.task("pay", idempotent=False)
    def pay(run):
        paid.append(run.id)

    return paid


def test_an_immediate_move_logs_the_run_that_it_adds(payments, logged):
    client = Client(now=START)
    client.put_schedule("shop/pay", task="pay", cron="0 6 * * *")
    client.advance(timedelta(hours=7))
    assert logged() == []
    moved = client.put_schedule("shop/pay", task="pay", cron="0 13 * * *", immediately=True)
    client.advance(timedelta(hours=7))
    assert (len(payments), logged()[:1]) == (2, moved.warnings)
    assert "gets a further run" in logged()[0]


async def test_the_asyncio_client_logs_the_warning_of_each_apply(logged):
    client = AsyncClient(now=START)
    results = [await client.put_schedule("shop/pay", task="absent", manual=True) for _ in range(2)]
    assert logged() == [*results[0].warnings, *results[1].warnings]


def test_submissions_with_the_same_warning_log_it_once(logged):
    client = Client(now=START)
    jobs = client.submit_many({name: fencepost.NewJob("absent") for name in "ab"}, namespace="shop")
    expected = [f"a job submitted to namespace shop: {jobs['a'].warnings[0]}"]
    assert logged() == expected
    client.submit("absent", namespace="shop", id="c")
    assert logged() == expected


def test_each_note_on_a_definition_is_logged_once(logged):
    fencepost.task("mail", idempotent=False, retry={"attempts": 3}, retry_on=OSError)(lambda: None)
    for name in ("a", "a", "b", "a"):
        applied = Client(now=START).put_schedule(
            f"shop/{name}", task="mail", cron="0 6 * * *", catch_up={"policy": "all"}
        )
        assert applied.definition_notes
    assert sorted(line.removeprefix("note: ")[:9] for line in logged()) == ["shop/a: c", "shop/b: c", "task mail"]


def test_only_the_latest_notes_are_remembered(logged):
    notes = [str(number) for number in range(change_warnings.MAX_REMEMBERED + 1)]
    change_warnings.log_notes([*notes, notes[-1], notes[0]])
    assert logged() == [f"note: {each}" for each in [*notes, notes[0]]]


@pytest.mark.usefixtures("payments")
def test_every_pause_of_required_work_is_logged(logged):
    client = Client(now=START)
    client.put_schedule("shop/pay", task="pay", cron="0 6 * * *", required=True)
    for _ in range(2):
        client.pause("shop/pay")
        client.resume("shop/pay")
    assert [line.startswith("note: this stops required work") for line in logged()] == [True, True]


def test_an_interrupted_bulk_rerun_logs_the_warnings_of_what_it_changed(logged):
    def interrupt(_):
        raise InterruptedError

    client = Client(now=START)
    client.put_schedule("shop/pay", task="absent", manual=True)
    client.cancel(client.trigger("shop/pay").run_id)
    with pytest.raises(InterruptedError):
        client.rerun_many(namespace="shop", state="Cancelled", progress=interrupt)
    assert logged()[-1].startswith("1 run cannot start: ")
