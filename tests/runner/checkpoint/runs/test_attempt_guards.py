"""Each guard of the attempt table refuses on its own, with its reason."""

import msgspec
import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState, RunState
from fencepost.runner.checkpoint.states import attempt_commands as words
from fencepost.runner.checkpoint.states.attempt import MOVES, Regrant, Transition, step, was_launched
from fencepost.runner.checkpoint.states.attempt_commands import Denied, Facts, Granted, Kept, Moved, Reason
from fencepost.runner.checkpoint.states.evidence import MAX_EVIDENCE_CHARS
from fencepost.worker.protocol import AnyReport
from tests.support import pairs

ENDPOINT_REASONS = (Reason.ENDPOINT_OFF, Reason.CIRCUIT_OPEN, Reason.ENDPOINT_FULL)
CLAIMS = [
    (Reason.RUN_NOT_PENDING, Facts(run_state=RunState.ACTIVE), pairs.claim()),
    (Reason.ATTEMPT_OPEN, Facts(attempt_open=True), pairs.claim()),
    (Reason.ATTEMPT_DIFFERS, Facts(next_n=2), pairs.claim()),
    (Reason.NOT_DUE, Facts(due_ms=pairs.NOW_MS + 1), pairs.claim()),
    (Reason.WINDOW_PASSED, Facts(expires_ms=pairs.NOW_MS), pairs.claim()),
    (Reason.SLOT_HELD, Facts(slot_free_or_own=False), pairs.claim()),
    (Reason.POOL_FULL, Facts(capacity_free=False), pairs.claim()),
    *((reason, Facts(endpoint=reason), pairs.claim()) for reason in ENDPOINT_REASONS),
    (Reason.AUTHORITY_DIFFERS, Facts(), pairs.claim(authorities=frozenset({"gpu"}))),
    (Reason.AUTHORITY_DIFFERS, Facts(), pairs.claim(namespaces=frozenset({"other"}))),
    (Reason.SCHEDULE_HELD, Facts(schedule_held=True), pairs.claim()),
    (Reason.INCARNATION_RETIRED, Facts(retired=True), pairs.claim()),
    (Reason.FROZEN, Facts(frozen=True), pairs.claim()),
]


def refusal(attempt: Attempt | None, command: words.Command, facts: Facts = words.NO_FACTS) -> Reason:
    after, decision = step(attempt, command, facts, now_ms=pairs.now_for(command))
    assert isinstance(decision, Denied), decision
    assert after is attempt
    return decision.reason


def kept(attempt: Attempt, command: words.Command, worker: str = "w1") -> Reason | None:
    after, decision = step(attempt, command, pairs.facts(worker), now_ms=pairs.now_for(command))
    assert isinstance(decision, Kept), decision
    assert after is not None
    assert replace(after, evidence=attempt.evidence, reported_status=attempt.reported_status) == attempt
    return decision.why


def moved(attempt: Attempt, command: words.Command) -> Attempt:
    after, decision = step(attempt, command, pairs.facts(), now_ms=pairs.now_for(command))
    assert isinstance(decision, Moved), decision
    assert after is not None
    return after


def test_every_guard_of_the_table_is_tested_here() -> None:
    named = {reason for row in MOVES.values() if isinstance(row, Transition | Regrant) for reason in row.unless}
    claimed = {reason for reason, _, _ in CLAIMS}
    others = {
        Reason.BINDING_DIFFERS,
        Reason.FENCED,
        Reason.RUN_CANCELLING,
        Reason.ALREADY_PERMITTED,
        Reason.WORKER_DIFFERS,
        Reason.LEDGER_DIFFERS,
        Reason.INCARNATION_DIFFERS,
        Reason.EXECUTION_DIFFERS,
        Reason.GENERATION_DIFFERS,
        Reason.MAY_BE_ANSWERED,
        Reason.NOT_AWAITED,
        Reason.STILL_STOPPING,
        Reason.STILL_ALIVE,
        Reason.PERMIT_UNUSED,
        Reason.INCOMPLETE,
        Reason.ROW_CHANGED,
        Reason.HELD,
        Reason.OUT_OF_SIGHT,
        Reason.RELEASED,
        Reason.BOUND_TO_HOST,  # tests/runner/owner/runs/test_adoption.py
        Reason.MAY_OVERLAP,  # test_idempotent.py
    }
    assert named == claimed | others


