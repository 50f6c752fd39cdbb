"""`fencepost recover` asks what to do with finished runs and skipped occurrences. The tests count launches."""

import asyncio

import pytest

from fencepost.cli.recover.prompts import Kind
from fencepost.client.messages import ResponseLost
from fencepost.errors import Failure, InputError
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops import Acquire
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.workers.registry import WorkerContact
from fencepost.worker.protocol import Accept
from tests.support.management import TENANT
from tests.support.recovering import (
    ATTEST,
    DONE,
    RUN,
    UNNEEDED,
    Person,
    before_first_change,
    is_change,
    press_ctrl_c,
    problems_of_work,
    render,
)
from tests.support.required import BANK, attest, chain, schedule, site_with


def new_site(*schedules, **more):
    return asyncio.run(site_with(*schedules, **more))


def lost_payout(overlap="skip", **settings):
    """The run of minute 1 is Unknown, and minutes 2 to 4 were skipped for it."""
    site = new_site(schedule(overlap=overlap, **settings))
    run_id = site.launch(site.due(1))
    site.live.commit(LoseOp(run_id=run_id, attempt=1, why="worker_out_of_contact"))
    for minute in (2, 3, 4):
        site.due(minute)
    return site, run_id


def failed_mails(errors, reason="raised"):
    site = new_site()
    for n, error in enumerate(errors):
        job = {"namespace": "demo", "id": f"m{n}", "call": {"task": "mail", "args": {"to": n}}, "idempotent": False}
        run_id = asyncio.run(site.post("/v1/jobs", job))["run_id"]
        site.report(site.launch(run_id), Accept, execution_id="process 1", started_ms=site.clock.now_ms)
        site.clock.now_ms += 1_000 + 100 * n
        site.report(run_id, succeeded=False, reason=reason, exit_code=None, ended_ms=site.clock.now_ms, tail=error)
    return site


def minutes(site):
    return sorted(minute for _, minute in site.work())


def mails(site):
    return sorted(int(name.removeprefix("job:m")) for name, _ in site.work())


def outcomes(site):
    return [row["resolution"]["outcome"] for row in asyncio.run(site.get("/v1/runs")) if "resolution" in row]


def race(site, colleague, answers, *more, is_last_moment):
    """Answer while a colleague acts: when the question is on the screen, or just before the request arrives."""
    if is_last_moment:
        return Person(site.voter, *answers, *more, intercept=before_first_change(colleague))
    return Person(site.voter, colleague, *answers, *more)


at_either_moment = pytest.mark.parametrize("is_last_moment", [False, True])


@pytest.mark.parametrize("required", [True, False])
@pytest.mark.parametrize(("answer", "launched"), [(RUN, [1, 2, 3, 4]), (DONE, [2, 3, 4]), (UNNEEDED, [2, 3, 4])])
def test_a_lost_run_and_its_skips_reach_a_clean_status(required, answer, launched):
    site, _ = lost_payout(required=required)
    assert Person(site.voter, *ATTEST, *answer, *RUN, "3").code == 0
    assert Person(site.voter).code == 0
    assert minutes(site) == launched
    assert not problems_of_work(site)


def test_the_printed_commands_undo_each_resolution_and_the_summary_has_none():
    site, run_id = lost_payout()
    attest(site, run_id)
    person = Person(site.voter, *DONE, "s", "2", *UNNEEDED, "")
    assert sorted(outcomes(site)) == ["done", "not_needed"]
    assert "fencepost resolve" not in person.summary
    assert [asyncio.run(site.cli(each.replace("TEXT", "slip"))).code for each in person.commands] == [0, 0]
    assert (minutes(site), outcomes(site)) == ([], [])


@pytest.mark.parametrize("count", [4, 11])
def test_the_printed_commands_undo_the_resolution_of_a_group(count):
    site = failed_mails(["down"] * count)
    person = Person(site.voter, *DONE, str(count))
    assert outcomes(site) == ["done"] * count
    for command in person.commands:
        assert asyncio.run(site.cli(command.replace("TEXT", "slip").removesuffix(" --dry-run"))).code == 0
    assert (mails(site), outcomes(site)) == ([], [])


STEPS = (ATTEST, RUN, (*RUN, "3"))


def answers_of(steps):
    return [answer for step in steps for answer in step]


