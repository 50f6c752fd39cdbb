"""`fencepost recover` after one outage has failed the schedules of many customers."""

import asyncio
import re

import pytest

from fencepost.cli.recover import session, undecided
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.management.api.outstanding import decision_routes
from fencepost.worker.protocol import Accept
from tests.support.management import RECOVERY
from tests.support.recovering import DONE, RUN, Person, before_first_change
from tests.support.required import site_with

REFUSED = "ConnectionRefusedError: the bank is down"
TIMED_OUT = "TimeoutError: no answer after sending"


def customer(n, task="pay", **settings):
    call = {"task": task, "args": {"customer": n}}
    return {"namespace": "demo", "name": f"c{n}", "cron": "* * * * *", "call": call, "required": True} | settings


def fail(site, run_id, error=REFUSED):
    site.report(site.launch(run_id), Accept, execution_id="x", started_ms=site.clock.now_ms)
    site.report(run_id, succeeded=False, reason="raised", exit_code=None, ended_ms=site.clock.now_ms, tail=error)
    return run_id


def outage(count, error_of=lambda _: REFUSED, **settings):
    """Return a site on which minute 1 has failed for each customer, and the IDs of those runs."""
    site = asyncio.run(site_with(*(customer(n, **settings) for n in range(count))))
    return site, [fail(site, site.due(1, f"c{n}"), error_of(n)) for n in range(count)]


def paid(site):
    return sorted(int(name.removeprefix("c")) for name, _ in site.work())


def recorder(requests):
    def intercept(request, send):
        requests.append(request)
        return send(request)

    return intercept


def test_schedules_of_one_task_take_one_question_for_each_error():
    site, _ = outage(8, lambda n: TIMED_OUT if n in {2, 5} else REFUSED)
    person = Person(site.voter, *RUN, "6", *DONE, "2")
    first, _, second = person.screen.partition("Type 6")
    assert "6 runs of task pay in demo failed" in first
    assert [n for n in range(8) if f"c{n}  due" in first] == [0, 1, 3, 4, 6, 7]
    assert TIMED_OUT not in first
    assert TIMED_OUT in second
    assert (person.code, paid(site)) == (0, [0, 1, 3, 4, 6, 7])


def test_other_tasks_and_a_few_schedules_are_not_merged():
    site = asyncio.run(site_with(*(customer(n, "pay" if n < 4 else "refund") for n in range(7))))
    for n in range(7):
        fail(site, site.due(1 + n, f"c{n}"))
    person = Person(site.voter, *RUN, "4", "", "", "")
    assert person.screen.count("Was it done? [") == 3
    assert paid(site) == [0, 1, 2, 3]


def test_an_earlier_attempts_error_is_not_hidden_behind_the_last():
    site, run_ids = outage(5, lambda n: TIMED_OUT if n == 3 else REFUSED)
    asyncio.run(site.post("/v1/rerun", {"run_id": run_ids[3]}))
    fail(site, run_ids[3])
    screen = Person(site.voter, *RUN, "4", "").screen
    assert f"oldest first:\n  | {TIMED_OUT}\n  | {REFUSED}" in screen.partition("Type 4")[2]
    assert paid(site) == [0, 1, 2, 4]


@pytest.mark.parametrize("usual_first_error", [REFUSED, "gaierror: the bank's name is not known"])
def test_jobs_are_also_grouped_by_the_errors_of_every_attempt(usual_first_error):
    site = asyncio.run(site_with())
    for n in range(6):
        job = {"namespace": "demo", "id": f"m{n}", "call": {"task": "mail"}, "retry": {"attempts": 1}}
        run_id = asyncio.run(site.post("/v1/jobs", job))["run_id"]
        fail(site, run_id, TIMED_OUT if n < 2 else usual_first_error)
        asyncio.run(site.post("/v1/rerun", {"run_id": run_id}))
        fail(site, run_id)
    assert TIMED_OUT in Person(site.voter, *RUN, "4", "").screen.partition("Type 4")[2]
    assert sorted(name for name, _ in site.work()) == ["job:m2", "job:m3", "job:m4", "job:m5"]


