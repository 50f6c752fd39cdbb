"""A repeated submission stores nothing, and yet its key never creates a job."""

import asyncio

import pytest

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.management.api.jobs import found_jobs
from tests.support.in_memory import InMemory
from tests.support.management import TOKENS, decoded
from tests.support.required import BANK, DAY_MS, MINUTE_MS
from tests.support.shop_site import NAME, Shop

HOUR_MS, WEEK_MS = 60 * MINUTE_MS, 7 * DAY_MS
ARGS = {"sum": "1.10", "at": "2026-01-01T12:00:00Z"}
JOB = NAME | {"call": {"task": "pay", "args": ARGS}}
DELAYED = JOB | {"delay_ms": 30 * DAY_MS}


@pytest.fixture(params=["single", "batch"])
def shop(request):
    return Shop(in_batch=request.param == "batch")


def credential(monkeypatch, **limits):
    principal = Principal("app", "operator", **limits)
    monkeypatch.setitem(TOKENS, principal, b"app-token-0000000009")
    return principal


async def create(shop, state):
    """Bring the job into a state, and return its submission and its run's ID."""
    job = {
        "scheduled": DELAYED,
        "outstanding": JOB | {"required": True},
        "failed": JOB | {"required": False},
        "webhook": NAME | {"webhook": {"endpoint": "bank"}, "required": False},
    }.get(state, JOB)
    await shop.apply(endpoints=[BANK])
    run_id = (await shop.reply(job))["run_id"]
    step = {"running": shop.launch, "outstanding": shop.fail, "failed": shop.fail, "succeeded": shop.succeed}
    step.get(state, str)(run_id)
    return job, run_id


@pytest.mark.parametrize("state", ["scheduled", "pending", "running", "outstanding", "webhook"])
async def test_finding_a_job_stores_nothing_and_has_the_reply_of_the_state_machine(shop, state, monkeypatch):
    job, _ = await create(shop, state)
    ignored = {"required": True} if state == "webhook" else {"idempotent": True}
    job = job | ignored
    assert not await shop.is_stored(job)
    found = await shop.reply(job)
    monkeypatch.setattr(Feature.FOUND_JOBS, "since", 99)  # so that the state machine answers
    assert await shop.is_stored(job)
    assert found == await shop.reply(job)
    assert found["warnings"]


@pytest.mark.parametrize("state", ["failed", "succeeded"])
async def test_the_key_that_finds_a_finished_job_is_stored(shop, state):
    job, _ = await create(shop, state)
    shop.wait(WEEK_MS - MINUTE_MS)
    key = shop.key()
    assert await shop.submit(job, key) == "found"
    shop.wait(HOUR_MS)
    assert await shop.get("/v1/jobs") == []
    assert await shop.submit(job, key) == "found"