@pytest.mark.parametrize("required", [True, False])
@pytest.mark.parametrize("step", range(len(STEPS)))
@pytest.mark.parametrize("fault", ["ctrl-c at the question", "ctrl-c after sending", "lost request", "lost reply"])
def test_the_next_call_continues_after_any_interruption(required, step, fault):
    site, _ = lost_payout(required=required)
    changes = []

    def intercept(request, send):
        changes.extend(filter(is_change, [request]))
        if len(changes) <= step:
            return send(request)
        if fault != "lost request":
            send(request)
        raise KeyboardInterrupt if fault == "ctrl-c after sending" else ResponseLost("connection reset")

    answers = answers_of(STEPS[: step + 1])
    if fault == "ctrl-c at the question":
        answers[-1] = press_ctrl_c
    first = Person(site.voter, *answers, intercept=intercept)
    assert first.code == (130 if "ctrl-c" in fault else 3)
    assert ("may have taken effect" in first.summary) == (fault != "ctrl-c at the question")
    launched = minutes(site)
    took_effect = fault in {"ctrl-c after sending", "lost reply"}
    assert Person(site.voter, *answers_of(STEPS[step + took_effect :])).code == 0
    assert launched + minutes(site) == [1, 2, 3, 4]


def test_skips_wait_until_their_blocker_is_confirmed_as_stopped():
    site, _ = lost_payout()
    assert "3 scheduled runs skipped" in Person(site.voter, "").summary


def test_skips_are_offered_after_a_restarted_worker_settled_the_run():
    site, run_id = lost_payout(required=False)
    site.finish(run_id, succeeded=True)
    Person(site.voter, *RUN, "3")
    assert minutes(site) == [2, 3, 4]


def test_ordinary_overlaps_and_failures_before_a_success_are_no_questions():
    site = new_site(schedule(required=False, overlap="skip"))
    site.fail(site.due(1))
    slow = site.launch(site.due(2))
    site.due(3)
    site.finish(slow, succeeded=True)
    assert Person(site.voter).code == 0


def test_a_failure_behind_a_successful_rerun_is_still_asked_about():
    site = new_site(schedule(required=False))
    site.fail(site.due(1))
    site.fail(site.due(2))
    assert Person(site.voter, "", *RUN).code == 1
    assert minutes(site) == [2]
    assert Person(site.voter, *DONE).code == 0
    assert not problems_of_work(site)


def test_a_few_runs_that_may_have_had_an_effect_get_a_question_each():
    site = failed_mails(["down"] * 3)
    Person(site.voter, *RUN, *DONE, *RUN)
    assert (mails(site), outcomes(site)) == ([0, 2], ["done"])


def test_a_few_runs_that_are_safe_to_repeat_take_one_question():
    site = new_site(schedule(idempotent=True, retry={"attempts": 1}))
    for minute in (1, 2):
        site.fail(site.due(minute))
    assert len(Person(site.voter, *RUN, "2").asked()) == 1
    assert minutes(site) == [1, 2]


@pytest.mark.parametrize(("asks_for_help", "menus"), [((), 1), (("?",), 2)])
def test_the_menu_is_printed_once_and_again_on_request(asks_for_help, menus):
    site = failed_mails(["down", "no user", "too large"])
    person = Person(site.voter, *DONE, *asks_for_help, *RUN, *UNNEEDED)
    assert (person.screen.count("  d  done:"), len(mails(site)), person.code) == (menus, 1, 0)


def test_no_is_not_taken_for_not_needed():
    site = new_site()
    site.fail(site.due(1))
    Person(site.voter, "n", "no", "")
    assert (minutes(site), outcomes(site)) == ([], [])


@pytest.mark.parametrize(("answer", "is_last_moment"), [(RUN, False), (RUN, True), (DONE, False)])
def test_an_answer_is_not_used_for_a_later_attempt(answer, is_last_moment):
    site = new_site(schedule(idempotent=True, retry={"attempts": 1}))  # so that no caution shows the change
    run_id = site.fail(site.due(1))

    def colleague():
        Person(site.voter, *RUN)
        site.fail(run_id)

    assert "Your answer was not used" in race(site, colleague, answer, "", is_last_moment=is_last_moment).screen
    assert (minutes(site), outcomes(site)) == ([], [])