def test_host_proof_quiesces_an_attempt_only_if_the_schedule_allows_it() -> None:
    unknown = pairs.in_state(AttemptState.UNKNOWN)
    assert kept(unknown, pairs.quiet()) is Reason.HELD
    after, _ = step(unknown, pairs.quiet(), replace(pairs.facts(), accepts_host_proof=True), now_ms=pairs.NOW_MS)
    assert after is not None
    assert (after.state, after.reason) == (AttemptState.QUIESCED, "proved_quiet")


def test_resume_reactivates_an_attempt_unless_cannot_tell_was_reported() -> None:
    lost, watched = words.Lose("worker_out_of_contact"), words.Resume("b", "disk")
    unknown = pairs.attempt_after(pairs.admit(), pairs.accept(), lost)
    back = moved(unknown, watched)
    assert (back.state, back.reason) == (AttemptState.ACCEPTED, None)
    assert refusal(unknown, words.Resume("b", "other disk"), pairs.facts()) is Reason.LEDGER_DIFFERS
    assert refusal(unknown, watched, pairs.facts("w2")) is Reason.LEDGER_DIFFERS
    assert refusal(unknown, watched, pairs.facts(generation=2)) is Reason.GENERATION_DIFFERS
    assert refusal(replace(unknown, released=True), watched, pairs.facts()) is Reason.RELEASED
    updated, _ = step(unknown, pairs.cannot_tell(), pairs.facts(), now_ms=pairs.NOW_MS)
    assert updated is not None
    assert refusal(updated, watched, pairs.facts()) is Reason.OUT_OF_SIGHT, "a stale poll must not resume the attempt"


OUTSIDE = [{"pools": frozenset({"gpu"})}, {"namespaces": frozenset({"other"})}, {"pools": frozenset()}]
INSIDE = {"pools": frozenset({"default", "gpu"}), "namespaces": frozenset({"demo"})}


@pytest.mark.parametrize("credential", OUTSIDE)
def test_no_permit_is_granted_or_regranted_outside_the_credential_scope(
    credential: dict[str, frozenset[str]],
) -> None:
    claimed, admitted = pairs.in_state(AttemptState.CLAIMED), pairs.in_state(AttemptState.ADMITTED)
    assert refusal(claimed, pairs.admit(**credential)) is Reason.AUTHORITY_DIFFERS
    assert refusal(admitted, pairs.admit(**credential)) is Reason.AUTHORITY_DIFFERS
    for attempt in (claimed, admitted):
        _, decision = step(attempt, pairs.admit(**INSIDE), pairs.facts(), now_ms=pairs.NOW_MS)
        assert isinstance(decision, Granted)


@pytest.mark.parametrize(("reason", "facts", "command"), CLAIMS)
def test_claim(reason: Reason, facts: Facts, command: words.Claim) -> None:
    assert refusal(None, command, facts) is reason


def test_a_claim_is_allowed_from_its_due_time_until_just_before_closing() -> None:
    facts = pairs.facts(due_ms=pairs.NOW_MS, expires_ms=pairs.NOW_MS + 1)
    _, decision = step(None, pairs.claim(), facts, now_ms=pairs.NOW_MS)
    assert decision == Moved()


@pytest.mark.parametrize("part", pairs.BINDING.__struct_fields__)
def test_admit_compares_every_part_of_the_binding(part: str) -> None:
    value = getattr(pairs.BINDING, part)
    other = value + 1 if isinstance(value, int) else f"{value}x"
    asked = msgspec.structs.replace(pairs.BINDING, **{part: other})
    claimed, admitted = pairs.in_state(AttemptState.CLAIMED), pairs.in_state(AttemptState.ADMITTED)
    assert refusal(claimed, pairs.admit(requested=asked)) is Reason.BINDING_DIFFERS
    assert refusal(admitted, pairs.admit(requested=asked)) is Reason.ALREADY_PERMITTED


