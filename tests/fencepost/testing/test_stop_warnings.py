"""The clients log the runs that a pause or deletion does not stop, and a schedule that they copy."""

import asyncio

import pytest

import fencepost.testing


@pytest.fixture
def client(monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    with fencepost.testing.Client() as opened:
        yield opened


@pytest.mark.parametrize("method", ["pause", "delete"])
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("queued", [0, 2])
def test_the_log_counts_the_runs_that_still_start(client, caplog, method, is_async, queued):
    paid = []

    @fencepost.task("pay")
    def pay():
        paid.append(1)

    client.put_schedule("shop/pay", task="pay", manual=True, overlap="queue_all")
    for _ in range(queued):
        client.trigger("shop/pay")
    caplog.clear()
    if is_async:
        asyncio.run(getattr(fencepost.testing.AsyncClient(share=client), method)("shop/pay"))
    else:
        getattr(client, method)("shop/pay")
    expected = "shop/pay: 2 runs can still start; to cancel: fencepost cancel --schedule shop/pay --pending"
    assert caplog.messages[:1] == ([expected] if queued else [])
    client.advance(60)
    assert len(paid) == queued


def test_put_schedule_refuses_a_copy_and_logs_it_if_forced(client, caplog):
    fencepost.task("pay", idempotent=False)(lambda: None)
    client.put_schedule("shop/old", task="pay", cron="@daily")
    with pytest.raises(fencepost.Conflict, match=r"renamed_from.*force=True") as refused:
        client.put_schedule("shop/new", task="pay", cron="@daily")
    assert (refused.value.code, len([*client.schedules()])) == ("possible_duplicate", 1)
    client.put_schedule("shop/new", task="pay", cron="@daily", force=True)
    assert "shop/new: has the same work and times as shop/old" in caplog.text
