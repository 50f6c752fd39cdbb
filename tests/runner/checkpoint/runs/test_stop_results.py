"""The outcome table from an engine's observation, through the ledger and its reports, to the run's stored state."""

import msgspec
import pytest
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.admission.operations import report_op
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import After, Retry
from fencepost.worker.admission.reports import pending_reports, poll_entry
from fencepost.worker.engine.outcome_table import VERDICTS, Ending, StopCause, Verdict, apply_verdict
from fencepost.worker.ledger import row as rows
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol import ConfirmStopped, Finish, Quiet
from tests.support.checkpoint import OTHER_SCHEDULE, owned_checkpoint, spec

CANCEL, TIMEOUT, SHUTDOWN = StopCause
SAW_STOP = Ending.SUCCESS_AFTER_STOP
CELLS = pytest.mark.parametrize(("kind", "ending", "cause"), VERDICTS, ids=str)


class Scenario:
    """An accepted attempt of a schedule that allows three and has a dependant, with its worker's ledger row."""

    def __init__(self, attempts=3, **policy):
        self.driver = owned_checkpoint(spec(retry=Retry(attempts), **policy), spec("next", trigger=After("tick")))
        self.run_id = self.driver.admitted()
        self.launch(1)

    def launch(self, n):
        binding = self.driver.binding(self.run_id, n)
        self.row = None
        self.step(rows.Reserve(binding, "x1"), rows.Consume(binding.incarnation, 1, 0, 60))
        self.step(rows.StoreReceipt(Receipt("process 7", 1_000)))

    def step(self, *commands):
        for command in commands:
            self.row, decision = rows.step(self.row, command, now_ms=self.driver.now_ms)
            assert decision == rows.Done()

    def cancel(self):
        assert self.driver.cancel(self.run_id).kind == "done"
        self.step(rows.RecordStop())

    def end(self, ending, cause, kind="task"):
        if cause is CANCEL:
            self.cancel()
        if ending is Ending.UNCONFIRMED:
            self.step(rows.MarkLost("outcome_unknown"))
        else:
            reason = "refused" if ending is Ending.NOT_STARTED else "raised"
            observed = Outcome(succeeded=False, reason=reason, exit_code=None, ended_ms=1_500, evidence="details")
            self.step(rows.outcome_command(apply_verdict(observed, kind, ending, cause)))
        return self

    def report(self, rewrite=lambda report: report):
        """Deliver the row's reports as the owner does; return the run's state and reason."""
        for report in pending_reports(self.row):
            self.result = self.driver.do(report_op("w1", rewrite(report)))
            assert self.result.kind in {"recorded", "evidence"}
        return self.status

    def rerun(self, **overrides):
        return self.driver.do(Rerun(self.driver.operation(), self.run_id, **overrides))

    @property
    def status(self):
        run = self.driver.run(self.run_id)
        return run.state.value, run.reason

    @property
    def dependant_ran(self):
        return self.driver.db.execute("SELECT 1 FROM runs WHERE schedule_id = ?", (OTHER_SCHEDULE,)).fetchone()


@pytest.mark.parametrize(
    ("kind", "ending", "after_cancel", "after_timeout"),
    [
        ("task", Ending.COMPLETED, ("Succeeded", None), ("Succeeded", None)),
        ("task", Ending.FAILED, ("Cancelled", None), ("Quiesced", "interrupted")),
        ("task", SAW_STOP, ("Cancelled", "possibly_complete"), ("Quiesced", "interrupted")),
        ("command", SAW_STOP, ("Cancelled", "possibly_complete"), ("Quiesced", "interrupted")),
        ("task", Ending.WORK_IN_FLIGHT, ("Cancelled", "possibly_complete"), ("Quiesced", "interrupted")),
        ("pod", SAW_STOP, ("Cancelled", "possibly_complete"), ("Quiesced", "interrupted")),
        ("pod", Ending.NO_RESULT, ("Cancelled", None), ("Quiesced", "interrupted")),
        ("remote", Ending.COMPLETED, ("Succeeded", None), ("Succeeded", None)),
    ],
)
def test_the_state_after_a_stop_request(kind, ending, after_cancel, after_timeout):
    assert Scenario(attempts=1).end(ending, CANCEL, kind).report() == after_cancel
    assert Scenario(attempts=1).end(ending, TIMEOUT, kind).report() == after_timeout


@CELLS
def test_each_cell_is_stored_as_the_reference_prints_it(kind, ending, cause):
    scenario, verdict = Scenario().end(ending, cause, kind), VERDICTS[kind, ending, cause]
    state, reason = scenario.report()
    if verdict is Verdict.FAILED:
        is_cut_off = ending is Ending.FAILED and cause is not None and kind != "webhook"
        assert scenario.driver.states(scenario.run_id) == (("Quiesced",) * 2 if is_cut_off else ("Pending", "Failed"))
    elif verdict is Verdict.PROVED_STOPPED:
        assert state == "Unknown"
        assert Scenario(on_unknown="prove").end(ending, cause, kind).report()[0] == "Quiesced"
    else:
        assert verdict.value == (
            f"{state} (`{reason}`)" if state in {"Cancelled", "Quiesced", "Failed"} and reason else state
        )
    assert bool(scenario.dependant_ran) is (verdict is Verdict.SUCCEEDED)
    attempt = scenario.driver.attempt(scenario.run_id)
    scenario.report()
    assert scenario.driver.attempt(scenario.run_id) == attempt
    assert scenario.result.reason == "held" if verdict is Verdict.PROVED_STOPPED else scenario.result.again