@pytest.mark.parametrize(
    ("reason", "facts"),
    [
        (Reason.SCHEDULE_HELD, pairs.facts(schedule_held=True)),
        (Reason.INCARNATION_RETIRED, pairs.facts(retired=True)),
        (Reason.FROZEN, pairs.facts(frozen=True)),
        (Reason.NOT_DUE, pairs.facts(due_ms=pairs.NOW_MS + 1)),
        (Reason.RUN_CANCELLING, pairs.facts(run_state=RunState.CANCELLING)),
    ],
)
def test_admit(reason: Reason, facts: Facts) -> None:
    assert refusal(pairs.in_state(AttemptState.CLAIMED), pairs.admit(), facts) is reason


def test_a_fence_mark_alone_denies_the_permit() -> None:
    fenced = replace(pairs.in_state(AttemptState.CLAIMED), fenced=True)
    assert refusal(fenced, pairs.admit()) is Reason.FENCED


def test_admission_is_idempotent_per_reservation() -> None:
    admitted = pairs.in_state(AttemptState.ADMITTED)
    after, decision = step(admitted, pairs.admit(token=8), pairs.facts(), now_ms=pairs.NOW_MS)
    assert decision == Granted(7, again=True)
    assert after is admitted
    assert refusal(admitted, pairs.admit(reservation="x2")) is Reason.ALREADY_PERMITTED


def test_a_retired_incarnation_is_not_regranted_its_permit() -> None:
    admitted = pairs.in_state(AttemptState.ADMITTED)
    assert refusal(admitted, pairs.admit(), pairs.facts(retired=True)) is Reason.INCARNATION_RETIRED


def test_only_the_owner_or_the_attempts_worker_may_fence_or_lose_it() -> None:
    claimed, admitted = pairs.in_state(AttemptState.CLAIMED), pairs.in_state(AttemptState.ADMITTED)
    assert refusal(claimed, words.Fence(why="drain", worker="w2")) is Reason.WORKER_DIFFERS
    assert moved(claimed, words.Fence(why="drain", worker="w1")).fenced
    assert kept(admitted, pairs.cannot_tell(), worker="w2") is Reason.LEDGER_DIFFERS
    assert moved(admitted, words.Lose("stop_deadline")).state is AttemptState.UNKNOWN


@pytest.mark.parametrize("state", [AttemptState.ADMITTED, AttemptState.ACCEPTED, AttemptState.CANCELLING])
def test_cannot_tell_from_another_ledger_is_only_evidence(state: AttemptState) -> None:
    """A second host under the name, or a wiped disk, says that it cannot tell: that is no news of the first one."""
    attempt = pairs.in_state(state)
    after, decision = step(attempt, pairs.cannot_tell(ledger="other"), pairs.facts(), now_ms=1)
    assert decision == Kept(Reason.LEDGER_DIFFERS)
    assert after is not None
    assert (after.state, after.unresolved, after.reason) == (state, attempt.unresolved, attempt.reason)
    assert "cannot_tell" in after.evidence


REPORTS = [pairs.accept(), pairs.finish(), pairs.stopped(), pairs.forfeit(), pairs.quiet()]


@pytest.mark.parametrize("report", REPORTS)
@pytest.mark.parametrize(("worker", "ledger"), [("w2", "disk"), ("w1", "other")])
def test_reports_come_from_the_same_worker_and_ledger(report: AnyReport, worker: str, ledger: str) -> None:
    elsewhere = replace(report, ledger=ledger)
    assert kept(pairs.in_state(AttemptState.CANCELLING), elsewhere, worker) is Reason.LEDGER_DIFFERS


@pytest.mark.parametrize("report", REPORTS)
def test_a_report_for_an_earlier_generation_is_only_evidence(report: AnyReport) -> None:
    cancelling = pairs.in_state(AttemptState.CANCELLING)
    kept_as_it_was, decision = step(cancelling, report, pairs.facts(generation=2), now_ms=pairs.NOW_MS)
    assert decision == Kept(Reason.GENERATION_DIFFERS)
    assert kept_as_it_was is not None
    assert kept_as_it_was.state is AttemptState.CANCELLING
    assert kept_as_it_was.evidence
    _, decision = step(cancelling, report, pairs.facts(generation=1), now_ms=pairs.NOW_MS)
    assert decision == Moved()


