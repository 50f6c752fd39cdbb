import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState, Pool, Run, RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.forms.explain import unknown_because, waiting_reason
from fencepost.runner.management.forms.fact_text import LOSS_REASONS
from fencepost.runner.workers.task_fit import TargetProblem
from fencepost.worker.ledger import recovery
from tests.support.inserted_rows import insert_attempt, insert_run, insert_schedule, spec
from tests.support.management import NOW_MS, cluster

CERTAIN = set(AttemptState) - {AttemptState.UNKNOWN, AttemptState.CANCELLING, AttemptState.QUIESCED}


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
    explanation = unknown_because(run, [replace(stopping, unresolved=True)])
    assert explanation is not None
    assert "was cancelled, and its stop is not confirmed: its worker did not confirm the stop in time" in explanation


def test_known_and_not_known_depend_on_what_was_recorded() -> None:
    run, attempt = unknown()
    before = unknown_because(run, [attempt]) or ""
    assert "its permit was committed at 2026-01-01T00:00:00.010000Z" in before
    assert "Not known: whether it was launched, whether it is alive, and how it ended." in before
    assert "pool default and the schedule's overlap slot, and is not retried" in before
    accepted = unknown_because(run, [replace(attempt, execution_id="pid 7", started_ms=NOW_MS)]) or ""
    assert "accepted it as pid 7, started at 2026-01-01T00:00:00Z" in accepted
    assert "whether it was launched" not in accepted
    restored = unknown_because(run, [replace(attempt, token=None, admitted_ms=None, reason=None)]) or ""
    assert "no permit was recorded" in restored
    assert "no report was received" in restored


def test_every_reason_has_a_message_and_an_unknown_reason_is_still_readable() -> None:
    run, attempt = unknown()
    for reason, words in LOSS_REASONS.items():
        assert words in (unknown_because(run, [replace(attempt, reason=reason)]) or "")
    assert "disk on fire" in (unknown_because(run, [replace(attempt, reason="disk_on_fire")]) or "")


def test_explanations_are_well_formed_with_complete_commands() -> None:
    run, attempt = unknown()
    with_evidence = replace(attempt, evidence="2026-01-01T00:00:00Z lose accepted\n2026-01-01T00:00:01Z pid 9 gone")
    explanation = (
        unknown_because(run, [with_evidence, replace(attempt, n=2), replace(attempt, n=3, state=AttemptState.FAILED)])
        or ""
    )
    assert (
        "Evidence: 2026-01-01T00:00:00Z accepted. Evidence: 2026-01-01T00:00:01Z report: pid 9 gone. Attempt 2 on"
        in explanation
    )
    words = "--row-revision 12 --config DIR/recovery.toml --attester NAME --statement TEXT --evidence TEXT"
    assert explanation.endswith(f"then say so: fencepost attest r1 1 {words} and fencepost attest r1 2 {words}")
    assert explanation.isprintable()
    assert ".." not in (unknown_because(run, [replace(attempt, reason="it said so.")]) or "")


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
    assert explanation.startswith("Attempt 1 has stopped: recovery staff attested to this. Known: its permit")
    assert explanation.endswith("Its result and effects remain unknown.")


def test_no_report_is_awaited_from_a_task_whose_process_died() -> None:
    run, attempt = unknown()
    dead = replace(attempt, reported_status="gone", execution_id="process 7", started_ms=NOW_MS)
    call = replace(run, needs="billing.close", idempotent=True)
    explanation = unknown_because(call, [dead]) or ""
    assert "Set `on_unknown`" not in unknown_because(replace(call, idempotent=None), [dead])
    assert (
        "on worker w1 is unknown: its process is dead, and no report will come: it needs an attestation. "
        in explanation
    )
    assert "Not known: how far it got" in explanation
    assert "external work started by the task has stopped, then say so: fencepost attest" in explanation
    assert "fencepost attest r1 1 --row-revision" in explanation
    proving = unknown_because(replace(call, on_unknown="prove"), [dead]) or ""
    assert ("Set `on_unknown`" in explanation, "Set `on_unknown`" in proving) == (True, False)
    assert "it needs an attestation or, outside a container, a reboot of its host. " in proving
    released = unknown_because(replace(call, on_unknown="release"), [replace(dead, released=True)]) or ""
    assert "no report will come. " in released
    assert "A report from its worker can still settle this" in unknown_because(run, [dead])
    assert "A worker that is still running can report" in unknown_because(call, [replace(dead, reported_status=None)])


def test_a_pod_must_be_deleted_before_it_is_attested() -> None:
    run, attempt = unknown()
    advice = unknown_because(replace(run, needs="@pod"), [attempt]) or ""
    assert advice.index("delete the pod") < advice.index("verify on its node") < advice.index("fencepost attest")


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


def test_advice_suggests_restarting_the_worker_only_where_that_can_help() -> None:
    run, attempt = unknown()
    lost, first = (
        replace(attempt, reason="worker_out_of_contact"),
        "If its worker is down, restart it first: ",
    )
    explanation = unknown_because(run, [lost]) or ""
    assert (
        explanation.index(first)
        < explanation.index("verify on the worker's host")
        < explanation.index("fencepost attest")
    )
    assert first in (unknown_because(replace(run, needs="@remote"), [lost]) or "")
    came_back, call = replace(lost, reported_status="gone"), replace(run, needs="billing.close")
    for cannot_tell in ((run, came_back), (run, attempt), (call, lost), (replace(run, endpoint="ledger"), lost)):
        assert first not in (unknown_because(cannot_tell[0], [cannot_tell[1]]) or "")


def test_no_report_resolves_an_attempt_left_open_by_a_restore() -> None:
    run, attempt = unknown()
    restored = unknown_because(run, [replace(attempt, reason="restored", worker="", incarnation="")]) or ""
    assert "Attempt 1 is unknown: the cluster was restored from a backup" in restored
    assert "kept as evidence but cannot settle the run: verify on the worker's host" in restored


@pytest.mark.parametrize("execution_id", [None, "3b0c5a52-6f0e-4c1d-9a57-0e2f6d1c8b44/71/905"])
@pytest.mark.parametrize(("fields", "is_proof"), [("{}", True), ('{"same_ledger":false}', False)])
def test_a_command_whose_host_rebooted_is_known_to_have_stopped(execution_id, fields, is_proof) -> None:
    run, attempt = unknown()
    attempt = replace(attempt, execution_id=execution_id, evidence=f'[1,"quiet","{recovery._REBOOTED}",{fields}]')
    text = unknown_because(run, [attempt]) or ""
    assert ("Its host proved that the job has stopped" in text) is is_proof
    assert ("is unknown: its host rebooted, so the job has stopped" in text) is is_proof
    for doubt in ("whether it is alive", "can still settle this", "verify on the worker's host"):
        assert (doubt in text) is not is_proof


def test_another_proof_of_stop_is_not_called_a_reboot():
    run, attempt = unknown()
    attempt = replace(attempt, reason="incarnation_replaced", evidence='[1,"quiet","its cgroup is empty",{}]')
    assert "is unknown: the job has stopped without a result." in unknown_because(run, [attempt])
