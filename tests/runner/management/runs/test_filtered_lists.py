"""A filtered list has the same rows whichever index and limits serve it, and costs what its matches cost."""

import asyncio
import json
import sqlite3
from contextlib import closing
from random import Random

import pytest

from bench.scenarios import filtered_lists
from fencepost.runner.checkpoint.ops.job_ops import StartJobs
from fencepost.runner.checkpoint.tables import index_scan
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.runs import selection
from fencepost.runner.checkpoint.tables.slices import complete
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api import full_pages
from tests.support.costs import counting
from tests.support.management import decoded
from tests.support.shop import Shop

STATES = ("Scheduled", "Cancelled", "Pending", "Active", "Failed", "Succeeded")


def submit_random_jobs(shop, random):
    """Return what was done to each job, as the expected rows."""
    expected, clock = [], shop.owner.clock
    for n in range(40):
        name = {"namespace": random.choice(["shop", "shop-eu"]), "id": f"{random.choice('ab')}{n}"}
        job = {**name, "task": random.choice(["mail", "mail", "payout"]), "state": random.choice(STATES)}
        job["has_run"] = job["state"] != "Scheduled" and (job["state"] != "Cancelled" or n % 2 == 0)
        delay_ms = 10 if job["has_run"] else 100_000
        shop.submit("{namespace}/{id}".format(**name), job["task"], delay_ms)
        if n % 3 == 0:
            delay_ms += 1_000
            assert shop.post("/v1/jobs/reschedule", {**name, "delay_ms": delay_ms}).status == 200
        expected.append({**job, "due_ms": clock.now_ms + delay_ms})
    clock.now_ms += 2_000
    shop.live.commit(StartJobs(tuple(job_rows.due(shop.owner.db, clock.now_ms))))
    for job in expected:
        name = {"namespace": job["namespace"], "id": job["id"]}
        job["run_id"] = run_id = decoded(get(shop, "/v1/job", name))["run_id"]
        if job["state"] == "Cancelled":
            assert shop.post("/v1/jobs/cancel", name).status == 200
        elif job["state"] == "Active":
            shop.start(run_id)
        elif job["state"] in {"Failed", "Succeeded"}:
            shop.run(run_id, succeeded=job["state"] == "Succeeded")
    return expected


def get(shop, path, query):
    return asyncio.run(shop.owner.ask("GET", path, **{name: str(value) for name, value in query.items()}))


def follow(shop, path, query, cursor, field):
    reply = get(shop, path, query)
    rows, following = [row[field] for row in decoded(reply)], reply.headers.get("Fencepost-Next")
    return rows + (follow(shop, path, query | {cursor: following}, cursor, field) if following else [])


def random_query(random, stored):
    """Return some filters, and the jobs that satisfy them."""
    model, (since_ms, until_ms) = random.choice(stored), sorted(job["due_ms"] for job in random.sample(stored, 2))
    filters = [
        *((key, model[key], lambda job, key=key: job[key] == model[key]) for key in ("namespace", "task", "state")),
        ("prefix", model["id"][0], lambda job: job["id"][0] == model["id"][0]),
        ("since", format_timestamp(since_ms), lambda job: job["due_ms"] >= since_ms),
        ("until", format_timestamp(until_ms), lambda job: job["due_ms"] <= until_ms),
    ]
    chosen = random.sample(filters, random.randrange(4))
    return {key: value for key, value, _ in chosen}, [job for job in stored if all(test(job) for *_, test in chosen)]


