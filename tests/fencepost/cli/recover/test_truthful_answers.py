"""In `fencepost recover`, a truthful answer neither repeats nor drops work. The tests count launches."""

import asyncio

import pytest

from fencepost.cli.recover.prompts import Kind
from fencepost.cli.recover.session import Scope
from fencepost.cli.terminal import count_rows
from fencepost.client import api
from fencepost.client.rerun_preview import count_errors
from fencepost.errors import InputError
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp, ReportOp
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import run_id as run_id_of
from fencepost.worker.protocol import Accept, Finish
from tests.support import incident
from tests.support.management import RECOVERY
from tests.support.recovering import ATTEST, DONE, RUN, UNNEEDED, Person, press_ctrl_c, render
from tests.support.required import attest, schedule, site_with

ORDER = {"order": {"type": "string", "default": "all"}}


def new_site(*schedules):
    return asyncio.run(site_with(*schedules))


def lose(site, run_id):
    site.live.commit(LoseOp(run_id=run_id, attempt=1, why="worker_out_of_contact"))
    return run_id


def stopped(site, run_id):
    site.report(run_id, Accept, execution_id="x", started_ms=site.clock.now_ms)
    lose(site, run_id)
    site.clock.now_ms += 1_000
    assert attest(site, run_id).kind == "done"
    return run_id


def trigger(site, name="payout", **params):
    site.clock.now_ms += 10
    return asyncio.run(site.named("/v1/trigger", name, **({"params": params} if params else {})))["run_id"]


def pending(site):
    return {run_id for (run_id,) in site.db.execute("SELECT run_id FROM runs WHERE state = 'Pending'")}


def unfinished_load(how):
    """`pay` runs after `load`, and `mail` after `pay`. Only `load` is required."""
    optional = {"required": False}
    site = new_site(
        schedule("load"), schedule("pay", after="load", **optional), schedule("mail", after="pay", **optional)
    )
    if how == "skipped":
        site.skip(1, 1, name="load")
    else:
        stopped(site, site.launch(site.due(1, "load")))
    return site


stopped_or_skipped = pytest.mark.parametrize("how", ["stopped", "skipped"])


@stopped_or_skipped
@pytest.mark.parametrize("scope", [None, "demo/load"])
@pytest.mark.parametrize(("answers", "launched"), [(RUN, ["pay", "mail"]), ((*DONE, *RUN), ["mail"])])
def test_the_dependants_of_work_that_is_done_are_asked_about(how, scope, answers, launched):
    site = unfinished_load(how)
    assert Person(site.voter, *DONE, *answers, scope=scope).code == 0
    assert [name for name, _ in site.work()] == launched


def test_a_dependant_is_asked_about_even_if_the_done_work_is_not_the_latest():
    site = new_site(schedule("load"), schedule("pay", after="load", required=False))
    site.fail(site.due(1, "load"))
    newer = site.fail(site.due(2, "load"))
    asyncio.run(site.post("/v1/resolve", {"run_id": newer, "outcome": "not_needed"}))
    assert Person(site.voter, *DONE, *RUN, scope="demo/load").code == 0
    assert site.work() == [("pay", 1)]


@stopped_or_skipped
@pytest.mark.parametrize("ending", ["", "q", press_ctrl_c])
def test_a_dependant_that_gets_no_answer_is_listed_and_asked_about_next_time(how, ending):
    site = unfinished_load(how)
    person = Person(site.voter, *DONE, ending, scope="demo/load")
    assert person.code != 0
    assert "demo/pay" in person.summary
    assert "`fencepost recover demo/load`" in person.summary
    assert Person(site.voter, *RUN, scope="demo/load").code == 0
    assert [name for name, _ in site.work()] == ["pay", "mail"]


def test_recovery_staff_are_told_of_a_dependant_that_they_cannot_run():
    person = Person(unfinished_load("stopped").voter, *DONE, own=RECOVERY, scope="demo/load")
    assert person.code == 1
    assert "- demo/pay" in person.summary


