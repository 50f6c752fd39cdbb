import json

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState, Pool, Run, RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.forms.explain import advise_verification, explain_uncertainty, waiting_reason
from fencepost.runner.management.forms.fact_text import LOSS_REASONS
from fencepost.runner.workers.task_fit import TargetProblem
from fencepost.worker.ledger import recovery
from tests.support.inserted_rows import insert_attempt, insert_run, insert_schedule, spec
from tests.support.management import NOW_MS, cluster

CERTAIN = set(AttemptState) - {AttemptState.UNKNOWN, AttemptState.CANCELLING, AttemptState.QUIESCED}


def unknown_because(run, attempts):
    return " ".join(explain_uncertainty(run, attempts) + advise_verification(run, attempts)) or None


def unknown() -> tuple[Run, Attempt]:
    voter, _ = cluster()
    insert_schedule(voter.db, spec(), slot="r1")
    insert_run(voter.db, "r1", spec(), NOW_MS, "Unknown")
    insert_attempt(voter.db, "r1", 1, "Unknown", reason="cannot_tell")
    run = queries.run(voter.db, "r1")
    assert run is not None
    return run, queries.attempts(voter.db, "r1")[0]


@pytest.mark.parametrize("state", sorted(CERTAIN, key=lambda state: state.value))
def test_finished_or_observed_attempts_have_no_unknown_explanation(state: AttemptState) -> None:
    run, attempt = unknown()
    assert unknown_because(run, [replace(attempt, state=state)]) is None
    assert unknown_because(run, []) is None


def test_a_stop_that_may_still_be_confirmed_is_not_unknown_and_a_lost_one_is() -> None:
    run, attempt = unknown()
    stopping = replace(attempt, state=AttemptState.CANCELLING, reason="stop_deadline")
    assert unknown_because(run, [stopping]) is None
    assert "may still be running" in unknown_because(run, [replace(stopping, unresolved=True)])


@pytest.mark.parametrize(("needs", "is_named"), [("@remote", True), ("@pod", True), ("close", True), (None, False)])
def test_the_execution_id_is_named_where_the_job_is_looked_up_by_it(needs, is_named):
    run, attempt = unknown()
    text = unknown_because(replace(run, needs=needs or run.needs), [replace(attempt, execution_id="job-7")])
    assert ("job-7" in text) is is_named


def test_every_reason_has_a_message_and_an_unknown_reason_is_still_readable() -> None:
    run, attempt = unknown()
    for reason, words in LOSS_REASONS.items():
        assert words in (unknown_because(run, [replace(attempt, reason=reason)]) or "")
    assert "disk on fire" in (unknown_because(run, [replace(attempt, reason="disk_on_fire")]) or "")


@pytest.mark.parametrize("reason", [*LOSS_REASONS, None])
@pytest.mark.parametrize("state", [AttemptState.UNKNOWN, AttemptState.QUIESCED])
def test_an_explanation_is_short_and_names_no_internals(reason, state):
    run, attempt = unknown()
    text = " ".join(explain_uncertainty(run, [replace(attempt, reason=reason, state=state, host="web-1")]))
    assert 0 < len(text.split()) <= 45
    assert not [word for word in ("permit", "token", "incarnation", "revision", "attest") if word in text]


def test_the_waiting_reason_of_a_pending_run() -> None:
    pending = replace(unknown()[0], state=RunState.PENDING, not_before_ms=NOW_MS)
    full, free = Pool("default", 2, 2), Pool("default", 2, 1)

    def waits(run: Run = pending, slot: str | None = "r1", first: str = "r1", pool: Pool | None = free) -> str:
        reason = waiting_reason(run, slot_run_id=slot, first_queued=first, pool=pool, now_ms=NOW_MS)
        return reason.summary if reason else "nothing"

    assert waits(slot="r0") == "its turn: run r0 of the same schedule is not finished"
    assert waits(slot=None, first="r0") == "its turn: run r0 of the same schedule comes first"
    assert waits(slot=None).startswith("a worker of pool default that has a free slot")
    assert waits(pool=None).startswith("a worker of pool default that has a free slot")
    reason = waiting_reason(pending, slot_run_id="r1", first_queued="r1", pool=free, now_ms=NOW_MS, shared=True).summary
    assert "that has a free slot (the last free slot is reserved for a namespace that has none)" in reason
    assert waits(pool=full) == "a slot in pool default: 2 of 2 are in use"
    later = replace(pending, not_before_ms=NOW_MS + 1_000)
    assert waits(later, pool=full) == "its next attempt, at 2026-01-01T00:00:01Z"
    assert waits(replace(pending, state=RunState.ACTIVE), slot="r0") == "nothing"


