"""Programs written against the Python client of a release: `python shop_client.py PROGRAM CONFIG`.

Unless stated otherwise, that is 0.2.0. They run under it and every later release, so they must never be adapted to a newer client.
"""

import asyncio
import itertools
import select
import shlex
import subprocess
import sys
from datetime import UTC, datetime, timedelta

import pytest

import fencepost

SHOP = {"namespace": "shop"}
WAIT_S = 60


def use_jobs(client):
    job = client.submit("shop.charge", id="Order-1", args={"order": 1}, run_timeout=WAIT_S, **SHOP)
    done = job.wait(WAIT_S)
    assert (job.created, done.state, done.task) == (True, "Succeeded", "shop.charge")
    assert [each.state for each in client.get_run(done.run_id).attempts] == ["Succeeded"]
    assert not client.submit("shop.charge", id="Order-1", args={"order": 1}, run_timeout=WAIT_S, **SHOP).created
    with pytest.raises(fencepost.Conflict) as conflict:
        client.submit("shop.charge", id="Order-1", args={"order": 2}, **SHOP)
    assert (conflict.value.code, conflict.value.status) == ("job_conflict", 409)
    with pytest.raises(fencepost.Conflict):
        job.cancel()
    with pytest.raises(fencepost.NotFound):
        client.job("absent", **SHOP).status()

    retry = {"attempts": 2, "backoff_ms": 1}
    declined = client.submit("shop.charge", id="Declined", args={"order": -1}, retry=retry, **SHOP).wait(WAIT_S)
    assert (declined.state, len(client.get_run(declined.run_id).attempts)) == ("Failed", 2)

    later = client.submit("shop.charge", id="Later", args={"order": 3}, delay=timedelta(days=1), **SHOP)
    with pytest.raises(fencepost.WaitTimeout):
        later.wait(0.1)
    assert (later.status().state, later.cancel().state, later.wait().state) == ("Scheduled", "Cancelled", "Cancelled")

    # No worker has this task, which newer servers report in the response.
    unserved = client.submit("shop.absent", id="Unserved", **SHOP).status()
    assert client.get_run(unserved.run_id).state == "Pending"
    assert client.cancel(unserved.run_id).state == client.wait(unserved.run_id).state == "Cancelled"

    client.apply({"endpoints": [{"name": "crm", "url": {"secret": "address"}, "sign_with": [], **SHOP}]})
    hook = client.submit_webhook("crm", id="Hook", body={"order": 1}, method="PUT", delay=3_600, **SHOP)
    assert (hook.status().endpoint, hook.cancel().state) == ("crm", "Cancelled")


def use_schedules(client):
    client.put_schedule("shop/charge", task="shop.charge", manual=True, params={"order": {"type": "integer"}})
    key = fencepost.new_key()
    first, repeated = (client.trigger("shop/charge", params={"order": 4}, key=key) for _ in range(2))
    assert (repeated.run_id, client.wait(first.run_id, WAIT_S).state) == (first.run_id, "Succeeded")
    assert [run.run_id for run in client.runs("shop/charge", state="Succeeded")] == [first.run_id]
    assert {run.state for run in client.runs()} == {"Succeeded", "Failed", "Cancelled"}
    with pytest.raises(fencepost.Refused):
        client.trigger("shop/charge", params={"order": "x"})

    client.put_schedule("shop/yearly", task="shop.absent", every=timedelta(days=365))
    paused = client.pause("shop/yearly", until=datetime.now(UTC) + timedelta(days=1))
    assert (paused.enabled, paused.open_runs, bool(paused.until)) == (False, 0, True)
    assert client.resume("shop/yearly").enabled
    assert client.delete("shop/yearly").open_runs == 0


async def use_asyncio(config):
    async with fencepost.AsyncClient.from_config(config) as client:
        job = await client.submit("shop.charge", id="Order-5", args={"order": 5}, **SHOP)
        assert (await job.wait(WAIT_S)).state == "Succeeded"
        assert len([run async for run in client.runs("shop/charge")]) == 1


def use_everything(config):
    """Call every method, on a new cluster whose worker has the tasks of `shop_tasks.py`."""
    with fencepost.Client.from_config(config) as client:
        use_jobs(client)
        use_schedules(client)
    asyncio.run(use_asyncio(config))


