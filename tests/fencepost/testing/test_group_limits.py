"""Groups and rates as an application uses them, on the test client's virtual time."""

import re

import pytest

import fencepost
import fencepost.testing

POOL = {"name": "hooks", "rate": "3/m", "per_group": {"limit": 1, "rate": "1/10s"}}


@pytest.fixture
def started():
    """The argument and the virtual second of each call of the task `groups.notify`."""
    return []


@pytest.fixture
def client(started):
    client = fencepost.testing.Client()
    began = client.now

    @fencepost.task("groups.notify")
    def notify(group: str):
        started.append((group, (client.now - began).total_seconds()))

    return client


def test_the_rates_of_a_pool_file_are_enforced_on_virtual_time(client, started, tmp_path):
    (tmp_path / "pools.toml").write_text('[[pool]]\nname = "hooks"\nrate = "3/m"\nper_group = { rate = "1/10s" }\n')
    client.load_schedules(tmp_path / "pools.toml")
    jobs = {f"a{n}": fencepost.NewJob("groups.notify", {"group": "a"}, group="a") for n in range(3)}
    client.submit_many(jobs, namespace="shop", pool="hooks", group="ignored")
    client.submit("groups.notify", args={"group": "b"}, namespace="shop", id="b", pool="hooks", group="b")
    client.advance("2m")
    assert started == [("a", 0), ("b", 0), ("a", 10), ("a", 60)]


def test_wait_skips_to_the_time_at_which_the_rate_of_a_pool_allows_the_job(client, started):
    client.apply({"pools": [{"name": "hooks", "rate": "2/s"}]})
    calls = {f"j{n}": fencepost.NewJob("groups.notify", {"group": ""}) for n in range(5)}
    jobs = client.submit_many(calls, namespace="shop", pool="hooks")
    assert {job.wait().state for job in jobs.values()} == {"Succeeded"}
    assert [second for _, second in started] == [0, 0, 1, 1, 2]


def test_a_job_and_its_run_show_the_group_and_the_limit_that_it_waits_for(client):
    client.apply({"pools": [POOL]})
    options = {"args": {"group": "a"}, "namespace": "shop", "pool": "hooks"}
    jobs = [client.submit("groups.notify", id=f"j{n}", group="org 7", **options) for n in range(2)]
    client.advance()
    status = jobs[1].status()
    run = client.get_run(status.run_id)
    assert (status.group, run.group, run.waiting.code) == ("org 7", "org 7", "group_rate")
    assert not client.submit("groups.notify", id="j1", group="another", **options).created
    assert jobs[1].wait().state == "Succeeded"


def test_a_schedule_keeps_its_group_and_a_wait_for_a_rate_does_not_expire_required_work(client, started):
    client.apply({"pools": [{"name": "hooks", "rate": "1/2h"}]})
    client.submit("groups.notify", args={"group": "job"}, namespace="shop", id="first", pool="hooks")
    client.put_schedule("shop/close", task="groups.notify", args={"group": "a"}, manual=True, pool="hooks", group="a")
    client.advance()
    run = client.trigger("shop/close")
    client.advance("3h")
    assert (client.get_run(run.run_id).group, started) == ("a", [("job", 0), ("a", 7_200)])


@pytest.mark.parametrize(
    ("pool", "key"),
    [
        ({"rate": "600"}, "rate"),
        ({"rate": "0/s"}, "rate"),
        ({"rate": "5/2d"}, "rate"),
        ({"rate": "5/0s"}, "rate"),
        ({"per_group": {"rate": "1/week"}}, "per_group.rate"),
        ({"per_group": {"limit": 0}}, "per_group.limit"),
        ({"per_group": {"limit": 2**40}}, "per_group.limit"),
    ],
)
def test_an_invalid_limit_is_refused_by_its_key(client, pool, key):
    with pytest.raises(fencepost.Refused, match=re.escape(key)):
        client.apply({"pools": [{"name": "hooks", **pool}]})


@pytest.mark.parametrize("group", ["", "a\nb", "x" * 201, 7])
def test_an_invalid_group_is_refused(client, group):
    with pytest.raises(fencepost.Refused, match="group"):
        client.submit("groups.notify", args={"group": "a"}, namespace="shop", id="j", group=group)


@pytest.mark.parametrize("delay", [0, 5])
@pytest.mark.parametrize("is_batch", [False, True])
def test_the_jobs_of_one_instant_start_in_the_order_given(client, started, is_batch, delay):
    client.apply({"pools": [{"name": "hooks", "rate": "5/s"}]})
    names, options = list("qwertyui"), {"namespace": "shop", "pool": "hooks", "group": "a", "delay": delay}
    if is_batch:
        client.submit_many({name: fencepost.NewJob("groups.notify", {"group": name}) for name in names}, **options)
    else:
        for name in names:
            client.submit("groups.notify", args={"group": name}, id=name, **options)
    client.advance(10)
    assert [name for name, _ in started] == names


def test_a_batch_keeps_its_order_within_a_group_although_its_ids_are_random(client, started):
    names = [str(n) for n in range(110, 0, -1)]
    jobs = {name: fencepost.NewJob("groups.notify", {"group": name}, delay=5 * (int(name) < 102)) for name in names}
    client.submit_many(jobs, namespace="shop", group="a")
    client.advance(10)
    assert [name for name, _ in started] == names