@at_either_moment
@pytest.mark.parametrize("answer", [RUN, UNNEEDED])
@pytest.mark.parametrize("is_skipped", [False, True])
def test_the_outcome_that_a_colleague_recorded_stays(is_last_moment, answer, is_skipped):
    site = new_site()
    site.skip(1, 1) if is_skipped else site.fail(site.due(1))
    person = race(site, lambda: Person(site.voter, *DONE), answer, is_last_moment=is_last_moment)
    assert "Your answer was not used" in person.screen
    assert (minutes(site), outcomes(site)) == ([], ["done"])


@at_either_moment
@pytest.mark.parametrize("is_skipped", [False, True])
def test_a_manual_run_during_the_question_is_shown_before_anything_runs(is_last_moment, is_skipped):
    site = new_site()
    site.skip(1, 1) if is_skipped else site.fail(site.due(1))

    def colleague():
        site.succeed(asyncio.run(site.named("/v1/trigger"))["run_id"])

    person = race(site, colleague, RUN, "", is_last_moment=is_last_moment)
    assert "succeeded at" in person.screen.partition("Your answer was not used")[2]
    assert minutes(site) == []


def test_hundreds_of_failures_take_one_question_for_each_error():
    site = failed_mails([*(f"SMTPError: 451 try <u{n}@example.org> later" for n in range(210)), "SMTPError: no user"])
    person = Person(site.voter, *RUN, "210", *UNNEEDED)
    before_count = person.screen.partition("Type 210")[0]
    assert all(f'mail {{"to": {n}}}' in before_count for n in range(210))
    assert before_count.count("may have run, wholly or in part") == 2
    assert mails(site) == list(range(210))
    assert not problems_of_work(site)


def test_many_groups_are_paged_and_never_merged():
    site = failed_mails([f"Error: {'x' * n}" for n in range(30)])
    person = Person(site.voter, "n", "s", "12", *RUN, "")
    assert [[each.number for each in prompt.subjects] for prompt in person.prompts if prompt.kind is Kind.GROUPS] == [
        list(range(first, first + 10)) for first in (1, 11, 21)
    ]
    assert "29 runs failed" in person.summary
    assert mails(site) == [11]


def test_a_page_of_groups_fits_a_terminal_and_shows_where_long_errors_differ():
    paths = [f"/{verb}/mail" for verb in ("send", "mark-sent", *"abcdefghij")]
    site = failed_mails([f"ConnectionError: {'retries exceeded, ' * 20}{path} {'and so on ' * 20}" for path in paths])
    page = render(Person(site.voter, "", rows=24).questions[0])
    assert [path for path in paths if path in page] == paths[:10]
    assert len(page.splitlines()) <= 24


def test_a_run_of_a_group_can_be_opened_to_read_its_whole_error():
    errors = ["first line\n" + "detail\n" * 20 + f"{'x' * 400} for {n}: last words" for n in range(5)]
    site = failed_mails(errors)
    person = Person(site.voter, "s", "3", "i", *RUN, "", rows=24)
    assert "".join(f"\n  | {line}" for line in errors[2].splitlines()) in person.screen
    assert mails(site) == [2]


def test_the_next_call_keeps_a_run_that_is_partly_done_out_of_its_group():
    site = failed_mails(["down"] * 5)
    earlier = asyncio.run(site.get("/v1/decisions"))
    first = Person(site.voter, "s", "3", "p", "sent to the first recipient", "")
    (partly,) = first.prompts[2].subjects
    second = Person(site.voter, *RUN, "4", "")
    assert mails(site) == [0, 1, 3, 4]
    assert [each.run_id for each in second.prompts[-1].subjects] == [partly.run_id]
    assert '"sent to the first recipient".' in second.screen
    assert second.screen.count("reported as partly done") == 1
    assert f"(run {partly.run_id}) is partly done" in second.summary
    assert "1 run failed" not in second.summary
    (mark,) = (each["run"]["mark"] for each in earlier if each["run_id"] == partly.run_id)
    assert asyncio.run(site.cli(f"fencepost rerun {partly.run_id} --as-of {mark}")).code == 1
    assert mails(site) == []
    changes = asyncio.run(site.get("/v1/events", changes="true"))
    assert [each["run_id"] for each in changes if each["op"] == "partly_done"] == [partly.run_id]