@pytest.mark.parametrize("manual_run_succeeds", [True, False])
def test_work_that_a_manual_run_may_have_done_is_asked_about_by_itself(manual_run_succeeds):
    site, _ = outage(6)
    site.clock.now_ms += 1_000
    for name in ("c1", "c4"):
        manual = asyncio.run(site.named("/v1/trigger", name))["run_id"]
        site.succeed(manual) if manual_run_succeeds else fail(site, manual)
    alone = 2 if manual_run_succeeds else 4
    after_group = Person(site.voter, *RUN, "4", *[""] * alone).screen.partition("Type 4")[2]
    assert after_group.count("Was it done? [") == alone
    assert "Manual run" in after_group
    assert paid(site) == [0, 2, 3, 5]


def test_idempotent_schedules_do_not_share_a_question_with_the_others():
    site = asyncio.run(site_with(*(customer(n, idempotent=n < 3, retry={"attempts": 1}) for n in range(5))))
    for n in range(5):
        fail(site, site.due(1, f"c{n}"))
    assert "a repeat is safe" in Person(site.voter, *RUN, "3", "").screen.partition("Type 3")[0]
    assert paid(site) == [0, 1, 2]


def test_one_caution_covers_the_edit_of_every_schedule():
    site, _ = outage(5)
    asyncio.run(
        site.apply(*(customer(n, call={"task": "pay", "args": {"customer": n, "bank": "new"}}) for n in range(5)))
    )
    assert Person(site.voter, "").screen.count("`fencepost show demo/") == 1


@pytest.mark.parametrize("is_last_moment", [False, True])
def test_a_groups_answer_does_not_run_a_schedule_that_was_paid_by_hand_meanwhile(is_last_moment):
    site, _ = outage(5)

    def colleague():
        site.succeed(asyncio.run(site.named("/v1/trigger", "c2"))["run_id"])

    if is_last_moment:
        person = Person(site.voter, *RUN, "5", "", intercept=before_first_change(colleague))
    else:
        person = Person(site.voter, colleague, *RUN, "5", "", "")
    assert "Manual run" in person.screen.partition("Your answer was not used")[2]
    assert paid(site) == ([0, 1, 3, 4] if is_last_moment else [])


@pytest.mark.parametrize("required", [True, False])
def test_a_released_run_is_asked_about_without_listing_the_outage(required):
    site, _ = outage(2)
    asyncio.run(site.apply(customer(2, required=required, on_unknown="release")))
    site.live.commit(LoseOp(run_id=site.launch(site.due(2, "c2")), attempt=1, why="worker_out_of_contact"))
    requests, before_question = [], []
    person = Person(site.voter, lambda: before_question.extend(requests), "q", intercept=recorder(requests))
    assert "Has it stopped?" in person.screen
    assert not any("outstanding=" in each.target for each in before_question)


def varied_outage():
    """Customers 0 to 11 have one outstanding failure. The others also have work that is not outstanding."""
    names = [f"c{n}" for n in range(18)]
    site = asyncio.run(site_with(*(customer(n, required=n < 12) for n in range(18))))
    for name in ("c12", "c13", "c14"):
        fail(site, site.due(1, name))
    site.succeed(site.due(2, "c14"))  # so that failure needs no answer
    site.skip(1, 2, name="c15")
    fail(site, asyncio.run(site.named("/v1/trigger", "c16"))["run_id"])
    asyncio.run(site.apply(*(customer(n) for n in (12, 15, 16))))
    for name in names:
        fail(site, site.due(3, name))
    return site


@pytest.mark.parametrize("own", [{}, {"own": RECOVERY}])
def test_failures_that_are_not_outstanding_are_found_too(own):
    summary = Person(varied_outage().voter, *["q"] * (not own), **own).summary
    assert "task pay in demo: 21 runs failed." in summary
    assert "demo/c15: 2 scheduled runs skipped." in summary


