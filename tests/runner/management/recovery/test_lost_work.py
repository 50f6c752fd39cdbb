"""Lost work is explained in an operator's words, and does not page again while its attester checks it."""

import pytest
from msgspec.structs import replace

from fencepost.cli.output import plain
from fencepost.cli.text import run_details_text, unknown_text
from fencepost.client import api
from fencepost.conditions import find_conditions
from fencepost.runner.checkpoint.ops.attempt_ops import LastPoll, LoseOp
from fencepost.runner.checkpoint.ops.management_ops import AttestOp
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.forms.lost_work import REVIEW_MS, is_under_review, never_launched
from fencepost.runner.schedule_spec import Manual
from fencepost.worker.ledger import recovery
from fencepost.worker.ledger.row import RowState
from fencepost.worker.protocol import CannotTell, Quiet
from tests.support import incident
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.lost_hosts import served


class ReservedRow:
    state = RowState.RESERVED


RESERVED = recovery._describe_loss(ReservedRow, None, is_hidden=False).evidence
"""What a real worker reports after a restart."""


def lost(report=None, **sender):
    driver = owned_checkpoint()
    assert driver.apply(spec(trigger=Manual())).kind == "done"
    driver.now_ms = 1_000
    run_id = driver.do(Trigger(driver.operation(), "demo", "tick")).detail["run_id"]
    driver.claim(run_id)
    driver.admit(run_id)
    driver.do(LoseOp(run_id, 1, "incarnation_replaced", "poll 68", LastPoll("w1", 68, "649e", "reserved")))
    if report:
        driver.report(CannotTell, run_id, evidence=report, incarnation="649e", **sender)
    driver.now_ms = 80_000
    return driver, run_id


def attest(driver, run_id):
    revision = driver.attempt(run_id).revision
    assert driver.do(AttestOp(driver.operation(), run_id, 1, "Rita", "stopped", "ps", revision)).kind == "done"


def screens(driver, run_id):
    client = incident.client(served(driver)[0])
    rows, details = client.read(api.unknown()).value, client.read(api.run(run_id)).value
    return details, plain(run_details_text.run(details)), plain(unknown_text.unknown(rows))


def test_a_job_that_never_launched_stays_unknown_and_has_no_effects_to_check():
    details, shown, listed = screens(*lost(RESERVED))
    assert (details.state, details.never_launched) == ("Unknown", True)
    assert "its worker stopped before it launched the job" in shown
    assert "before it launched the job" in listed
    assert not [word for word in ("effects", "649e", "68 ", "poll", "reserved_only") if word in shown]
    assert "effects" not in listed
    assert "by w1/649e from its ledger: reserved_only" in details.attempts[0].evidence, (
        "released clients parse this field"
    )


@pytest.mark.parametrize(("report", "sender"), [(None, {}), ("it is gone", {}), (RESERVED, {"ledger": "another"})])
def test_only_the_attempts_own_ledger_shows_that_it_never_launched(report, sender):
    details, shown, _ = screens(*lost(report, **sender))
    assert not details.never_launched
    assert "may still be running" in shown


@pytest.mark.parametrize("kind", [CannotTell, Quiet])
@pytest.mark.parametrize("sender", [{}, {"ledger": "another"}])
def test_the_field_of_a_report_decides_whatever_its_words(kind, sender):
    driver, run_id = lost()
    driver.report(kind, run_id, evidence="other words", never_launched=True, **sender)
    details, _, _ = screens(driver, run_id)
    assert bool(details.never_launched) == (not sender)


def test_a_poll_from_before_the_launch_does_not_suggest_that_the_job_never_started():
    driver, run_id = lost()
    details, shown, _ = screens(driver, run_id)
    evidence = "the last status update from w1 came too early to show whether the job started"
    assert evidence in [each.evidence for each in details.events]
    assert evidence in shown
    assert "not launched" not in shown


def test_a_run_may_have_launched_in_another_attempt_or_after_a_backup():
    driver, run_id = lost(RESERVED)
    head, attempt = queries.head(driver.db), driver.attempt(run_id)
    assert never_launched(head, [attempt])
    assert not never_launched(head, [replace(attempt, execution_id="process 7"), replace(attempt, n=2)])
    assert not never_launched(replace(head, restored_ms=1, generation=head.generation + 1), [attempt])


@pytest.mark.parametrize(("elapsed_ms", "waits"), [(60_000, True), (REVIEW_MS, False)])
def test_an_attested_run_pages_only_after_its_attester_had_time(elapsed_ms, waits):
    driver, run_id = lost(RESERVED)
    assert not is_under_review([driver.attempt(run_id)], driver.now_ms)
    attest(driver, run_id)
    owner, _ = served(driver)
    owner.clock.now_ms = driver.now_ms + elapsed_ms
    status = incident.client(owner).read(api.status()).value
    (found,) = [each.finding for each in find_conditions(status) if each.name == "failing"]
    assert found.may_heal == waits


def test_the_page_for_an_attested_run_that_never_launched_says_so():
    driver, run_id = lost(RESERVED)
    attest(driver, run_id)
    status = incident.client(served(driver)[0]).read(api.status()).value
    (found,) = [each.finding for each in find_conditions(status) if each.name == "failing"]
    assert ("never launched" in found.cause, "may have run" in found.detail) == (True, False)
    assert "remain unknown" not in screens(driver, run_id)[1]
