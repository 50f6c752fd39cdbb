"""One attestation covers all attempts of a lost incarnation, exactly as they were listed, or none."""

from typing import Any

import msgspec
import pytest

from fencepost.runner.checkpoint.ops.management_ops import AttestedRow, AttestIncarnationOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.records import AttemptState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.recovery import attestable
from fencepost.worker.protocol import Accept
from tests.support import pairs
from tests.support.checkpoint import CheckpointDriver, owned_checkpoint, rendered_events, spec

EXPIRED_MS = 80_000  # no permit of these stories may be used any more


def listed(driver: CheckpointDriver, worker: str = "w1", incarnation: str = "a") -> tuple[AttestedRow, ...]:
    rows = attestable.of_incarnation(driver.db, worker, incarnation, 100)
    return tuple(AttestedRow(each.run_id, each.n, each.revision) for each in rows)


def attest_all(driver: CheckpointDriver, **changes: Any) -> OpResult:
    values: dict[str, Any] = {
        "operation": driver.operation(principal="rita"),
        "worker": "w1",
        "incarnation": "a",
        "attester": "Rita",
        "statement": "the host burnt",
        "evidence": "ticket 7",
        "attempts": listed(driver),
    }
    driver.now_ms = max(driver.now_ms, EXPIRED_MS)
    return driver.do(AttestIncarnationOp(**{**values, **changes}))


def lost_host() -> tuple[CheckpointDriver, str, str]:
    """Return a book in which w1/a left one Unknown attempt and one Cancelling that stays unresolved."""
    driver = owned_checkpoint(spec(), spec("other"))
    unknown = driver.admitted(1_000)
    (cancelling,) = driver.materialise(1_000, name="other").detail["runs"]
    driver.claim(cancelling)
    driver.admit(cancelling)
    driver.cancel(cancelling)
    driver.lose(unknown)
    driver.lose(cancelling)
    return driver, unknown, cancelling


def test_one_attestation_quiesces_a_lost_incarnation_and_audits_each_run() -> None:
    driver, unknown, cancelling = lost_host()
    done = attest_all(driver)
    assert done.kind == "done"
    assert (done.detail["worker"], done.detail["incarnation"]) == ("w1", "a")
    assert {
        (each["run_id"], each["attempt"], each["state"], each["run_state"]) for each in done.detail["attested"]
    } == {
        (unknown, 1, "Quiesced", "Quiesced"),
        (cancelling, 1, "Quiesced", "Quiesced"),
    }
    for run_id in (unknown, cancelling):
        assert driver.states(run_id) == ("Quiesced", "Quiesced")
        assert not driver.run(run_id).holds_slot
        (event,) = [e for e in rendered_events(driver.db, run_id=run_id, limit=9) if e.op == "attest" and e.attempt]
        assert (event.actor, event.why) == ("rita", "attested by Rita, with all of incarnation a")
        assert event.evidence == "the host burnt (ticket 7)"
    assert "incarnation:w1/a" in done.changed


def test_a_returning_attested_incarnation_gets_answers_but_no_claims() -> None:
    driver, unknown, _ = lost_host()
    driver.now_ms = 2_000
    waiting = driver.do(Trigger(driver.operation("t2"), "demo", "tick")).detail["run_id"]
    assert driver.run(waiting).reason == "overlap"  # an Unknown run keeps its slot
    assert attest_all(driver).kind == "done"
    later = driver.create_run(3_000)
    assert driver.claim(later).reason == "incarnation_retired"
    assert driver.claim(later, worker="w1/b").kind == "claimed"
    assert driver.finish(unknown).kind == "evidence"
    assert driver.states(unknown) == ("Quiesced", "Quiesced")


def test_a_claim_of_an_attested_incarnation_gets_no_permit() -> None:
    driver = owned_checkpoint(spec(), spec("other"))
    unknown = driver.admitted(1_000)
    (claimed,) = driver.materialise(1_000, name="other").detail["runs"]
    driver.claim(claimed)
    driver.lose(unknown)
    assert attest_all(driver).kind == "done"
    assert driver.admit(claimed).reason == "incarnation_retired"
    assert driver.states(claimed) == ("Active", "Claimed")