def test_a_permanent_failure_notifies_and_its_rerun_has_the_usual_retries():
    scenario = Scenario().end(Ending.PERMANENT, None)
    assert scenario.report() == ("Failed", "permanent")
    assert [(event.kind, event.reason) for event in scenario.result.news] == [("failed", "permanent")]
    assert scenario.driver.claimable() == []
    assert (scenario.rerun().kind, scenario.status[0]) == ("done", "Pending")


def test_an_interruption_notifies_as_a_failure_frees_the_schedule_and_keeps_the_result():
    scenario = Scenario().end(SAW_STOP, SHUTDOWN)
    assert poll_entry(scenario.row, "a").observable
    scenario.report()
    assert [(event.kind, event.reason) for event in scenario.result.news] == [("failed", "interrupted")]
    schedule = queries.schedule_named(scenario.driver.db, "demo", "tick")
    assert (schedule.problem, schedule.slot_run_id, scenario.driver.claimable()) == ("failed", None, [])
    assert scenario.driver.attempt(scenario.run_id).ended_ms == 1_500
    assert scenario.rerun().reason == "has_succeeded"


@pytest.mark.parametrize(
    ("stop_cause", "idempotent", "state"),
    [
        ("hook", None, "Quiesced"),
        ("hook", True, "Pending"),
        ("background", None, "Quiesced"),
        ("background", True, "Quiesced"),
    ],
)
def test_unfinished_work_is_retried_only_if_it_is_idempotent_and_a_hook_failed(stop_cause, idempotent, state):
    scenario = Scenario(**({} if idempotent is None else {"idempotent": idempotent})).end(Ending.UNFINISHED, None)
    assert (
        scenario.report(lambda each: replace(each, stop_cause=stop_cause) if isinstance(each, Quiet) else each)[0]
        == state
    )
    if state == "Quiesced":
        assert scenario.rerun().reason == "has_succeeded"
        assert (scenario.rerun(succeeded=True).kind, scenario.status[0]) == ("done", "Pending")


def test_an_interruption_resolves_an_attempt_whose_worker_was_out_of_contact():
    scenario = Scenario().end(SAW_STOP, TIMEOUT)
    scenario.driver.lose(scenario.run_id)
    assert scenario.report() == ("Quiesced", "interrupted")


def test_an_interruption_that_crosses_a_cancel_is_possibly_complete():
    scenario = Scenario().end(SAW_STOP, TIMEOUT)
    scenario.driver.cancel(scenario.run_id)
    assert scenario.report() == ("Cancelled", "possibly_complete")
    assert scenario.rerun().reason == "has_succeeded"


@pytest.mark.parametrize(("launches", "status"), [(False, ("Quiesced", "interrupted")), (True, ("Cancelled", None))])
def test_cancelling_the_rerun_of_an_interrupted_run(launches, status):
    scenario = Scenario().end(SAW_STOP, TIMEOUT)
    scenario.report()
    scenario.driver.do(Rerun(scenario.driver.operation(), scenario.run_id, succeeded=True))
    if launches:
        scenario.driver.claim(scenario.run_id, 2)
        scenario.driver.admit(scenario.run_id, 2)
        scenario.launch(2)
        scenario.end(Ending.FAILED, CANCEL).report()
    else:
        scenario.driver.cancel(scenario.run_id)
    assert scenario.status == status


@pytest.mark.parametrize(("ending", "state"), [(Ending.COMPLETED, "Succeeded"), (SAW_STOP, "Cancelled")])
def test_cancel_previous_keeps_the_result_and_then_starts_the_next_run(ending, state):
    scenario = Scenario(overlap="cancel_previous")
    following = scenario.driver.create_run(2_000)
    assert scenario.status == ("Cancelling", None)
    assert scenario.end(ending, CANCEL).report()[0] == state
    assert following in scenario.driver.claimable()
    assert scenario.rerun().reason == "has_succeeded"


def without_result(report):
    """Return a report as a worker before 0.3 sends it."""
    return replace(report, result=UNSET) if isinstance(report, ConfirmStopped) else report


@pytest.mark.parametrize("rewrite", [lambda report: report, without_result])
@pytest.mark.parametrize("ending", [SAW_STOP, Ending.FAILED, Ending.NOT_STARTED])
def test_rerunning_cancelled_work_needs_the_override_only_if_it_reported_success(rewrite, ending):
    scenario = Scenario().end(ending, CANCEL)
    assert scenario.report(rewrite)[0] == "Cancelled"
    if ending is SAW_STOP:
        assert scenario.rerun().reason == "has_succeeded"
    assert scenario.rerun(succeeded=ending is SAW_STOP).kind == "done"


def test_an_older_workers_command_that_exits_with_0_after_a_cancel_is_possibly_complete():
    scenario = Scenario().end(Ending.FAILED, CANCEL, "command")
    status = scenario.report(lambda report: replace(without_result(report), exit_code=0))
    assert status == ("Cancelled", "possibly_complete")


def test_a_success_reported_after_an_attestation_needs_the_override():
    scenario = Scenario().end(SAW_STOP, CANCEL)
    scenario.driver.lose(scenario.run_id)
    assert scenario.driver.attest(scenario.run_id).kind == "done"
    assert scenario.report() == ("Quiesced", None)
    assert scenario.rerun().reason == "has_succeeded"


def test_a_downgraded_worker_reports_an_interruption_as_neither_success_nor_failure():
    row = Scenario().end(SAW_STOP, SHUTDOWN).row
    stored = msgspec.to_builtins(row)
    assert (stored["state"], stored["quiet"]) == ("lost", True)  # every release reports such a row as `quiet`
    assert [type(report) for report in pending_reports(row) if isinstance(report, Quiet | Finish)] == [Quiet]