@pytest.mark.parametrize("state", [AttemptState.ADMITTED, AttemptState.UNKNOWN, AttemptState.CANCELLING])
def test_only_the_same_incarnation_forfeits(state: AttemptState) -> None:
    assert kept(pairs.in_state(state), pairs.forfeit(incarnation="b")) is Reason.INCARNATION_DIFFERS


def test_a_later_incarnation_confirms_a_stop_only_for_a_consumed_permit() -> None:
    cancelling = pairs.in_state(AttemptState.CANCELLING)
    assert kept(cancelling, pairs.stopped(consumed=False, incarnation="b")) is Reason.INCARNATION_DIFFERS
    assert moved(cancelling, pairs.stopped(incarnation="b")).state is AttemptState.CANCELLED
    assert moved(cancelling, pairs.stopped(consumed=False)).reason == words.NOT_CONSUMED


def test_a_later_incarnation_finishes_what_the_same_ledger_observed() -> None:
    unknown = pairs.in_state(AttemptState.UNKNOWN)
    assert moved(unknown, pairs.finish(incarnation="b")).state is AttemptState.SUCCEEDED


def test_an_execution_id_is_kept_once() -> None:
    for state in (AttemptState.UNKNOWN, AttemptState.CANCELLING):
        known = moved(pairs.in_state(state), pairs.accept())
        assert (known.state, known.execution_id) == (state, "e1")
        assert kept(known, pairs.accept(execution_id="e2")) is Reason.EXECUTION_DIFFERS
        _, decision = step(known, pairs.accept(), pairs.facts(), now_ms=pairs.NOW_MS)
        assert decision == Moved(again=True)


def test_attest_needs_a_statement_the_row_revision_and_a_lapsed_stop_deadline() -> None:
    unknown = pairs.in_state(AttemptState.UNKNOWN)
    assert refusal(pairs.in_state(AttemptState.CANCELLING), pairs.attest()) is Reason.STILL_STOPPING
    assert refusal(unknown, pairs.attest(row_revision=5)) is Reason.ROW_CHANGED
    for part in ("attester", "statement", "evidence"):
        assert refusal(unknown, pairs.attest(**{part: " \n"})) is Reason.INCOMPLETE


def test_a_permit_that_may_still_be_used_blocks_attestation() -> None:
    lost = pairs.in_state(AttemptState.UNKNOWN)
    _, decision = step(lost, pairs.attest(), pairs.facts(), now_ms=pairs.EXPIRED_MS - 1)
    assert decision == Denied(Reason.PERMIT_UNUSED, AttemptState.UNKNOWN)
    used = pairs.attempt_after(pairs.admit(), pairs.accept(), words.Lose("worker_out_of_contact"))
    assert step(used, pairs.attest(), pairs.facts(), now_ms=pairs.NOW_MS)[1] == Moved()


def test_a_last_report_of_alive_blocks_attestation_unless_overridden() -> None:
    lost = pairs.in_state(AttemptState.UNKNOWN)
    lives = kept_as(lost, pairs.cannot_tell(evidence="alive now: process(es) 17687", alive=True))
    assert refusal(lives, pairs.attest(row_revision=lives.revision)) is Reason.STILL_ALIVE
    despite = moved(lives, pairs.attest(row_revision=lives.revision, despite="pid 17687 is another program"))
    assert "pid 17687 is another program" in despite.evidence
    gone = kept_as(lives, pairs.cannot_tell(evidence="no process of it is alive now"))
    assert moved(gone, pairs.attest(row_revision=gone.revision)).state is AttemptState.QUIESCED
    assert refusal(lost, pairs.attest(sign_of_life="worker w1 polled 1 s ago and lists it")) is Reason.STILL_ALIVE


def kept_as(attempt: Attempt, report: words.Command) -> Attempt:
    """Return an attempt with a report that moved nothing and was kept."""
    after, decision = step(attempt, report, pairs.facts(), now_ms=pairs.NOW_MS)
    assert isinstance(decision, words.Kept)
    assert after is not None
    return after