def use_additions_of_0_3(config):
    """Call what release 0.3.0 added, on a cluster as for `use_everything`."""
    with fencepost.Client.from_config(config) as client:
        later = client.submit("shop.charge", id="Later", args={"order": 6}, delay=3_600, on_unknown="hold", **SHOP)
        first_at = later.at
        assert (later.state, later.reschedule(delay=timedelta(days=1)).at > first_at) == ("Scheduled", True)
        with pytest.raises(fencepost.Conflict):
            later.reschedule(delay=60)

        done = client.submit("shop.charge", id="Order-7", args={"order": 7}, **SHOP).wait(WAIT_S)
        with pytest.raises(fencepost.Conflict):
            client.rerun(done.run_id)
        client.rerun(done.run_id, succeeded=True)
        assert [each.state for each in client.wait(done.run_id, WAIT_S).attempts] == ["Succeeded"] * 2
        assert [(job.id, job.state) for job in client.jobs(**SHOP)] == [
            ("Later", "Scheduled"),
            ("Order-7", "Succeeded"),
        ]
        assert [job.id for job in client.jobs(prefix="Order", state="Succeeded", **SHOP)] == ["Order-7"]

        client.put_schedule("shop/unserved", task="shop.absent", manual=True, run_timeout=WAIT_S)
        client.trigger("shop/unserved")
        assert client.pause("shop/unserved", hold=True).pending_runs == 1


def use_additions_of_0_4(config):
    """Call what release 0.4.0 added, on a cluster as for `use_everything`."""
    with fencepost.Client.from_config(config) as client:
        retry = {"attempts": 2, "backoff": "1s", "jitter": "1s"}
        listed = client.submit(
            "shop.charge", id="Listed", args={"order": -8}, retry=retry, retry_on=[ValueError], **SHOP
        )
        assert isinstance(done := listed.wait(WAIT_S), fencepost.JobStatus)
        assert (done.state, len(client.get_run(done.run_id).attempts)) == ("Failed", 2)
        other = client.submit("shop.charge", id="Other", args={"order": -9}, **SHOP).wait(WAIT_S)

        failed = {"task": "shop.charge", "ended_since": datetime.now(UTC) - timedelta(hours=1), **SHOP}
        assert {run.run_id for run in client.runs(**failed)} == {done.run_id, other.run_id}
        assert client.rerun_many(dry_run=True, **failed).matched == 2
        assert len(client.rerun_many(prefix="Other", may_have_run=True, **failed).changed) == 1
        assert len(client.wait(other.run_id, WAIT_S).attempts) == 2

        client.submit("shop.charge", id="Later", args={"order": 10}, delay=3_600, **SHOP)
        assert len(client.cancel_many(**SHOP).cancelled) == 1
        client.put_schedule("shop/yearly", task="shop.absent", every=timedelta(days=365))
        assert [each.name for each in client.schedules(**SHOP)] == ["yearly"]


def use_additions_of_0_5(config):
    """Call what release 0.5.0 added, on a cluster as for `use_everything`."""
    with fencepost.Client.from_config(config) as client:
        now = fencepost.NewJob("shop.charge", {"order": 11})
        later = fencepost.NewJob("shop.charge", {"order": 12}, delay="1h30m")
        jobs = client.submit_many({"Now": now, "Later": later}, **SHOP)
        assert (jobs["Now"].wait(WAIT_S).state, jobs["Later"].state) == ("Succeeded", "Scheduled")
        with pytest.raises(fencepost.BatchError) as batch:
            client.submit_many({"Now": now, "Later": now}, **SHOP)
        assert not batch.value.jobs["Now"].created
        assert isinstance(batch.value.errors["Later"], fencepost.Conflict)
        assert [job.id for job in client.jobs(order="newest", **SHOP)] == ["Later", "Now"]

        client.put_schedule("shop/yearly", task="shop.absent", every="365d")
        client.pause("shop/yearly")
        client.put_schedule("shop/annual", task="shop.absent", every="365d", renamed_from=["yearly"])
        assert [(each.name, each.enabled) for each in client.schedules(**SHOP)] == [("annual", False)]