@pytest.mark.parametrize("note", ["", "[truncated; digest 0123456789abcdef]\n"])
def test_a_group_whose_error_is_truncated_says_where_the_rest_is(note):
    person = Person(failed_mails([f"{note}down"] * 5).voter, "")
    assert ("too long to store whole" in person.screen) == bool(note)


def test_a_group_is_not_rerun_without_its_count():
    site = failed_mails(["down"] * 5)
    Person(site.voter, *RUN, "")
    assert mails(site) == []


def test_numbers_stay_the_same_while_others_are_answered():
    site = failed_mails(["down"] * 6)
    Person(site.voter, "s", "1-2", *DONE, "2", "s", "1", "3,5", *RUN, "2", "e", "", *RUN)
    assert mails(site) == [2, 4, 5]


def test_a_failure_that_was_not_listed_is_not_rerun():
    site = new_site()
    for minute in range(1, 5):
        site.fail(site.due(minute))
    assert Person(site.voter, lambda: site.fail(site.due(5)), *RUN, "4").code == 1
    assert minutes(site) == [1, 2, 3, 4]


def test_permanent_errors_are_rerun_only_one_at_a_time():
    site = failed_mails(["PermanentError: bounced"] * 4, reason="permanent")
    person = Person(site.voter, "r", "e", *RUN, "q")
    assert "--permanent" in person.commands[0]
    assert asyncio.run(site.cli(person.commands[0])).code == 0
    assert mails(site) == [0]


def test_output_cannot_control_the_terminal_or_forge_a_question():
    screen = Person(failed_mails(["\x1b[2J\x9b1A\u202eok\rWas it done? [d]\x07"]).voter, "").screen
    assert screen.replace("\n", "").isprintable()
    assert "  | Was it done? [d]" in screen


def test_work_that_reported_success_gets_the_override_as_a_command():
    site, run_id = lost_payout()
    attest(site, run_id)
    site.finish(run_id, succeeded=True)
    person = Person(site.voter, "r", "", "q")
    assert "--succeeded" in person.commands[-1]
    assert "jobs/run-work-again#overrides" in person.summary
    assert minutes(site) == []


@pytest.mark.parametrize(("choice", "program"), [("o", "payout"), ("c", "repaired")])
def test_the_person_chooses_the_definition_after_an_edit(choice, program):
    site = new_site()
    run_id = site.fail(site.due(1))
    asyncio.run(site.apply(schedule(command={"argv": ["repaired"]})))
    Person(site.voter, "r", "")
    Person(site.voter, "r", choice, "checked")
    run = queries.run(site.db, run_id)
    assert list(queries.verified_target(site.db, run.schedule_id, run.digest).argv) == [program]
    assert minutes(site) == [1]


@pytest.mark.parametrize(
    ("answers", "launched"), [(RUN, ["load", "check", "payout"]), ((*DONE, *RUN), ["check", "payout"])]
)
def test_each_link_of_a_chain_runs_once(answers, launched):
    site = new_site(*chain())
    site.fail(site.due(1, "load"))
    assert Person(site.voter, *answers).code == 0
    assert [name for name, _ in site.work()] == launched
    assert not problems_of_work(site)


def test_a_backfill_covers_nothing_between_the_listed_ranges():
    site = new_site()
    site.skip(1, 2)
    site.succeed(site.due(4))
    site.skip(6, 7)
    Person(site.voter, *RUN, "4")
    assert minutes(site) == [1, 2, 6, 7]


def test_a_range_that_is_too_long_for_one_backfill_takes_two_questions():
    site = new_site()
    site.skip(1, 5_000)
    assert Person(site.voter, "s", "500", *RUN, *UNNEEDED, "499", *UNNEEDED, "4500").code == 0
    assert minutes(site) == [500]


def test_a_frozen_cluster_explains_why_skips_cannot_run():
    site = new_site()
    site.skip(1, 2)
    asyncio.run(site.post("/v1/freeze", {}))
    assert "cannot be run from here" in Person(site.voter, "r", "").summary


def test_a_webhook_is_redelivered():
    site = new_site(schedule(webhook={"endpoint": "bank"}, retry={"attempts": 1}), endpoints=[BANK])
    site.fail(site.due(1))
    assert Person(site.voter, *RUN).code == 0
    assert minutes(site) == [1]