@pytest.mark.parametrize("wrong", ["one is missing", "one too many", "another incarnation's", "named twice", "none"])
def test_a_mismatched_attempt_list_is_rejected_with_the_current_one(wrong: str) -> None:
    driver, unknown, cancelling = lost_host()
    right = listed(driver)
    rows = {
        "one is missing": right[1:],
        "one too many": (*right, AttestedRow("no-such-run", 1, 1)),
        "another incarnation's": (*right[1:], AttestedRow(right[0].run_id, 2, right[0].row_revision)),
        "named twice": (*right, right[0]),
        "none": (),
    }[wrong]
    refused = attest_all(driver, attempts=rows)
    assert (refused.kind, refused.reason, refused.changed) == ("refused", "list_changed", ())
    current = {(row["run_id"], row["attempt"], row["row_revision"]) for row in refused.detail["attempts"]}
    assert current == {(row.run_id, row.attempt, row.row_revision) for row in right}
    assert driver.states(unknown) == ("Unknown", "Unknown")
    assert driver.states(cancelling) == ("Cancelling", "Cancelling")
    assert not queries.is_retired(driver.db, "w1", "a")


def test_one_changed_row_rejects_the_whole_attestation() -> None:
    driver, unknown, cancelling = lost_host()
    read = listed(driver)
    driver.report(Accept, unknown, execution_id="e1", started_ms=1_500)
    refused = attest_all(driver, attempts=read)
    assert (refused.reason, [row["run_id"] for row in refused.detail["attempts"]]) == ("row_changed", [unknown])
    assert driver.states(cancelling) == ("Cancelling", "Cancelling")
    assert attest_all(driver).kind == "done"


def test_an_incarnation_with_open_attempts_cannot_be_attested() -> None:
    driver = owned_checkpoint(spec(), spec("other"))
    unknown = driver.admitted(1_000)
    (running,) = driver.materialise(1_000, name="other").detail["runs"]
    driver.claim(running)
    driver.admit(running)
    driver.lose(unknown)
    refused = attest_all(driver)
    assert (refused.reason, refused.detail) == ("still_open", {"open": 1})
    driver.cancel(running)
    assert attest_all(driver).reason == "still_open"  # its stop may still be confirmed
    driver.lose(running)
    assert attest_all(driver).kind == "done"


def test_an_unused_permit_blocks_incarnation_attestation() -> None:
    driver, unknown, _ = lost_host()
    read = listed(driver)
    arguments = (driver.operation(principal="rita"), "w1", "a", "Rita", "it must be dead", "no answer to ping", read)
    refused = driver.do(AttestIncarnationOp(*arguments))
    assert (refused.reason, refused.detail) == ("permit_unused", {"after": "1970-01-01T00:01:01Z"})
    assert driver.states(unknown) == ("Unknown", "Unknown")
    assert attest_all(driver).kind == "done", "the attestation is accepted once the permit has expired"


def test_an_unknown_or_empty_incarnation_has_nothing_to_attest() -> None:
    driver, _, _ = lost_host()
    for whose in ({"incarnation": "z"}, {"worker": "w2"}, {"worker": "", "incarnation": ""}):
        assert attest_all(driver, **whose, attempts=()).reason == "nothing_to_attest"


def test_attestation_text_is_required_and_bounded() -> None:
    driver, _, _ = lost_host()
    assert attest_all(driver, statement=" ").reason == "incomplete"
    assert attest_all(driver, evidence="x" * 5_000).reason == "attestation_too_long"
    many = tuple(AttestedRow("r", n, 1) for n in range(1, 1_002))
    assert attest_all(driver, attempts=many).reason == "too_many_attempts"


def test_the_same_key_returns_the_same_result() -> None:
    driver, _, _ = lost_host()
    rows, operation = listed(driver), driver.operation("k", principal="rita")
    first = attest_all(driver, operation=operation, attempts=rows)
    again = attest_all(driver, operation=operation, attempts=rows)
    assert (again.again, again.detail, again.changed) == (True, first.detail, ())


def test_the_attestable_query_agrees_with_the_attempt_table() -> None:
    driver = owned_checkpoint(spec(), spec("other"))
    for at, attempt in enumerate([*(pairs.in_state(state) for state in AttemptState), pairs.unresolved()]):
        run_id = f"r{at}"
        columns = [row[1] for row in driver.db.execute("PRAGMA table_info(attempts)")]
        values = {**msgspec.to_builtins(attempt), "run_id": run_id}
        driver.db.execute(
            f"INSERT INTO attempts VALUES ({', '.join('?' * len(columns))})", [values[c] for c in columns]
        )
    found = attestable.in_slice(driver.db, attestable.Slices().next_bounds(driver.db), -1)
    may = {(each.state, each.unresolved) for each in found}
    assert may == {(AttemptState.UNKNOWN, False), (AttemptState.CANCELLING, True)}
    plan = driver.db.execute(
        "EXPLAIN QUERY PLAN SELECT * FROM attempts WHERE (state = 'Unknown' OR (state = 'Cancelling' AND unresolved = 1))"
        " AND worker = 'w1' AND incarnation = 'a' ORDER BY run_id, n"
    ).fetchall()
    assert "attempts_attestable" in str(plan)
