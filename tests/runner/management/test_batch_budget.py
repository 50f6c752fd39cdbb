"""Which batches are in flight together, in the budget itself and through every batch route."""

import asyncio
from collections import Counter
from unittest.mock import patch

import pytest

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.management.api import service
from fencepost.runner.management.api.bulk import batches
from fencepost.runner.management.api.bulk.batch_budget import BatchBudget, cost_of
from fencepost.worker.protocol import Finish
from tests.support import backlogs
from tests.support.live_management import change, claim_and_admit, live_cluster
from tests.support.management import TOKENS, decoded
from tests.support.occurrences import ScheduleDriver
from tests.support.required import Site


async def run_ready_tasks():
    for _ in range(50):
        await asyncio.sleep(0)


class Callers:
    """Batches that stay in flight until the test commits them."""

    def __init__(self):
        self._budget = BatchBudget()
        self._in_flight = []
        self.tasks = []

    def send(self, account, cost, subjects=(), *, times=1):
        self.tasks += [asyncio.create_task(self._submit(account, cost, subjects)) for _ in range(times)]
        return self.tasks[-1]

    async def _submit(self, account, cost, subjects):
        async with self._budget.reserve(account, cost, subjects):
            committed = asyncio.Event()
            self._in_flight.append((account, cost, committed))
            await committed.wait()

    async def commit(self, batches=None):
        """Finish the oldest batches in flight, or all, and return their items by account."""
        await run_ready_tasks()
        items = Counter()
        for account, cost, committed in self._in_flight[:batches]:
            items[account] += cost
            committed.set()
        del self._in_flight[:batches]
        return items


@pytest.fixture
async def callers():
    callers = Callers()
    yield callers
    for task in callers.tasks:
        task.cancel()
    await asyncio.wait(callers.tasks)