def use_additions_of_0_6(config):
    """Call what release 0.6.0 added, on a cluster as for `use_everything`."""
    options: fencepost.ScheduleOptions = {"manual": True}
    with fencepost.Client.from_config(config) as client:
        client.put_schedule("shop/charge", task="shop.charge", args={"order": -13}, **options)
        run_id = client.trigger("shop/charge").run_id
        assert client.wait(run_id, WAIT_S).state == "Failed"
        client.put_schedule("shop/charge", task="shop.charge", args={"order": 13}, **options)
        client.rerun(run_id, current=True)
        assert [each.state for each in client.wait(run_id, WAIT_S).attempts] == ["Failed", "Succeeded"]


def use_additions_of_0_7(config):
    """Call what release 0.7.0 added, on a cluster as for `use_everything`."""
    with fencepost.Client.from_config(config) as client:
        required = {"required": True, **SHOP}
        first = client.submit("shop.charge", id="customer-7/14", args={"order": -14}, **required).wait(WAIT_S)
        second = client.submit("shop.charge", id="customer-7/15", args={"order": -15}, **required).wait(WAIT_S)
        assert {job.id for job in client.jobs(outstanding=True, **SHOP)} == {first.id, second.id}
        client.resolve(first.run_id, "done", because="paid by hand")
        assert [run.run_id for run in client.runs(outstanding=True, **SHOP)] == [second.run_id]
        with pytest.raises(fencepost.Conflict):
            client.rerun(first.run_id)
        assert len(client.resolve_many("not_needed", because="withdrawn", outstanding=True, **SHOP).changed) == 1
        assert list(client.jobs(outstanding=True, **SHOP)) == []
        resolution = client.get_run(first.run_id).resolution
        assert (resolution.outcome, resolution.because) == ("done", "paid by hand")

        client.put_schedule("shop/leap", task="shop.absent", cron="0 0 29 2 *", required=True)
        leap_day = datetime(2024, 2, 29, tzinfo=UTC)
        span = {"since": leap_day, "until": leap_day}
        assert client.resolve_range("shop/leap", "done", because="done by the old system", **span).changed
        assert client.resolve_range("shop/leap", "undo", because="it was not done", **span).changed
        assert not client.resolve_range("shop/leap", "undo", because="it was not done", **span).changed


def use_additions_of_0_8(config):
    """Call what release 0.8.0 added, on a cluster as for `use_everything`."""
    with fencepost.Client.from_config(config) as client:
        payment = {"idempotent": False, "required": True, "required_within": "1h", "retry": {"attempts": 3}, **SHOP}
        failed = client.submit("shop.charge", id="Payment", args={"order": -16}, **payment).wait(WAIT_S)
        (run,) = client.runs(outstanding=True, **SHOP)
        assert (failed.state, len(client.get_run(run.run_id).attempts)) == ("Failed", 1)
        assert run.outstanding.action.caution
        assert not client.rerun_many(prefix="Payment", **SHOP).changed
        assert len(client.rerun_many(prefix="Payment", may_have_run=True, **SHOP).changed) == 1
        assert len(client.wait(run.run_id, WAIT_S).attempts) == 2

        harmless = {"idempotent": True, "retry": {"attempts": 2, "backoff": "1h", "max": "1h"}, **SHOP}
        job = client.submit("shop.charge", id="Harmless", args={"order": -17}, **harmless)
        while not client.rerun_many(prefix="Harmless", state="Pending", **SHOP).changed:
            with pytest.raises(fencepost.WaitTimeout):
                job.wait(0.2)
        assert job.wait(WAIT_S).state == "Failed"


def use_additions_of_0_9(config):
    """Run an outstanding job's marked command twice, on a cluster as for `use_everything`."""
    with fencepost.Client.from_config(config) as client:
        job = client.submit("shop.charge", id="Marked", args={"order": -18}, required=True, **SHOP)
        assert client.get_run(job.wait(WAIT_S).run_id).mark
        (run,) = client.runs(outstanding=True, **SHOP)
        action = run.outstanding.action
        assert action.command.endswith(f" --as-of {action.mark}")
        command = [sys.executable, "-P", "-m", *shlex.split(action.command), "--config", config]
        for exit_code in (0, 1):
            assert subprocess.run(command, check=False).returncode == exit_code
            assert len(client.wait(run.run_id, WAIT_S).attempts) == 2