def test_a_released_run_is_asked_about_while_it_is_outstanding():
    site = new_site(schedule(on_unknown="release"))
    site.live.commit(LoseOp(run_id=site.launch(site.due(1)), attempt=1, why="worker_out_of_contact"))
    site.succeed(site.due(3))
    assert Person(site.voter, *ATTEST, *DONE).code == 0
    assert not problems_of_work(site)


@pytest.mark.parametrize("scope", ["dmeo", "demo/pyout", "demo/m0", "Demo", "", "demo/", "demo/job:m0"])
def test_a_mistyped_scope_is_an_error_and_not_an_empty_list(scope):
    with pytest.raises((Failure, InputError)):
        Person(failed_mails(["down"]).voter, scope=scope)


def test_what_a_full_queue_dropped_behind_a_lost_run_is_offered():
    site, _ = lost_payout(required=False, overlap="queue_one")
    assert Person(site.voter, *ATTEST, *DONE, *RUN, "2").code == 0
    assert minutes(site) == [2, 3, 4]


def test_manual_runs_of_one_schedule_are_rerun_together_with_their_parameters():
    site = new_site(schedule(params={"region": {"type": "string", "default": "eu"}}))
    for region in "abcd":
        site.fail(asyncio.run(site.named("/v1/trigger", params={"region": region}))["run_id"])
        site.clock.now_ms += 1_000
    assert 'region="c"' in Person(site.voter, *RUN, "3", "").screen  # the last has other cautions
    assert sorted(row["state"] for row in asyncio.run(site.get("/v1/runs"))) == ["Failed", *["Pending"] * 3]


def test_work_from_before_a_restore_gets_the_override_as_a_command():
    site = new_site()
    site.fail(site.due(1))
    site.skip(2, 3)
    restore(site.db, Restore(2, site.clock.now_ms + 1_000, "olga", "the voters are gone", site.live.version))
    site.live.machine.clear_caches()
    site.clock.now_ms += 2_000
    site.live.commit(Acquire("node1"))
    person = Person(site.voter, "r", "", "r", "")
    assert [each.split()[1] for each in person.commands[-2:] if "--force" in each] == ["rerun", "backfill"]
    assert "disaster-recovery" in person.summary
    assert minutes(site) == []


def test_a_credential_for_one_namespace_recovers_its_work():
    site, _ = lost_payout()
    assert Person(site.voter, *answers_of(STEPS), own=TENANT).code == 0
    assert minutes(site) == [1, 2, 3, 4]


def test_work_of_a_deleted_schedule_can_be_resolved_but_not_run():
    site = new_site()
    site.fail(site.due(1))
    site.skip(2, 3)
    asyncio.run(site.named("/v1/delete"))
    person = Person(site.voter, "", "")
    assert "Its schedule was deleted" in person.summary
    assert ["run" in each.choices for each in person.prompts] == [False, False]
    assert Person(site.voter, *UNNEEDED, *UNNEEDED, "2").code == 0
    assert not problems_of_work(site)


def test_a_colleagues_part_of_a_range_is_kept():
    site = new_site()
    site.skip(1, 3)
    race(site, lambda: Person(site.voter, "s", "2", *DONE, ""), (*UNNEEDED, "3"), is_last_moment=True)
    assert set(outcomes(site)) == {"done", "not_needed"}


def test_the_run_that_caused_skips_is_described_as_work_for_another_time():
    site, run_id = lost_payout()
    question = Person(site.voter, *ATTEST, *DONE, "").screen.partition("What was skipped")[2]
    assert question.index(f"Overlapping run {run_id}") < question.index(f"Run {run_id} was for another time")
    assert ("not started" in question, "may have run" in question, "Quiesced" in question) == (True, True, False)


def test_a_large_group_is_sorted_and_offers_a_trial():
    site = new_site()
    for n in range(12, 0, -1):
        job = {"namespace": "demo", "id": f"m{n}", "call": {"task": "mail"}, "retry": {"attempts": 1}}
        site.fail(asyncio.run(site.post("/v1/jobs", job))["run_id"])
        site.clock.now_ms += 1_000
    screen = Person(site.voter, "s", "2", *RUN, "").screen
    assert screen.index("one to try") < screen.index("Were these 12")
    assert mails(site) == [2]


