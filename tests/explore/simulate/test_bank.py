"""The bank's saved plans contain the retries that they are named for. `test_product.py` requires that they pass."""

from pathlib import Path

import pytest

from fencepost.runner.checkpoint.ops import VERSION
from tests.explore.simulate.bank import accounts
from tests.explore.simulate.bank.accounts import Bank
from tests.explore.simulate.bank.plans import replaced_payment, rerun_across_deployment
from tests.explore.simulate.jobs.plans import WORKERS
from tests.explore.simulate.old_rules import run_with_old_rules
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.explore.simulate.scenario import run_plan
from tests.explore.simulate.simulate import saved_plan

RETRIES = {
    "bank_reply_is_lost": {"false, last launch failed": 4},
    "bank_charge_is_cut_off": {"false, last launch failed after a stop request": 1, "true, last launch stopped": 1},
    "bank_worker_is_killed": {"true, last launch killed": 3},
    "bank_task_outlasts_its_timeout": {"true, last launch returned after a stop request": 1},
    "bank_lost_attempt_is_falsely_attested": {"true, last launch falsely attested": 2},
    "bank_lost_attempt_reports_success_late": {},
    "bank_lost_attempt_is_still_running": {},
    "bank_request_precedes_false": {},
    "bank_list_precedes_false": {},
}


@pytest.mark.parametrize("name", RETRIES)
def test_a_saved_plan_has_exactly_these_retries(name):
    with logs_silenced():
        counts = run_plan(saved_plan(name)).oracle.counts
    prefix = "bank: retries under "
    assert {key.removeprefix(prefix): n for key, n in counts.items() if key.startswith(prefix)} == RETRIES[name]


def pay(bank, idempotent, **options):
    payment = bank.submitted("rent", idempotent, **options)
    bank.started(payment)
    bank.take(payment)
    return payment


@pytest.mark.parametrize(
    ("settings", "is_violation"),
    [((None, None), False), ((True, True), False), ((False, None), True), ((None, False), True)],
)
def test_a_second_payment_is_a_violation_if_either_launch_was_under_false(settings, is_violation):
    bank = Bank((violations := []).append)
    for idempotent in settings:
        bank.stopped(pay(bank, idempotent), "failed")
    assert [each.partition(":")[0] for each in violations] == ["invariant 32"] * is_violation


@pytest.mark.parametrize(("ending", "is_violation"), [("stopped", True), ("failed", False)])
def test_work_that_declares_nothing_may_pay_again_only_after_its_own_failure(ending, is_violation):
    bank = Bank((violations := []).append)
    bank.stopped(pay(bank, None), ending)
    pay(bank, None)
    assert [each.partition(":")[0] for each in violations] == ["invariant 32"] * is_violation


def test_a_request_allows_one_more_payment():
    bank = Bank((violations := []).append)
    pay(bank, False)
    bank.requested("rent")
    pay(bank, False)
    assert violations == []
    pay(bank, False)
    assert len(violations) == 1


def test_an_attestation_excuses_an_overlap_only_with_the_launch_that_it_was_about():
    bank = Bank((violations := []).append)
    pay(bank, True)
    bank.attested("rent")
    pay(bank, True)
    assert violations == []
    pay(bank, True)
    assert [each.partition(":")[0] for each in violations] == ["invariant 33"]


def test_the_bank_uses_no_product_code():
    assert "fencepost" not in Path(accounts.__file__).read_text()


def test_idempotent_work_is_launched_after_a_crash_that_left_its_permit_unconsumed():
    kills = (Action(at_s, "when", ("Admitted", "worker1", 0, "kill worker", 0.2)) for at_s in (1.0, 2.5, 4.0))
    with logs_silenced():
        result = run_plan(Plan(14, bank=True, actions=(Action(0.8, "apply", (0,)), *kills)))
    assert result.violations == []
    checker = result.world.checker
    ((run_id, n),) = (key for key, row in checker.rows.attempts.items() if row["reason"] == "process_exited")
    assert (run_id, n + 1) in checker.submissions


@pytest.mark.parametrize(("version", "expected"), [(VERSION, []), (9, ["invariant 32"])])
def test_a_bulk_rerun_after_a_deployment_of_false_pays_again_only_under_cluster_version_9(version, expected):
    submission, rerun = rerun_across_deployment(40)
    deployment = (Action(40, "declare", (worker, True)) for worker in WORKERS)
    result = run_with_old_rules(Plan(0, "jobs", bank=True, actions=(submission, *deployment, rerun)), version)
    assert result.oracle.counts["bank: reruns that assume idempotence"] == 1
    assert [each.partition(":")[0] for each in result.violations] == expected


@pytest.mark.parametrize(("version", "payments"), [(VERSION, 1), (12, 0)])
def test_the_replacement_of_a_cancelled_payment_is_dropped_only_under_cluster_version_12(version, payments):
    with logs_silenced():
        result = run_plan(Plan(0, "jobs", bank=True, version=version, actions=(replaced_payment(5),)))
    assert (result.oracle.counts["bank: effects under false"], len(result.violations)) == (payments, 1 - payments)