@pytest.mark.parametrize("change", [None, "manual run", "failed rerun", "resolution", "edit"])
def test_a_large_group_is_checked_for_changes_by_the_page(monkeypatch, change):
    monkeypatch.setattr(undecided, "ITEMS_PER_REQUEST", 2)
    site, run_ids = outage(6, idempotent=True, retry={"attempts": 1})  # so that no caution shows a new attempt
    requests = []

    def colleague():
        requests.clear()
        if change == "manual run":
            site.succeed(asyncio.run(site.named("/v1/trigger", "c2"))["run_id"])
        elif change == "failed rerun":
            fail(site, asyncio.run(site.post("/v1/rerun", {"run_id": run_ids[2]}))["run_id"])
        elif change == "resolution":
            asyncio.run(site.post("/v1/resolve", {"run_id": run_ids[2], "outcome": "done"}))
        elif change == "edit":
            asyncio.run(site.apply(customer(2, "refund", idempotent=True, retry={"attempts": 1})))

    person = Person(site.voter, colleague, *RUN, "6", *["q"] * bool(change), intercept=recorder(requests))
    read_again = {n for n, run_id in enumerate(run_ids) for each in requests if f"/runs/{run_id}" in each.target}
    assert ("Your answer was not used" in person.screen) == bool(change)
    assert (read_again, paid(site)) == ({2} if change == "resolution" else set(), [] if change else [0, 1, 2, 3, 4, 5])


def failed_jobs(count):
    site = asyncio.run(site_with())
    jobs = [{"namespace": "demo", "id": f"m{n}", "call": {"task": "mail"}} for n in range(count)]
    return site, [fail(site, asyncio.run(site.post("/v1/jobs", job))["run_id"]) for job in jobs]


def test_an_outage_takes_no_request_for_each_job_and_its_progress_counts_each_once(monkeypatch):
    monkeypatch.setattr(session, "PROGRESS_ROWS", 10)
    site, _ = failed_jobs(30)
    requests = []
    person = Person(site.voter, *DONE, "30", intercept=recorder(requests))
    assert re.findall(r"(\d+) \w+ listed", person.screen) == ["10", "20", "30"]
    assert (person.code, len(requests) < 30) == (0, True)


def test_one_answer_covers_the_like_jobs_of_every_page_and_no_later_failure(monkeypatch):
    monkeypatch.setattr(decision_routes, "MAX_JUDGED", 5)
    monkeypatch.setattr(decision_routes, "FOLDED_PER_STEP", 5)
    site, _ = failed_jobs(14)

    def fail_another():
        fail(
            site,
            asyncio.run(site.post("/v1/jobs", {"namespace": "demo", "id": "late", "call": {"task": "mail"}}))["run_id"],
        )

    person = Person(site.voter, fail_another, *RUN, "14")
    assert (len(person.asked()), person.code) == (1, 1)
    assert sorted(name for name, _ in site.work()) == sorted(f"job:m{n}" for n in range(14))


@pytest.mark.parametrize("answer", [RUN, DONE])
def test_an_answer_for_like_jobs_is_not_used_once_the_verdict_on_one_has_changed(answer):
    site, run_ids = failed_jobs(12)
    person = Person(site.voter, lambda: site.finish(run_ids[-1], succeeded=True), *answer, "12", "q")
    assert "Your answer was not used" in person.screen
    assert (site.work(), len(asyncio.run(site.get("/v1/decisions")))) == ([], 12)


def test_a_like_job_that_fails_again_at_the_last_moment_is_not_rerun():
    site, run_ids = failed_jobs(12)

    def colleague():
        fail(site, asyncio.run(site.post("/v1/rerun", {"run_id": run_ids[-1]}))["run_id"])

    Person(site.voter, *RUN, "12", "", intercept=before_first_change(colleague))
    assert sorted(name for name, _ in site.work()) == sorted(f"job:m{n}" for n in range(11))


def test_a_question_reads_no_status():
    def count_statuses(errors):
        site, _ = outage(errors, lambda n: f"{'Bank' * n}Error: declined")
        requests = []
        person = Person(site.voter, *[""] * errors, intercept=recorder(requests))
        assert len(person.asked()) == errors
        return sum(request.target.startswith("/v1/status") for request in requests)

    assert count_statuses(6) == count_statuses(1)


@pytest.mark.parametrize("rerun", [1, 12])
def test_jobs_that_fail_again_during_the_question_leave_their_group(rerun):
    site, run_ids = failed_jobs(30)

    def colleague():
        for run_id in run_ids[-rerun:]:
            fail(site, asyncio.run(site.post("/v1/rerun", {"run_id": run_id}))["run_id"], TIMED_OUT)

    person = Person(site.voter, colleague, *RUN, "30", *RUN, str(30 - rerun), *[""] * (rerun == 1))
    assert "Your answer was not used" in person.screen
    assert sorted(name for name, _ in site.work()) == sorted(f"job:m{n}" for n in range(30 - rerun))
