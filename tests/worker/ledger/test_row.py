import itertools

import pytest
from msgspec.structs import replace

from fencepost.worker.ledger.row import (
    TRANSITIONS,
    Acknowledge,
    AcknowledgeAccept,
    Adopt,
    Command,
    ConfirmOffer,
    Consume,
    Denied,
    DiscardOffer,
    Done,
    ExtendRetention,
    Fence,
    LedgerRow,
    MarkLost,
    Reason,
    RecordEviction,
    RecordHistory,
    RecordPermit,
    RecordStop,
    Reserve,
    RowState,
    StoreOutcome,
    StoreReceipt,
    step,
)
from fencepost.worker.outcome import Outcome, Receipt
from tests.support.fake_owner import claim

BINDING = claim(("r1", 1), incarnation="i1", ledger="l1").binding
ENDED = Outcome(succeeded=True, reason=None, exit_code=0, ended_ms=9)
RECEIPT = Receipt(execution_id="x", started_ms=4)
COMMANDS: list[Command] = [
    Reserve(BINDING, "x1"),
    Adopt(BINDING, "pod", RECEIPT),
    Consume("i1", 7, 1.0, 60.0),
    DiscardOffer("x1"),
    ConfirmOffer("x1"),
    Fence("why"),
    RecordPermit(exists=True),
    StoreReceipt(RECEIPT),
    StoreOutcome(ENDED),
    RecordStop(),
    RecordHistory({"job": "was running"}),
    MarkLost("gone"),
    AcknowledgeAccept(),
    Acknowledge("recorded"),
    RecordEviction(),
    ExtendRetention(),
]
ROW = LedgerRow(binding=BINDING, reservation="x1", reserved_ms=1)
ROWS: list[LedgerRow | None] = [
    None,
    *(replace(ROW, state=state, offered=True) for state in RowState if state is not RowState.DISCARDED),
]

# Written out a second time, by hand: what each state lets happen.
ALLOWED = {
    None: "Reserve>reserved Adopt>accepted",
    RowState.RESERVED: "Consume>consumed Fence>fenced RecordStop>fenced MarkLost>lost DiscardOffer>discarded",
    RowState.CONSUMED: "StoreReceipt>accepted StoreOutcome>ended RecordStop>consumed MarkLost>lost",
    RowState.ACCEPTED: "AcknowledgeAccept>accepted StoreOutcome>ended RecordStop>accepted RecordHistory>accepted MarkLost>lost",
    RowState.ENDED: "AcknowledgeAccept>ended Acknowledge>ended",
    RowState.FENCED: "RecordStop>fenced RecordPermit>fenced Acknowledge>fenced ConfirmOffer>fenced DiscardOffer>discarded",
    RowState.LOST: "AcknowledgeAccept>lost Acknowledge>lost ConfirmOffer>lost DiscardOffer>discarded",
}
NEWS = "StoreOutcome>ended MarkLost>lost"
"""What may be said of a lost attempt once what was said of it before is answered."""


def test_every_command_type_is_covered() -> None:
    assert {type(command) for command in COMMANDS} == set(Command.__args__)


@pytest.mark.parametrize(("row", "command"), list(itertools.product(ROWS, COMMANDS)))
def test_every_pair_of_state_and_command(row: LedgerRow | None, command: Command) -> None:
    state = row.state if row is not None else None
    allowed = dict(each.split(">") for each in ALLOWED[state].split())
    after, decision = step(row, command, now_ms=50)
    target = allowed.get(type(command).__name__)
    if target is None:
        assert decision == Denied(Reason.ILLEGAL_MOVE, state)
        assert after == row
    else:
        assert decision == Done()
        assert after is not None
        assert after.state.value == target


def test_a_permit_is_consumed_only_once_and_only_from_a_reservation() -> None:
    into = {state for (state, _), target in TRANSITIONS.items() if target is RowState.CONSUMED and state is not target}
    assert into == {RowState.RESERVED}
    back = {state for (state, _), target in TRANSITIONS.items() if target is RowState.RESERVED}
    assert back == {None}, "no existing row may return to the reserved state"


@pytest.mark.parametrize(
    "history",
    [
        [Consume("i1", 7, 1.0, 60.0), MarkLost("gone")],
        [Fence("why", permit_known=True)],
        [RecordStop()],
        [MarkLost("gone"), ConfirmOffer("x1")],
        [DiscardOffer("x1"), Reserve(BINDING, "x2", offered=True)],
    ],
)
def test_only_the_named_offer_without_a_permit_is_discarded(history):
    row = replace(ROW, offered=True)
    for command in history:
        row, decision = step(row, command, now_ms=5)
        assert decision == Done()
    assert step(row, DiscardOffer("x1"), now_ms=6) == (row, Denied(Reason.NOT_OFFERED, row.state))


def test_another_incarnation_never_consumes() -> None:
    row, decision = step(ROW, Consume("i2", 7, 1.0, 60.0), now_ms=5)
    assert decision == Denied(Reason.OTHER_INCARNATION, RowState.RESERVED)
    assert row == ROW


@pytest.mark.parametrize(("waited_s", "expected"), [(60.0, Done()), (60.001, Reason.GRANT_EXPIRED)])
def test_a_late_grant_is_dropped(waited_s: float, expected: object) -> None:
    _, decision = step(ROW, Consume("i1", 7, waited_s, 60.0), now_ms=5)
    assert expected in (decision, getattr(decision, "reason", None))


@pytest.mark.parametrize("command", COMMANDS[:-2], ids=lambda command: type(command).__name__)
def test_an_acknowledged_row_is_final_unless_a_lost_one_gets_new_evidence(command: Command) -> None:
    for row in ROWS[1:]:
        assert row is not None
        settled = replace(row, answer="recorded", answered_ms=20)
        after, decision = step(settled, command, now_ms=50)
        news = dict(each.split(">") for each in NEWS.split()) if row.state is RowState.LOST else {}
        if type(command).__name__ in news:
            assert after is not None
            assert (after.state.value, after.answer, after.answered_ms) == (news[type(command).__name__], None, None)
        else:
            assert after == settled
            assert isinstance(decision, Denied)


@pytest.mark.parametrize("state", [RowState.ENDED, RowState.FENCED, RowState.LOST])
def test_only_an_acknowledged_row_can_extend_its_retention(state: RowState) -> None:
    open_row = replace(ROW, state=state)
    settled = replace(open_row, answer="recorded", answered_ms=20)
    assert step(settled, ExtendRetention(), now_ms=50) == (replace(settled, answered_ms=50), Done())
    assert step(open_row, ExtendRetention(), now_ms=50) == (open_row, Denied(Reason.ILLEGAL_MOVE, state))


def test_the_first_stop_counts() -> None:
    row, _ = step(replace(ROW, state=RowState.ACCEPTED), RecordStop(), now_ms=50)
    row, _ = step(row, RecordStop(), now_ms=60)
    assert row is not None
    assert row.stop_noted_ms == 50


def test_a_stop_after_the_recorded_end_changes_nothing() -> None:
    ended = replace(ROW, state=RowState.ENDED, outcome=ENDED)
    assert step(ended, RecordStop(), now_ms=50) == (ended, Denied(Reason.ILLEGAL_MOVE, RowState.ENDED))