def test_only_the_dependants_of_the_occurrences_that_were_done_are_asked_about():
    site = new_site(schedule("load"), schedule("pay", after="load", required=False))
    site.skip(1, 3, name="load")
    assert Person(site.voter, "s", "2", *DONE, *UNNEEDED, "2", *RUN, scope="demo/load").code == 0
    assert site.work() == [("pay", 2)]


@pytest.mark.parametrize("names", [("payout", "ledger"), ("a", "b")])
def test_an_upstreams_skips_are_asked_about_before_its_dependants(names):
    upstream, dependant = names
    site = new_site(schedule(upstream, overlap="skip"), schedule(dependant, after=upstream))
    lose(site, site.launch(site.due(1, upstream)))
    for minute in (2, 3):
        site.due(minute, upstream)
    person = Person(site.voter, *ATTEST, *DONE, *RUN, "2", *RUN)
    assert [name for name, _ in person.asked()] == [f"demo/{each}" for each in (upstream, upstream, dependant)]
    assert person.code == 0
    assert sorted(site.work()) == sorted([(upstream, 2), (upstream, 3), *((dependant, n) for n in (1, 2, 3))])


def cancelled_refund():
    site = new_site(schedule(params=ORDER, idempotent=False))
    run_id = site.launch(trigger(site, order="701"))
    asyncio.run(site.voter.ask("POST", "/v1/cancel", {"run_id": run_id}, key=site.key(), because="fraud"))
    return site, stopped(site, run_id)


@pytest.mark.parametrize(
    ("wanted", "is_run", "code"), [(("y", "cleared"), True, 0), (("n", "fraud"), False, 0), (("",), False, 1)]
)
def test_cancelled_work_runs_only_if_it_is_still_wanted(wanted, is_run, code):
    site, run_id = cancelled_refund()
    person = Person(site.voter, "r", *wanted)
    before_question = person.screen.partition("Was it done? [")[0]
    assert "Cancelled by " in before_question
    assert '"fraud"' in before_question
    assert person.prompts[1].kind is Kind.STILL_WANTED
    assert (run_id in pending(site), person.code) == (is_run, code)


@stopped_or_skipped
def test_partly_runs_nothing_and_its_advice_finishes_the_work(how):
    site = new_site()
    site.skip(1, 1) if how == "skipped" else stopped(site, site.launch(site.due(1)))
    before = asyncio.run(site.summary())
    person = Person(site.voter, "p", *["the first half"] * (how != "skipped"))
    assert (person.code, pending(site), asyncio.run(site.summary())) == (1, set(), before)
    command = person.summary.partition("is partly done")[2].split("`")[1]
    assert asyncio.run(site.cli(command.replace("TEXT", "finished"))).code == 0
    assert asyncio.run(site.items()) == []


def test_a_bulk_preview_shows_the_errors_of_earlier_attempts():
    site = new_site()
    for minute, first_error in ((1, "timed out"), (2, "refused")):
        run_id = site.due(minute)
        for error in (first_error, "refused"):
            asyncio.run(site.send("/v1/rerun", {"run_id": run_id}))
            site.report(
                site.launch(run_id), succeeded=False, reason="exit", exit_code=1, ended_ms=site.clock.now_ms, tail=error
            )
    matches = incident.client(site.voter).read(api.matches(action="rerun")).value.matches
    assert sorted(group.text for group in count_errors(matches)) == ["refused", "timed out; then: refused"]


@stopped_or_skipped
@pytest.mark.parametrize(("order", "is_offered"), [("all", False), ("702", True)])
def test_run_is_not_offered_while_a_manual_run_has_the_same_parameters(how, order, is_offered):
    site = new_site(schedule(params=ORDER))
    site.skip(1, 1) if how == "skipped" else stopped(site, site.launch(site.due(1)))
    site.launch(trigger(site, order=order))
    person = Person(site.voter, "")
    assert ("run" in person.prompts[0].choices) == is_offered
    assert f'has order="{order}"' in person.screen