def test_no_limit_changes_a_list(monkeypatch):
    shop, random = Shop(), Random(0)
    stored = submit_random_jobs(shop, random)
    for _ in range(120):
        monkeypatch.setattr(selection, "MAX_EXAMINED", random.choice([1, 3, 100]))
        monkeypatch.setattr(selection, "NAMESPACES_PER_SLICE", random.choice([1, 2, 100]))
        monkeypatch.setattr(selection, "FIRST_TESTED", random.choice([0, 100]))
        monkeypatch.setattr(selection, "SLICE_ROWS", random.choice([1, 100]))
        monkeypatch.setattr(full_pages, "ROWS_PER_STEP", random.choice([3, 50]))
        monkeypatch.setattr(index_scan, "MAX_SORTED", random.choice([0, 5, 100]))
        monkeypatch.setattr(index_scan, "FIRST_COUNTED", random.choice([0, 3]))
        monkeypatch.setattr(full_pages, "MAX_SEARCHES", random.choice([1, 3]))
        query, matches = random_query(random, stored)
        query["limit"] = random.choice([2, 7, 50])
        by_name = [job["id"] for job in sorted(matches, key=lambda job: (job["namespace"], job["id"]))]
        assert follow(shop, "/v1/jobs", query, "after", "id") == by_name, query
        newest = [job["id"] for job in sorted(matches, key=lambda job: -job["due_ms"])]
        assert follow(shop, "/v1/jobs", query | {"order": "newest"}, "after", "id") == newest, query
        if query.get("state") != "Scheduled":
            run_ids = [job["run_id"] for job in reversed(matches) if job["has_run"]]
            assert follow(shop, "/v1/runs", query, "before", "run_id") == run_ids, query


def test_the_cli_follows_empty_pages_until_its_limit_is_filled(monkeypatch):
    monkeypatch.setattr(selection, "MAX_EXAMINED", 1)
    monkeypatch.setattr(full_pages, "MAX_SEARCHES", 2)
    shop = Shop()
    run_ids = [shop.run(shop.submit(f"shop/{n}"), "web-1" if n in {0, 1, 4} else "web-2") for n in range(9)]
    assert decoded(get(shop, "/v1/runs", {"host": "web-1"})) == []
    listed = json.JSONDecoder().raw_decode(shop.cli("runs --host web-1 --limit 2 --json"))[0]
    assert [row["run_id"] for row in listed] == [run_ids[4], run_ids[1]]
    assert [row["id"] for row in json.loads(shop.cli("jobs --host web-1 --order newest --json"))] == ["4", "1", "0"]
    others = ",".join(f"shop/job:{n}" for n in range(1, 9))
    assert len(decoded(get(shop, "/v1/runs", {"not": others}))) == 1, "released clients read only this page"


def test_jobs_that_are_due_together_are_each_listed_once():
    shop = Shop()
    for n in range(5):
        shop.submit(f"{'ab'[n % 2]}/{n}", delay_ms=100 - n)
    assert sorted(follow(shop, "/v1/jobs", {"order": "newest", "limit": 2}, "after", "id")) == list("01234")


@pytest.mark.parametrize("query", [{"order": "newest", "after": "shop/job:1"}, {"after": "17.a"}, {"order": "oldest"}])
def test_an_unknown_order_or_a_cursor_of_the_other_is_refused(query):
    assert get(Shop(), "/v1/jobs", query).status == 400


def test_a_search_costs_the_same_among_ten_times_as_many_jobs():
    costs = {title: [] for title in filtered_lists.SEARCHES}
    for stored in (300, 3_000):
        with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
            filtered_lists.fill(db, stored)
            for title, found in costs.items():
                with counting(db) as cost:
                    filtered_lists.search(db, title)
                found.append(cost)
    assert {title: (few, many) for title, (few, many) in costs.items() if many.ratio_to(few) > 1.1} == {}


@pytest.mark.parametrize("find", [selection.page_of_oldest_runs, selection.page_of_newest_jobs])
def test_all_pages_of_ten_times_as_many_matches_cost_about_ten_times_as_much(find):
    mails, steps = selection.Selection(prefix="mail-", states=["Succeeded"]), []
    for stored in (200, 2_000):
        with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
            filtered_lists.fill(db, stored)
            with counting(db) as cost:
                pages = [complete(db, find(db, mails, None, 50))]
                while pages[-1].cursor is not None:
                    pages.append(complete(db, find(db, mails, pages[-1].cursor, 50)))
        assert sum(len(each.rows) for each in pages) == stored
        steps.append(cost.steps)
    assert steps[1] < 13 * steps[0]