async def test_the_retention_of_the_existing_job_decides(shop):
    await shop.submit(DELAYED | {"retention_s": WEEK_MS // 1_000 - 1})
    assert await shop.is_stored(DELAYED)
    await shop.submit(DELAYED | {"id": "kept"})
    assert not await shop.is_stored(DELAYED | {"id": "kept", "retention_s": 60})


@pytest.mark.parametrize(
    ("call", "is_stored"),
    [
        ({"timeout_ms": 5_000}, False),
        ({"args": {"sum": "1.1", "at": "2026-01-01T13:00:00+01:00"}}, False),
        ({"args": ARGS | {"sum": "1.2"}}, True),
        ({"args": ARGS | {"sum": "sNaN"}}, True),
        ({"task": "refund"}, True),
    ],
)
async def test_a_conflict_in_a_batch_is_stored_unless_a_client_may_accept_the_job_as_equal(call, is_stored):
    shop = Shop(in_batch=True)
    await shop.submit(JOB)
    other = NAME | {"call": JOB["call"] | call}
    assert await shop.submit(other) == "job_conflict"
    assert await shop.is_stored(other) == is_stored


async def test_the_replay_of_a_single_conflict_settles_its_key():
    shop = Shop(in_batch=False)
    await shop.submit(JOB)
    key, other = shop.key(), NAME | {"call": JOB["call"] | {"timeout_ms": 5_000}}
    assert [(await shop.reply(other, key))["again"] for _ in range(2)] == [False, True]


async def test_a_job_that_differs_in_an_omitted_default_is_found(shop):
    await shop.submit(NAME | {"call": {"task": "pay", "args": {"p": {}}}})
    with_default = NAME | {"call": {"task": "pay", "args": {"p": {"a": 1}}, "unset": {"p": {"a": "1"}}}}
    assert await shop.submit(with_default) == "found"
    assert not await shop.is_stored(with_default)


async def test_finding_a_job_does_not_count_toward_the_rate_limit(shop, monkeypatch):
    app = credential(monkeypatch, rate_limit=1)
    await shop.submit(JOB)
    shop.voter.management.changes.take(app.account, per_s=1, mono_s=0.0, count=499)  # of a burst of 500
    assert await shop.submit(JOB, principal=app) == "found"
    assert await shop.submit(JOB | {"id": "last"}, principal=app) == "created"
    assert (await shop.reply(JOB | {"id": "beyond"}, principal=app))["status"] == 429
    assert await shop.submit(JOB, principal=app) == "found"


async def test_a_credential_finds_no_job_beyond_its_targets(shop, monkeypatch):
    app = credential(monkeypatch, namespaces=frozenset({"demo"}), targets=("task:mail",))
    await shop.submit(JOB)
    assert await shop.submit(JOB, principal=app) == "out_of_scope"


async def test_a_key_that_has_a_result_still_gets_it(shop):
    key = shop.key()
    await shop.submit(JOB, key)
    retry = await shop.reply(JOB, key)
    assert (retry["created"], retry["again"]) == (True, True)
    if not shop.in_batch:
        assert await shop.submit(JOB | {"pool": "other"}, key) == "key_reused"


@pytest.mark.parametrize("loses", ["leadership", "ownership"])
async def test_a_deposed_owner_does_not_answer(shop, loses):
    await shop.submit(JOB)

    async def barrier():
        if loses == "leadership":
            raise NotApplied(NotAppliedReason.NOT_LEADER, "deposed")
        shop.live.owned_by = "node2"

    shop.voter.node.read_barrier = barrier
    reply = await shop.reply(JOB)
    assert (reply.get("status"), reply.get("certainty")) == (503, "not_done")


async def test_the_answer_includes_what_was_committed_before_the_confirmation(shop):
    await shop.submit(DELAYED)
    shop.voter.node.read_barrier = shop.cancel
    assert await shop.submit(DELAYED) == "job_cancelled"


async def test_a_new_job_waits_for_no_confirmation(shop):
    assert await shop.submit(JOB) == "created"
    assert shop.voter.node.barriers == 0


@pytest.mark.parametrize("lead_ms", [0, HOUR_MS], ids=["right-clock", "client-ahead"])
@pytest.mark.parametrize("state", ["scheduled", "pending", "outstanding"])
async def test_the_key_creates_no_job_after_the_removal_although_no_newer_key_has_expired(shop, state, lead_ms):
    job, run_id = await create(shop, state)
    resolution_key = shop.key()
    shop.wait(DAY_MS)
    shop.clock.now_ms += lead_ms
    key = shop.key()
    shop.clock.now_ms -= lead_ms
    assert not await shop.is_stored(job, key)
    if state == "outstanding":
        done = {"run_id": run_id, "outcome": "done"}
        assert (await shop.voter.ask("POST", "/v1/resolve", done, key=resolution_key, because="paid")).status == 200
    elif state == "scheduled":
        await shop.cancel()
    else:
        shop.succeed(run_id)

    shop.wait(WEEK_MS + MINUTE_MS)
    assert await shop.get("/v1/jobs") == []
    retry = await shop.reply(job, key)
    assert (retry.get("code"), retry.get("certainty")) == ("job_outcome_unknown", "unknown")
    assert await shop.submit(job) == ("created" if state == "scheduled" else "job_id_used")


async def test_a_key_far_ahead_of_cluster_time_is_stored(shop):
    await shop.submit(DELAYED)
    shop.clock.now_ms += 2 * HOUR_MS
    assert await shop.is_stored(DELAYED)
    assert not await shop.is_stored(DELAYED)


@pytest.mark.parametrize("is_forgotten", [False, True], ids=["job-remembered", "key-too-old"])
async def test_a_conflict_with_a_later_job_does_not_claim_that_the_key_did_nothing(shop, is_forgotten):
    await shop.submit(DELAYED)
    shop.wait(MINUTE_MS)
    key = shop.key()
    await shop.submit(DELAYED, key)
    await shop.cancel()
    shop.wait(WEEK_MS + MINUTE_MS)
    assert await shop.submit(DELAYED | {"call": JOB["call"] | {"timeout_ms": 1_000}}) == "created"
    if is_forgotten:
        assert shop.count("removed_jobs") == 1
        shop.wait(WEEK_MS + MINUTE_MS)
        assert shop.count("removed_jobs") == 0
    assert await shop.submit(DELAYED, key) == "job_outcome_unknown"


async def test_a_removed_job_is_remembered_until_its_keys_are_too_old(shop):
    await shop.submit(DELAYED)
    shop.wait(MINUTE_MS)
    key = shop.key()
    await shop.submit(DELAYED, key)
    await shop.cancel()
    shop.wait(WEEK_MS + MINUTE_MS)
    shop.wait(50 * WEEK_MS)
    assert await shop.submit(DELAYED, key) == "job_outcome_unknown"


@pytest.mark.parametrize("has_job", [False, True], ids=["older-backup", "newer-backup"])
async def test_the_key_creates_no_job_after_a_restore(shop, has_job):
    backup = InMemory()
    shop.db.backup(backup)
    await shop.submit(DELAYED)
    if has_job:
        shop.db.backup(backup)
    key = shop.key()
    assert not await shop.is_stored(DELAYED, key)

    shop.clock.now_ms += MINUTE_MS
    backup.backup(shop.db)
    restore(shop.db, Restore(2, shop.clock.now_ms, "olga", "all voters are gone"))
    shop.voter.machine.clear_caches()
    assert await shop.submit(DELAYED, key) == ("found" if has_job else "job_outcome_unknown")
    assert len(await shop.get("/v1/jobs")) == has_job


async def test_a_key_from_before_a_rewind_creates_no_job_after_the_removal(shop):
    await shop.submit(DELAYED)
    shop.wait(DAY_MS)
    key = shop.key()
    assert not await shop.is_stored(DELAYED, key)
    shop.rewind(DAY_MS)
    await shop.cancel()
    shop.wait(WEEK_MS + MINUTE_MS)
    assert await shop.submit(DELAYED, key) == "job_outcome_unknown"


async def test_a_removal_under_a_wrong_clock_blocks_only_that_id_until_the_rewind(shop):
    await shop.submit(DELAYED)
    shop.clock.now_ms += MINUTE_MS
    keys = [shop.key() for _ in range(2)]
    shop.wait(50 * WEEK_MS)
    await shop.voter.ask("POST", "/v1/jobs/cancel", NAME, key=keys[0])
    shop.prune(WEEK_MS + MINUTE_MS)
    assert await shop.submit(DELAYED | {"id": "other"}, keys[1]) == "created"
    shop.rewind(51 * WEEK_MS)
    assert await shop.submit(DELAYED) == "created"


async def test_an_id_that_a_batch_lists_with_two_bodies_has_the_same_results_in_a_repeat():
    shop = Shop(in_batch=True)
    webhook, _ = await create(shop, "webhook")
    key, twice = shop.key(), {"jobs": [webhook, JOB]}
    for _ in range(2):
        equal, other = decoded(await shop.voter.ask("POST", "/v1/jobs/batch", twice, key=key))["results"]
        assert (equal["error"], other["error"]["code"]) == (None, "job_conflict")


async def test_a_full_batch_is_read_in_steps_that_let_other_work_run(monkeypatch):
    shop = Shop(in_batch=True)
    jobs = [DELAYED | {"id": f"j{n}"} for n in range(200)]
    await shop.post("/v1/jobs/batch", {"jobs": jobs[:190]})
    find, per_step = found_jobs.find_without_storing, [0]

    def counting(*args):
        per_step[-1] += 1
        return find(*args)

    monkeypatch.setattr(found_jobs, "find_without_storing", counting)
    sweep = asyncio.create_task(shop.post("/v1/jobs/batch", {"jobs": jobs}))
    while not sweep.done():
        per_step.append(0)
        await asyncio.sleep(0)
    assert (sum(per_step), max(per_step)) == (190, 25)
    assert [each["job"]["created"] for each in sweep.result()["results"]] == [False] * 190 + [True] * 10
    assert shop.count("operations") == 200