@pytest.mark.parametrize("waits", [None, False, True])
def test_a_run_is_stranded_only_if_no_worker_can_run_it(waits):
    pending = replace(unknown()[0], state=RunState.PENDING, not_before_ms=NOW_MS)
    problem = None if waits is None else TargetProblem("task", "close", "no worker has it", waits)
    reason = waiting_reason(pending, slot_run_id="r1", first_queued="r1", pool=None, now_ms=NOW_MS, problem=problem)
    assert (reason.code, bool(reason.stranded)) == ("no_worker", bool(waits))


def test_an_attested_attempt_still_has_an_unknown_result() -> None:
    run, attempt = unknown()
    explanation = unknown_because(run, [replace(attempt, state=AttemptState.QUIESCED)]) or ""
    assert explanation.endswith("Its result and effects remain unknown.")


def test_only_an_in_process_task_is_known_to_have_ended_with_its_worker():
    command, attempt = unknown()
    task, dead = replace(command, needs="billing.close"), replace(attempt, reported_status="gone")
    assert "ended: its worker crashed" in unknown_because(task, [dead])
    assert "that it started may still be running" in unknown_because(task, [dead])
    for run, doubtful in ((command, dead), (task, attempt)):
        assert "Attempt 1 may still be running" in unknown_because(run, [doubtful])


@pytest.mark.parametrize("cause", ["", "; it probably ran out of memory"])
def test_a_crash_is_explained_by_a_reported_lack_of_memory(cause):
    run, attempt = unknown()
    report = [NOW_MS, "lost", f"process 7 exited, which stopped the task{cause}", {"reason": "cannot_tell"}]
    dead = replace(attempt, reported_status="gone", evidence=json.dumps(report))
    assert ("out of memory" in unknown_because(replace(run, needs="billing.close"), [dead])) is bool(cause)


def test_a_pod_must_be_deleted_before_it_is_attested() -> None:
    run, attempt = unknown()
    advice = unknown_because(replace(run, needs="@pod"), [attempt]) or ""
    assert advice.index("delete the pod") < advice.index("verify on its node")


@pytest.mark.parametrize(
    ("fields", "reason", "is_proof"),
    [("{}", "cannot_tell", True), ('{"same_ledger":false}', "cannot_tell", False), ("{}", "restored", False)],
)
def test_a_pod_whose_stop_is_proved_needs_no_check_on_its_node(fields, reason, is_proof) -> None:
    run, attempt = unknown()
    attempt = replace(attempt, kind="pod", reason=reason, evidence=f'[1,"quiet","stopped",{fields}]')
    assert ("verify on its node" not in (unknown_because(replace(run, needs="@pod"), [attempt]) or "")) is is_proof


def test_an_isolated_task_is_explained_like_a_command() -> None:
    command, attempt = unknown()
    kept = replace(attempt, reason="worker_out_of_contact", execution_id="3b0c5a52-6f0e-4c1d-9a57-0e2f6d1c8b44/71/905")
    for each in (kept, replace(kept, reported_status="gone")):
        assert unknown_because(replace(command, needs="billing.close"), [each]) == unknown_because(command, [each])


@pytest.mark.parametrize("execution_id", [None, "3b0c5a52-6f0e-4c1d-9a57-0e2f6d1c8b44/71/905"])
@pytest.mark.parametrize(("fields", "is_proof"), [("{}", True), ('{"same_ledger":false}', False)])
def test_a_command_whose_host_rebooted_is_known_to_have_stopped(execution_id, fields, is_proof) -> None:
    run, attempt = unknown()
    attempt = replace(attempt, execution_id=execution_id, evidence=f'[1,"quiet","{recovery._REBOOTED}",{fields}]')
    text = unknown_because(run, [attempt]) or ""
    assert ("its host rebooted" in text) is is_proof
    for doubt in ("Attempt 1 may still be running", "verify on the worker's host"):
        assert (doubt in text) is not is_proof


def test_another_proof_of_stop_is_not_called_a_reboot():
    run, attempt = unknown()
    attempt = replace(attempt, reason="incarnation_replaced", evidence='[1,"quiet","its cgroup is empty",{}]')
    assert "the job has stopped without a result" in unknown_because(run, [attempt])
