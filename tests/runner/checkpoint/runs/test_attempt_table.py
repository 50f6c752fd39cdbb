"""Every (state, command) pair of the attempt table, against an independent grid."""

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states import attempt_commands as words
from fencepost.runner.checkpoint.states.attempt import MOVES, TERMINAL, UNCERTAIN, holds_capacity, step, was_launched
from fencepost.runner.checkpoint.states.attempt_commands import COMMANDS, Reason
from tests.support import pairs

# A state: it goes there. grant / regrant: the permit. keep: evidence, unchanged. exists: a permit stands.
# permitted, fenced: denied for ever with that reason. no: refused with the state. again: the same answer as before.
# The commands fit: same worker, life and ledger, every guard holds; the results differ from what was recorded before.
GRID = """
            Claim   Admit     Fence       Cancel      Accept     Finish    ConfirmStopped Forfeit   HandOver   CannotTell Quiet     Lose       Resume   Attest   Restore    Adopt      ConfirmExit
-           Claimed no        no          no          no         no        no             no        no         no         no        no         no       no       Unknown    no         no
Claimed     again   grant     NotLaunched NotLaunched no         no        no             no        no         no         no        no         no       no       Unknown    no         no
Admitted    no      regrant   exists      Cancelling  Accepted   Succeeded no             Failed    Admitted   Unknown    Unknown   Unknown    again    no       Unknown    Accepted   no
Accepted    no      permitted exists      Cancelling  keep       Succeeded no             no        Accepted   Unknown    Unknown   Unknown    again    no       Unknown    Accepted   no
Cancelling  no      permitted exists      again       Cancelling Succeeded Cancelled      Cancelled Cancelling Cancelling Cancelled Cancelling again    no       Cancelling Cancelling Quiesced
unresolved  no      permitted exists      again       Cancelling Succeeded Cancelled      Cancelled Cancelling Cancelling Cancelled Cancelling again    Quiesced Cancelling Cancelling Quiesced
Unknown     no      permitted exists      Cancelling  Unknown    Succeeded keep           Failed    keep       keep       keep      keep       Admitted Quiesced Unknown    Unknown    Quiesced
Succeeded   no      permitted exists      no          keep       keep      keep           keep      keep       keep       keep      keep       no       no       no         no         no
Failed      no      permitted exists      no          keep       keep      keep           keep      keep       keep       keep      keep       no       no       no         no         no
Cancelled   no      permitted exists      no          keep       keep      keep           keep      keep       keep       keep      keep       no       no       no         no         no
NotLaunched no      fenced    again       no          keep       keep      keep           keep      keep       keep       keep      keep       no       no       no         no         no
Quiesced    no      permitted exists      no          keep       keep      keep           keep      keep       keep       keep      keep       no       no       no         no         no
"""

BY_NAME = {command.__name__: command for command in COMMANDS}
FITTING: dict[str, words.Command] = {
    "Claim": pairs.claim(),
    "Admit": pairs.admit(),
    "Fence": words.Fence(why="claim_deadline", worker=None),
    "Cancel": words.Cancel(),
    "Accept": pairs.accept(execution_id="other"),
    "Finish": pairs.finish(ended_ms=99),
    "ConfirmStopped": pairs.stopped(ended_ms=99),
    "Forfeit": pairs.forfeit(),
    "HandOver": pairs.hand_over(),
    "CannotTell": pairs.cannot_tell(),
    "Quiet": pairs.quiet(),
    "Lose": words.Lose("not_held"),
    "Resume": words.Resume("b", "disk"),
    "ConfirmExit": words.ConfirmExit("disk"),
    "Adopt": words.Adopt("w2", "c", "other disk", pairs.in_state(AttemptState.ACCEPTED).revision, "found"),
    "Attest": pairs.attest(),
    "Restore": pairs.RESTORE,
}


def cells() -> list[tuple[str, str, str]]:
    heading, *rows = GRID.strip().splitlines()
    columns = heading.split()
    return [
        (row.split()[0], column, cell) for row in rows for column, cell in zip(columns, row.split()[1:], strict=True)
    ]


def attempt_in(state: str) -> Attempt | None:
    special = {"-": lambda: None, "unresolved": pairs.unresolved}
    return special[state]() if state in special else pairs.in_state(AttemptState(state))