@pytest.mark.parametrize("size", [1, 3, 16, 17, 20, 101, 134, 200])
async def test_batches_of_any_size_fill_two_thirds_of_the_budget_and_never_exceed_it(callers, size):
    callers.send("shop", size, times=1_000 // size)
    for _ in range(2):
        assert 267 <= (await callers.commit())["shop"] <= 400


async def test_large_bodies_cannot_fill_the_queue(callers):
    for number in range(20):
        callers.send(f"shop{number}", cost_of(1, 1 << 20))
    assert len(await callers.commit()) == 2


async def test_a_new_credential_passes_a_flood(callers):
    callers.send("flood", 200, times=100)
    callers.send("operator", 200)
    await callers.commit()
    assert "operator" in await callers.commit()


async def test_credentials_get_equal_shares_of_items_whatever_their_batch_sizes(callers):
    for account, size in {"a": 200, "b": 200, "c": 200, "small": 5}.items():
        callers.send(account, size, times=3_000 // size)
    served = sum([await callers.commit() for _ in range(20)], Counter())
    assert served["small"] > 1_000
    assert max(served.values()) - min(served.values()) <= 400


@pytest.mark.parametrize("account", ["shop", "other"])
async def test_a_stream_of_small_batches_does_not_starve_a_large_one(callers, account):
    callers.send("shop", 20, times=20)
    large = callers.send(account, 200)
    for _ in range(22):
        callers.send("shop", 20)
        await callers.commit(1)
    assert large.done()


async def test_batches_with_a_common_subject_go_in_order_and_hold_up_no_other(callers):
    for account, subjects in {"first": "a", "second": "ab", "third": "b", "unrelated": "c"}.items():
        callers.send(account, 1, subjects)
    assert [list(await callers.commit()) for _ in range(3)] == [["first", "unrelated"], ["second"], ["third"]]


async def test_a_cancelled_batch_frees_its_room_and_subjects(callers):
    first = callers.send("first", 400, "a")
    second = callers.send("second", 400, "a")
    callers.send("third", 400, "a")
    await run_ready_tasks()
    first.cancel()
    second.cancel()  # it is admitted before it sees this
    assert "third" in await callers.commit()


async def test_tries_that_timed_out_while_waiting_cost_no_share(callers):
    callers.send("flood", 200, times=100)
    abandoned = [callers.send("shop", 200) for _ in range(10)]
    callers.send("shop", 200)
    await run_ready_tasks()
    for task in abandoned:
        task.cancel()
    await callers.commit()
    assert "shop" in await callers.commit()


def jobs(*ids):
    return {"jobs": [{"namespace": "demo", "id": each, "call": {"task": "mail"}} for each in ids]}


async def send_together(live, requests):
    """Return the batches that reach the owner's queue before anything commits, and then all responses."""
    submit_all, queued, released = live.submit_all, [], asyncio.Event()

    async def held(ops):
        queued.append(ops)
        await released.wait()
        return await submit_all(ops)

    live.submit_all = held
    replies = asyncio.gather(*requests)
    await run_ready_tasks()
    together = len(queued)
    released.set()
    return together, [decoded(each) for each in await replies]


@pytest.mark.parametrize("keys", [range(16), [1] * 16])
async def test_small_batches_of_jobs_wait_for_one_commit(keys):
    owner, _, live = live_cluster()
    requests = [change(owner, "/v1/jobs/batch", jobs(f"a{n}", f"b{n}"), key) for n, key in enumerate(keys)]
    together, _ = await send_together(live, requests)
    assert together == 16
    assert len(decoded(await owner.ask("GET", "/v1/jobs"))) == 32


async def test_a_repeat_in_flight_gets_the_first_result_although_the_rate_limit_is_used_up(monkeypatch):
    monkeypatch.setattr(service.RateLimiter, "__init__", lambda self, _: vars(self).update(_burst=2, _buckets={}))
    slow = Principal("slow", "operator", rate_limit=1)
    monkeypatch.setitem(TOKENS, slow, b"slow-token-0000000009")
    owner, _, live = live_cluster()
    requests = [change(owner, "/v1/jobs/batch", jobs("a", "b"), 1, principal=slow) for _ in range(2)]
    _, (first, repeat) = await send_together(live, requests)
    assert [each["job"] for each in repeat["results"]] == [each["job"] | {"again": True} for each in first["results"]]
    assert (await change(owner, "/v1/jobs/batch", jobs("c"), 2, principal=slow)).status == 429


@pytest.mark.parametrize(
    ("action", "attempts", "fields"),
    [
        ("rerun", 1, {"may_have_run": True}),
        ("resolve", 1, {"outcome": "done"}),
        ("cancel", 2, {}),
        ("retry-now", 2, {}),
    ],
)
async def test_bulk_actions_wait_for_one_commit_unless_they_share_a_key_or_a_run(action, attempts, fields):
    site = ScheduleDriver()
    job = {"namespace": "demo", "call": {"task": "pay"}, "retry": {"attempts": attempts}}
    run_ids = []
    for number in range(5):
        run_ids.append((await site.post("jobs", job | {"id": f"j{number}"}))["run_id"])
        claim_and_admit(site.owner, site.live, run_ids[-1])
        report = {"succeeded": False, "reason": "exit", "exit_code": 1, "ended_ms": site.clock.now_ms}
        site.live.commit(ReportOp("w1", Finish(run_id=run_ids[-1], attempt=1, incarnation="a4", ledger="l1", **report)))

    def request(run, key):
        return change(site.owner, f"/v1/{action}/batch", {"run_ids": [run_ids[run]], **fields}, 100 + key, because="x")

    unrelated = [request(run=n, key=n) for n in range(4)]
    related = [request(run=0, key=0), request(run=4, key=1), request(run=2, key=9)]
    together, replies = await send_together(site.live, unrelated + related)
    results = [reply["results"][0] for reply in replies]
    assert together == len(unrelated)
    assert [each["refusal"] for each in results[:6]] == [None] * 6
    assert (results[4]["state"], results[4]["again"]) == (results[0]["state"], True)


async def test_a_bulk_change_reaches_the_owner_in_short_parts_and_in_order(monkeypatch):
    monkeypatch.setattr(batches, "OPS_PER_STEP", 2)
    site = Site()
    run_ids = await backlogs.submit(site, ({"id": f"j{n}"} for n in range(5)))
    with patch.object(site.live, "submit_all", wraps=site.live.submit_all) as submit_all:
        results = (await site.post("/v1/cancel/batch", {"run_ids": run_ids}))["results"]
    parts = [[op.run_id for op in call.args[0]] for call in submit_all.call_args_list]
    assert parts == [run_ids[:2], run_ids[2:4], run_ids[4:]]
    assert [(each["run_id"], each["state"]) for each in results] == [(each, "Cancelled") for each in run_ids]