def test_the_unfinished_run_is_found_behind_the_successes_that_a_caution_names():
    site = new_site(schedule(params=ORDER))
    stopped(site, site.launch(trigger(site, order="701")))
    for order in "abcdef":
        site.succeed(trigger(site, order=order))
    twin = site.launch(trigger(site, order="701"))
    person = Person(site.voter, "")
    assert "run" not in person.prompts[0].choices
    assert f"Run {twin} has the same parameters" in person.screen


def test_an_upstream_is_not_run_while_a_manual_run_does_its_dependants_work():
    site = unfinished_load("stopped")
    site.launch(trigger(site, "pay"))
    assert "run" not in Person(site.voter, "").prompts[0].choices


def test_waiting_for_the_manual_run_shows_its_result():
    site = new_site()
    stopped(site, site.launch(site.due(1)))
    manual = site.launch(trigger(site))
    person = Person(site.voter, "w", *DONE, meanwhile=lambda: site.finish(manual, succeeded=True))
    assert ["run" in choices for _, choices in person.asked()] == [False, False]
    assert "It succeeded" in person.screen
    assert (person.code, pending(site)) == (0, set())


def test_one_answer_does_not_run_the_same_manual_work_twice():
    site = new_site(schedule(params=ORDER))
    first, *_ = (site.fail(trigger(site, order="701")) for _ in range(4))
    person = Person(site.voter, "e", *RUN, "", "", "")
    assert ["run" in choices for _, choices in person.asked()] == [False, True, False, False, False]
    assert pending(site) == {first}


@pytest.mark.parametrize(
    ("typed", "questions"), [(("cancel",), 1), (("oops", "cancel", ""), 2), (("oops", "y", ""), 2), (("oops", ""), 1)]
)
def test_a_slip_on_run_launches_nothing(typed, questions):
    site = new_site()
    stopped(site, site.launch(site.due(1)))
    person = Person(site.voter, "r", *typed, confirms=False)
    assert (len(person.asked()), pending(site)) == (questions, set())


def test_only_a_launch_that_has_a_caution_is_confirmed():
    site = new_site()
    stopped(site, site.launch(site.due(1)))
    site.skip(5, 5)
    assert Person(site.voter, *RUN, "run", *RUN, confirms=False).code == 0
    assert site.work() == [("payout", 1), ("payout", 5)]


def noisy_failure():
    site = new_site(schedule(params=ORDER))
    tail = "\n".join(f"line {n} of the output" for n in range(30))
    site.report(
        site.launch(site.due(1)), succeeded=False, reason="exit", exit_code=1, ended_ms=site.clock.now_ms, tail=tail
    )
    site.succeed(trigger(site, order="702"))
    return site


def skip_behind_a_lost_run():
    site = new_site(schedule(overlap="skip"))
    run_id = site.launch(site.due(1))
    site.due(2)
    asyncio.run(site.post("/v1/resolve", {"run_id": stopped(site, run_id), "outcome": "done"}))
    return site


@pytest.mark.parametrize(
    "build", [noisy_failure, skip_behind_a_lost_run, lambda: cancelled_refund()[0], lambda: unfinished_load("stopped")]
)
def test_the_question_for_one_run_fits_80_by_24_with_every_caution(build):
    site = build()
    (short,), (full,) = Person(site.voter, "q", rows=24).questions, Person(site.voter, "q").questions
    assert count_rows(render(short).lstrip("\n"), 80) <= 24
    cautions = [each for each in full if each.startswith("- ")]
    assert cautions
    assert set(cautions) <= set(short)


def daily_payout(**settings):
    """Return a site whose payout is due at minute 360, once per day, and is followed by a ledger."""
    payout = schedule(cron="0 6 * * *", once={"id": "pay", "per": "day"}, params=ORDER, **settings)
    return new_site(payout, schedule("ledger", after="payout", required=False))