DENIED = {Reason.ALREADY_PERMITTED: "permitted", Reason.FENCED: "fenced"}


def outcome(before: Attempt | None, after: Attempt | None, decision: words.Decision) -> str:
    if isinstance(decision, words.Denied):
        assert decision.reason in {Reason.ILLEGAL_MOVE, Reason.STILL_STOPPING, *DENIED}
        assert decision.state is (None if before is None else before.state)
        return DENIED.get(decision.reason, "no")
    if isinstance(decision, words.Moved):
        assert after is not None
        return "again" if decision.again else after.state.value
    if isinstance(decision, words.Granted):
        return "regrant" if decision.again else "grant"
    return "exists" if isinstance(decision, words.PermitExists) else "keep"


def test_the_grid_names_every_pair() -> None:
    named = {(state, command) for state, command, _ in cells()}
    states = {"-", "unresolved", *(state.value for state in AttemptState)}
    assert named == {(state, command) for state in states for command in BY_NAME}
    assert set(FITTING) == set(BY_NAME)


@pytest.mark.parametrize(("state", "command", "cell"), cells())
def test_pair(state: str, command: str, cell: str) -> None:
    before = attempt_in(state)
    if command == "Adopt" and before is not None:
        before = replace(before, kind="remote")
    facts = pairs.facts()
    if command == "ConfirmExit" and before is not None:
        before, facts = replace(before, kind="task"), replace(facts, idempotent=True, accepts_host_proof=True)
    after, decision = step(before, FITTING[command], facts, now_ms=pairs.now_for(FITTING[command]))
    assert outcome(before, after, decision) == cell
    if cell in {"no", "exists", "permitted", "fenced", "again", "regrant"}:
        assert after is before
    if cell == "keep":
        assert after is not None
        assert before is not None
        assert after.state is before.state
        assert (after.unresolved, after.outran_cancel) == (before.unresolved, before.outran_cancel)
        assert len(after.evidence) > len(before.evidence)


@pytest.mark.parametrize(("state", "command", "cell"), cells())
def test_a_terminal_attempt_has_a_finish_time(state: str, command: str, cell: str) -> None:
    after, _ = step(attempt_in(state), FITTING[command], pairs.facts(), now_ms=pairs.now_for(FITTING[command]))
    assert after is None or (after.ended_ms is not None) == (after.state in TERMINAL), cell


def test_every_row_of_the_table_is_reached_by_the_grid() -> None:
    refused = {(state, command) for state, command, cell in cells() if cell == "no"}
    for state, command in MOVES:
        named = ("-" if state is None else state.value, command.__name__)
        assert named not in refused or named == ("Cancelling", "Attest"), named  # only while it is not unresolved


@pytest.mark.parametrize("state", [each for each in AttemptState if each is not AttemptState.CLAIMED])
def test_no_command_leads_to_a_second_permit(state: AttemptState) -> None:
    before = attempt_in(state.value)
    for command in FITTING.values():
        after, decision = step(before, command, pairs.facts(), now_ms=pairs.now_for(command))
        assert after is not None
        assert not (isinstance(decision, words.Granted) and not decision.again)
        assert before is not None
        assert after.token == before.token


def test_permit_and_fence_are_mutually_exclusive() -> None:
    for state, command, _ in cells():
        after, _decision = step(
            attempt_in(state), FITTING[command], pairs.facts(), now_ms=pairs.now_for(FITTING[command])
        )
        assert after is None or after.token is None or not after.fenced


def test_holds_capacity_and_was_launched_by_state() -> None:
    holding = {state for state in AttemptState if holds_capacity(pairs.in_state(state))}
    assert holding == {AttemptState.CLAIMED, *UNCERTAIN}
    launched = {state for state in AttemptState if was_launched(pairs.in_state(state))}
    assert launched == set(AttemptState) - {AttemptState.CLAIMED, AttemptState.NOT_LAUNCHED}
    assert not was_launched(pairs.attempt_after(pairs.admit(), pairs.forfeit()))
    assert set(TERMINAL) | set(UNCERTAIN) | {AttemptState.CLAIMED} == set(AttemptState)