def test_cancel_of_an_unknown_attempt_is_unresolved_at_once() -> None:
    cancelling = moved(pairs.in_state(AttemptState.UNKNOWN), words.Cancel())
    assert (cancelling.state, cancelling.unresolved) == (AttemptState.CANCELLING, True)
    assert not moved(pairs.in_state(AttemptState.ADMITTED), words.Cancel()).unresolved


def test_completion_wins_a_race_with_cancellation() -> None:
    finished = moved(pairs.unresolved(), pairs.finish(succeeded=False, tail="boom"))
    assert (finished.state, finished.outran_cancel, finished.unresolved) == (AttemptState.FAILED, True, False)
    assert not moved(pairs.in_state(AttemptState.ACCEPTED), pairs.finish()).outran_cancel


@pytest.mark.parametrize(
    ("attempt", "command"),
    [
        (pairs.attempt_after(pairs.admit(), pairs.accept()), pairs.accept()),
        (pairs.attempt_after(pairs.admit(), pairs.accept(), pairs.finish()), pairs.accept()),
        (pairs.attempt_after(pairs.admit(), pairs.finish()), pairs.finish()),
        (pairs.attempt_after(pairs.admit(), pairs.finish(succeeded=False)), pairs.finish(succeeded=False)),
        (pairs.attempt_after(pairs.admit(), pairs.finish(incarnation="b")), pairs.finish(incarnation="b")),
        (pairs.attempt_after(pairs.admit(), pairs.forfeit()), pairs.forfeit()),
        (pairs.attempt_after(pairs.admit(), words.Cancel(), pairs.forfeit()), pairs.forfeit()),
        (pairs.attempt_after(pairs.admit(), words.Cancel(), pairs.stopped()), pairs.stopped()),
        (pairs.attempt_after(pairs.admit(), pairs.cannot_tell()), pairs.cannot_tell()),
        (pairs.unresolved(), words.Lose("stop_deadline")),
        (pairs.in_state(AttemptState.CANCELLING), words.Cancel()),
        (pairs.in_state(AttemptState.NOT_LAUNCHED), words.Fence(why="drain", worker="w1")),
        (pairs.in_state(AttemptState.CLAIMED), pairs.claim()),
    ],
)
def test_the_same_command_again_gets_the_same_answer(attempt: Attempt, command: words.Command) -> None:
    after, decision = step(attempt, command, pairs.facts(), now_ms=pairs.NOW_MS + 5)
    assert decision == Moved(again=True)
    assert after is attempt


def test_a_failure_cannot_pose_as_a_forfeit() -> None:
    failed = moved(pairs.in_state(AttemptState.ADMITTED), pairs.finish(succeeded=False, reason=None))
    assert failed.reason == "exit"
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert(msgspec.to_builtins(pairs.finish(succeeded=False, reason="not_consumed")), AnyReport)


def test_an_unknown_failure_reason_still_fails_the_attempt() -> None:
    admitted = pairs.in_state(AttemptState.ADMITTED)
    failed = moved(admitted, pairs.finish(succeeded=False, reason="made up"))
    assert (failed.state, failed.reason, was_launched(failed)) == (AttemptState.FAILED, "made up", True)


def test_a_bounded_output_tail_is_kept_only_on_failure() -> None:
    admitted = pairs.in_state(AttemptState.ADMITTED)
    text = "x" * 5_000 + "é" * 600
    assert moved(admitted, pairs.finish(tail=text)).tail == ""
    assert moved(admitted, pairs.finish(succeeded=False, tail=text)).tail == "é" * 512
    assert moved(admitted, pairs.finish(succeeded=False, tail=f"é{'x' * 1023}")).tail == "x" * 1023


def test_evidence_is_kept_once_newest_last_and_bounded() -> None:
    attempt = pairs.in_state(AttemptState.UNKNOWN)
    for at in range(300):
        report = pairs.cannot_tell(evidence=f"line {at}\nof many " + "x" * 50)
        for _ in range(2):
            after, _decision = step(attempt, report, pairs.facts(), now_ms=at)
            assert after is not None
            attempt = after
    lines = attempt.evidence.split("\n")
    assert len(attempt.evidence) <= MAX_EVIDENCE_CHARS
    assert "line 299" in lines[-1]
    assert len(lines) == len(set(lines)) > 50