@pytest.mark.parametrize(("answers", "launched"), [(RUN, ["payout", "ledger"]), ((*DONE, *RUN), ["ledger"])])
@stopped_or_skipped
def test_under_once_a_period_and_its_dependant_run_once(how, answers, launched):
    site = daily_payout()
    site.skip(360, 360) if how == "skipped" else stopped(site, site.launch(site.due(360)))
    assert Person(site.voter, *answers, scope="demo/payout").code == 0
    assert [name for name, _ in site.work()] == launched
    assert asyncio.run(site.items()) == []


def test_under_once_the_holder_is_not_rerun_while_a_forced_run_pays():
    site = daily_payout()
    stopped(site, site.launch(site.due(360)))
    site.launch(asyncio.run(site.named("/v1/trigger", force=True))["run_id"])
    assert "run" not in Person(site.voter, "").prompts[0].choices


@pytest.mark.parametrize("scope", [None, "demo/payout"])
@pytest.mark.parametrize("was_done", [True, False])
def test_under_once_the_dependant_of_a_lost_manual_holder_is_asked_about(scope, was_done):
    site = daily_payout()
    manual = stopped(site, site.launch(trigger(site)))
    site.due(360)
    if not was_done:
        Person(site.voter, *RUN)
        site.succeed(manual)
    assert Person(site.voter, *DONE * was_done, *RUN, scope=scope).code == 0
    assert site.work() == [("ledger", 360)]


def test_a_namespace_can_be_an_option():
    assert Scope.parse(None, "demo") == Scope.parse("demo")
    assert Scope.parse("demo/pay", "demo") == Scope.parse("demo/pay")
    for scope, namespace in (("shop/pay", "demo"), (None, "demo/pay"), (None, "")):
        with pytest.raises(InputError):
            Scope.parse(scope, namespace)


def loads_with_a_manual_payout(count):
    """Each load has failed, and a colleague has triggered `pay` since."""
    site, loads = new_site(schedule("load"), schedule("pay", after="load", required=False)), set()
    for minute in range(1, count + 1):
        site.fail(run_id := site.due(minute, "load"))
        loads.add(run_id)
    site.succeed(trigger(site, "pay"))
    return site, loads


@pytest.mark.parametrize(
    ("answers", "runs_load"), [(("r", *RUN), True), (("r", "p"), False), (("r", ""), False), (("r", "d", ""), False)]
)
def test_a_rerun_waits_for_the_answer_on_a_dependant_that_a_manual_run_may_have_done(answers, runs_load):
    site, loads = loads_with_a_manual_payout(1)
    person = Person(site.voter, *answers)
    assert person.asked()[1] == ("demo/pay", ["done", "run", "partly"])
    assert pending(site) == (loads if runs_load else set())
    assert ("demo/pay, due" in person.summary) == ("p" in answers)


def test_a_group_is_asked_once_about_a_dependant_that_a_manual_run_may_have_done():
    site, loads = loads_with_a_manual_payout(4)
    person = Person(site.voter, "r", *RUN, "4")
    assert person.asked()[1] == ("demo/pay", ["run", "each"])
    assert pending(site) == loads


def test_a_dependant_is_not_asked_about_work_that_was_done_before_it_existed():
    site = new_site(schedule("load"))
    stopped(site, site.launch(site.due(1, "load")))
    Person(site.voter, *DONE)
    site.clock.now_ms += 60_000
    asyncio.run(site.post("/v1/apply", {"schedules": [schedule("pay", after="load", required=False)]}))
    assert Person(site.voter).code == 0