def use_additions_of_0_10(config):
    """Use an interval's origin and the reasons of a caution, on a cluster as for `use_everything`."""
    with fencepost.Client.from_config(config) as client:
        origin = datetime(2037, 1, 9, 9, tzinfo=UTC)
        payment = {"idempotent": False, "required": True, "args": {"order": -19}}
        client.put_schedule("shop/payroll", task="shop.charge", every="2w", origin=origin, **payment)
        assert [each.next.at for each in client.schedules(**SHOP)] == ["2037-01-09T09:00:00Z"]
        assert client.wait(client.trigger("shop/payroll").run_id, WAIT_S).state == "Failed"
        (run,) = client.runs(outstanding=True, **SHOP)
        reasons = run.outstanding.action.reasons
        assert reasons
        assert all(each.code and each.text for each in reasons)


def use_additions_of_0_11(config):
    """Use `once`, a forced trigger and `shift`, on a cluster as for `use_everything`."""
    with fencepost.Client.from_config(config) as client:
        fee = {"once": {"id": "fee", "per": "year"}, "idempotent": False, "args": {"order": 20}}
        client.put_schedule("shop/fee", task="shop.charge", cron="59 23 31 12 *", **fee)
        assert client.wait(client.trigger("shop/fee").run_id, WAIT_S).state == "Succeeded"
        with pytest.raises(fencepost.Conflict) as held:
            client.trigger("shop/fee")
        assert held.value.code == "period_held"
        forced = client.trigger("shop/fee", force=True, because="the first run was a test")
        assert client.wait(forced.run_id, WAIT_S).state == "Succeeded"

        payday = {"exclude": ["sat,sun"], "shift": {"to": "previous"}, "start": datetime(2037, 1, 1, tzinfo=UTC)}
        client.put_schedule("shop/salaries", task="shop.absent", cron="0 9 25 * *", **payday)
        (salaries,) = (each for each in client.schedules(**SHOP) if each.name == "salaries")
        assert (salaries.next.at, salaries.next.shifted_to) == ("2037-01-25T09:00:00Z", "2037-01-23T09:00:00Z")


def use_additions_of_0_12(config):
    """Use named periods, `backfill` and `decisions`, on a cluster as for `use_everything`."""
    with fencepost.Client.from_config(config) as client:
        year = str(datetime.now(UTC).year)
        for name, order in (("paid", 21), ("recorded", 22)):
            fee = {"once": {"id": name, "per": "year"}, "args": {"order": order}}
            client.put_schedule(f"shop/{name}", task="shop.charge", cron="59 23 31 12 *", **fee)
        assert client.wait(client.trigger("shop/paid", period=year).run_id, WAIT_S).state == "Succeeded"
        client.resolve_period("shop/recorded", "done", period=year, because="paid by cheque")
        with pytest.raises(fencepost.Conflict):
            client.trigger("shop/recorded", period=year)

        client.put_schedule("shop/bonus", task="shop.charge", cron="0 0 29 2 *", args={"order": -23})
        leap_day = datetime(2024, 2, 29, tzinfo=UTC)
        client.backfill("shop/bonus", since=leap_day, until=leap_day)
        (run,) = client.runs("shop/bonus")
        assert client.wait(run.run_id, WAIT_S).state == "Failed"
        assert [(each.run_id, each.cause) for each in client.decisions(schedule="shop/bonus")] == [
            (run.run_id, "outstanding")
        ]


def submit_orders(config):
    """Submit a few jobs each second until standard input is closed; wait for them, and print their number."""
    with fencepost.Client.from_config(config, timeout=WAIT_S) as client:
        jobs = []
        for order in itertools.count():
            jobs.append(
                client.submit("shop.charge", id=f"Order-{order}", args={"order": order}, delay=order % 2, **SHOP)
            )
            if select.select([sys.stdin], [], [], 0.3)[0]:
                break
        assert {job.wait(WAIT_S).state for job in jobs} == {"Succeeded"}
    sys.stdout.write(str(len(jobs)))


if __name__ == "__main__":
    additions = (
        use_additions_of_0_3,
        use_additions_of_0_4,
        use_additions_of_0_5,
        use_additions_of_0_6,
        use_additions_of_0_7,
        use_additions_of_0_8,
        use_additions_of_0_9,
        use_additions_of_0_10,
        use_additions_of_0_11,
        use_additions_of_0_12,
    )
    programs = {each.__name__: each for each in (use_everything, *additions, submit_orders)}
    programs[sys.argv[1]](sys.argv[2])