def test_the_summary_tells_a_failed_rerun_from_an_unanswered_failure():
    site = new_site()
    first = site.fail(site.due(1))
    site.fail(site.due(2))
    summary = Person(site.voter, *RUN, lambda: site.fail(first), "").summary
    assert "1 run failed again after your rerun." in summary
    assert "1 run failed." in summary


def test_the_summary_does_not_report_a_failure_of_a_rerun_that_never_started():
    site = new_site()
    first = site.fail(site.due(1))
    site.fail(site.due(2))
    summary = Person(site.voter, *RUN, lambda: asyncio.run(site.post("/v1/cancel", {"run_id": first})), "").summary
    assert len(queries.attempts(site.db, first)) == 1
    assert "1 run failed, and your rerun did not start." in summary


def test_a_question_fits_the_key_on_a_line_and_warns_about_an_empty_reason():
    site = new_site()
    run = asyncio.run(site.get(f"/v1/runs/{site.fail(site.due(1))}"))
    screen = Person(site.voter, "d", "").screen
    assert f"    {run['idempotency_key']}" in screen.splitlines()
    assert "an empty line discards your answer.\nHow do you know" in screen


@pytest.mark.parametrize("required", [True, False])
def test_a_waiting_rerun_is_listed_although_nothing_awaits_a_decision(required):
    site = new_site(schedule(required=required))
    site.fail(site.due(1))
    for person in (Person(site.voter, *RUN), Person(site.voter)):
        assert person.code == 0
        assert "demo/payout: 1 run waiting to start.\n`fencepost status`" in person.summary
    site.work()
    assert "unfinished" not in Person(site.voter).summary


@pytest.mark.parametrize("is_skipped", [False, True])
@pytest.mark.parametrize(("succeeds", "result"), [(True, "succeeded."), (False, "did not succeed, and is Failed.")])
def test_the_result_of_a_trial_precedes_the_question_about_the_rest(is_skipped, succeeds, result):
    site = new_site() if is_skipped else failed_mails(["SMTPError"] * 4)
    if is_skipped:
        site.skip(1, 4)

    def finish_trial():
        ((run_id,),) = site.db.execute("SELECT run_id FROM runs WHERE state = 'Pending'")
        site.finish(site.launch(run_id), succeeded=succeeds)

    screen = Person(site.voter, "s", "1", *RUN, "", meanwhile=finish_trial).screen
    assert screen.index("Queued to run") < screen.index(result) < screen.index("Were these 3 done?")


@pytest.mark.parametrize("state", ["Unknown", "Quiesced"])
def test_a_lost_trial_is_not_reported_as_unsuccessful(state):
    site = new_site()
    site.skip(1, 4)

    def lose_trial():
        ((run_id,),) = site.db.execute("SELECT run_id FROM runs WHERE state = 'Pending'")
        site.live.commit(LoseOp(run_id=site.launch(run_id), attempt=1, why="worker_out_of_contact"))
        if state == "Quiesced":
            site.clock.now_ms = site.at_ms(6)  # its permit has expired
            attest(site, run_id)

    screen = Person(site.voter, "s", "1", *RUN, "", meanwhile=lose_trial).screen
    assert "did not succeed" not in screen
    assert f"is {state}, so its work may have been done." in " ".join(screen.split())


def test_a_person_can_wait_for_a_slow_trial():
    site = failed_mails(["SMTPError"] * 12)
    screen = Person(site.voter, "s", "1", *RUN, site.work, "w", *RUN, "11").screen
    assert screen.index("has no result yet") < screen.index("succeeded.") < screen.index("Type 11")
    assert mails(site) == list(range(1, 12))


@pytest.mark.parametrize("is_skipped", [False, True])
@pytest.mark.parametrize(("silences_s", "is_warned"), [([], True), ([3_600], True), ([1], False)])
def test_a_missing_worker_is_reported_before_the_question(monkeypatch, is_skipped, silences_s, is_warned):
    site = new_site()
    site.skip(1, 1) if is_skipped else site.fail(site.due(1))
    site.voter.management.timing["contact_s"] = 30.0
    monkeypatch.setattr(site.live, "workers", lambda: [WorkerContact("w1", "a", each) for each in silences_s])
    before_prompt = Person(site.voter, "").screen.partition("Was it done? [")[0]
    assert ("No worker in pool default is ready" in before_prompt) == is_warned