@pytest.mark.parametrize("later_day", [False, True])
def test_a_failed_manual_run_is_asked_about_while_it_holds_the_period_of_a_skip(later_day):
    optional = {"required": False}
    payout = schedule(after="load", once={"id": "pay", "per": "day"}, **optional)
    site = new_site(schedule("load", cron="0 6 * * *", **optional), payout)
    site.fail(site.due(360, "load"))
    manual = site.fail(trigger(site))
    Person(site.voter, *DONE, "", scope="demo/load")
    if later_day:  # whose success clears the failure from the status
        site.due(360 + 1_440, "load")
        site.work()
    Person(site.voter, *RUN, "")
    assert pending(site) == {manual}
    site.succeed(manual)
    assert Person(site.voter).code == 0


def test_a_released_run_is_asked_about_while_an_outstanding_dependant_waits_for_it():
    load = schedule("load", required=False, on_unknown="release")
    site = new_site(load, schedule("pay", after="load", required=False), schedule("mail", after="pay"))
    lose(site, site.launch(site.due(1, "load")))
    site.due(3, "load")
    site.work()
    assert Person(site.voter, *ATTEST, *RUN).code == 0
    assert site.work() == [("load", 1), ("pay", 1), ("mail", 1)]


def test_what_a_stuck_cancellation_blocked_is_asked_about_after_its_worker_returns():
    site = new_site(schedule(required=False, overlap="skip"))
    run_id = site.launch(site.due(1))
    site.report(run_id, Accept, execution_id="x", started_ms=site.clock.now_ms)
    asyncio.run(site.post("/v1/cancel", {"run_id": run_id}))
    lose(site, run_id)
    site.due(2)
    site.finish(run_id, succeeded=True)
    assert Person(site.voter, *RUN).code == 0
    assert site.work() == [("payout", 2)]


def test_a_dependant_that_is_partly_done_is_not_asked_about_again_or_counted_twice():
    site = new_site(schedule("load"), schedule("pay", after="load"))
    site.fail(site.due(1, "load"))
    site.succeed(trigger(site, "pay"))
    person = Person(site.voter, "r", "p")
    assert [name for name, _ in person.asked()] == ["demo/load", "demo/pay"]
    assert "is partly done" in person.summary
    assert "run skipped" not in person.summary
    assert not pending(site)


@pytest.mark.parametrize(("answers", "launches"), [(DONE, 0), (UNNEEDED, 0), (RUN, 1)])
def test_a_resolution_that_a_worker_has_contradicted_is_asked_about(answers, launches):
    site = new_site()
    run_id = stopped(site, site.launch(site.due(1)))
    asyncio.run(site.post("/v1/resolve", {"run_id": run_id, "outcome": "done"}))
    site.finish(run_id, succeeded=False)
    assert "1 resolution contradicted by a worker" in Person(site.voter, "").summary
    person = Person(site.voter, *answers)
    assert "its worker has since reported that it failed" in person.screen.partition("Was it done? [")[0]
    assert (person.code, len(site.work())) == (0, launches)
    assert not asyncio.run(site.get("/v1/status"))["contradicted"]


@pytest.mark.parametrize("answers", [DONE, UNNEEDED])
def test_a_contradicted_skip_is_resolved_again_and_cannot_be_run(answers):
    site = new_site()
    site.clock.now_ms = site.at_ms(1) + 1_000
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "the voters are gone"))
    site.live.machine.clear_caches()
    site.due(2)
    asyncio.run(site.named("/v1/resolve/range", **{"from": site.at(1), "to": site.at(1), "outcome": "not_needed"}))
    lost = run_id_of(queries.head(site.db).cluster_id, site.row().schedule_id, site.at(1), site.at_ms(1))
    report = Finish(run_id=lost, attempt=1, incarnation="a", ledger="l", succeeded=True, ended_ms=site.at_ms(1))
    site.live.commit(ReportOp("w1", report))
    person = Person(site.voter, *answers)
    assert "its worker has since reported that it succeeded" in person.screen
    assert "run" not in person.asked()[0][1]
    assert not asyncio.run(site.get("/v1/status"))["contradicted"]
