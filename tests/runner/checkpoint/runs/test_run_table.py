"""Every row of the run table (docs/internals/state-machines.md, Runs), and every (state, command) pair."""

from typing import Any

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.records import Attempt, AttemptState, RunState
from fencepost.runner.checkpoint.states import attempt_commands as words
from fencepost.runner.checkpoint.states import run as runs
from fencepost.runner.checkpoint.states.attempt import step as attempt_step
from fencepost.runner.checkpoint.states.repeats import RepeatPolicy
from fencepost.runner.checkpoint.states.run import COMMANDS, RunHistory, RunStatus, derive_status, expiry_ms, step
from tests.support import pairs

A = AttemptState
R = RunState
CLOSES_MS = 3_600_000


def failed(n: int = 1) -> Attempt:
    return pairs.in_state(A.FAILED, n)


def forfeited(n: int = 1) -> Attempt:
    return pairs.attempt_after(pairs.admit(), pairs.forfeit(), n=n)


def outran_cancel(n: int = 1, *, succeeded: bool = True) -> Attempt:
    return pairs.attempt_after(pairs.admit(), words.Cancel(), pairs.finish(succeeded=succeeded), n=n)


def case(*attempts: Attempt, **changes: Any) -> RunHistory:
    return RunHistory(**{"attempts": attempts, "start_deadline_ms": CLOSES_MS, **changes})


def delivery(*attempts: Attempt, **changes: Any) -> RunHistory:
    return case(*attempts, **{"delivers": True, "attempts_allowed": None, **changes})


def lost(n: int = 1) -> Attempt:
    """Return a try of which no answer was seen in time."""
    return pairs.delivery_after(words.Lose("no_answer"), n=n, now_ms=pairs.DELIVERY_DEADLINE_MS)


def arrived(n: int = 1) -> Attempt:
    """Return a try whose answer came after it had been given up for lost."""
    return pairs.delivery_after(words.Lose("no_answer"), pairs.finish(), n=n, now_ms=pairs.DELIVERY_DEADLINE_MS)


def moved(before: RunHistory, command: runs.Command, now_ms: int = 0) -> tuple[RunHistory, RunStatus]:
    after, standing = step(before, command, now_ms=now_ms)
    assert standing is not None, "the command must be allowed"
    return after, standing


def settled(before: RunHistory, command: words.Command, n: int = 1, now_ms: int = 0) -> tuple[RunHistory, RunStatus]:
    """Move one attempt and settle its run."""
    at_ms = pairs.EXPIRED_MS if isinstance(command, words.Attest) else now_ms
    attempt, _ = attempt_step(before.attempts[n - 1], command, pairs.facts(), now_ms=at_ms)
    assert attempt is not None
    return moved(before, runs.Settle(attempt), now_ms)


RESTORE = runs.Restore(run_id="r", n=2, pool="default", digest="d", generation=2, start_deadline_ms=30 * CLOSES_MS)
UNKNOWN = pairs.in_state(A.UNKNOWN)
ADMITTED = pairs.in_state(A.ADMITTED)

STANDINGS = [
    (case(), R.PENDING, None),
    (case(given_up="overlap"), R.SKIPPED, "overlap"),
    (case(pairs.in_state(A.CLAIMED)), R.ACTIVE, None),
    (case(ADMITTED), R.ACTIVE, None),
    (case(pairs.in_state(A.ACCEPTED)), R.ACTIVE, None),
    (case(pairs.in_state(A.NOT_LAUNCHED)), R.PENDING, None),
    (case(forfeited()), R.PENDING, None),
    (case(failed()), R.FAILED, "exit"),
    (case(failed(), attempts_allowed=2), R.PENDING, None),
    (case(failed(), failed(2), attempts_allowed=2), R.FAILED, "exit"),
    (case(forfeited(), failed(2), attempts_allowed=2), R.PENDING, None),
    (case(pairs.in_state(A.SUCCEEDED)), R.SUCCEEDED, None),
    (case(UNKNOWN), R.UNKNOWN, "worker_out_of_contact"),
    (case(pairs.in_state(A.QUIESCED)), R.QUIESCED, None),
    # A delivery is tried again whatever became of its tries.
    (delivery(), R.PENDING, None),
    (delivery(lost()), R.PENDING, None),
    (delivery(lost(), failed(2), lost(3)), R.PENDING, None),
    (delivery(lost(), failed(2), attempts_allowed=2), R.FAILED, "exit"),
    (delivery(arrived(), failed(2)), R.SUCCEEDED, None),
    (delivery(arrived(), pairs.in_state(A.NOT_LAUNCHED, 2)), R.SUCCEEDED, None),
    (delivery(arrived(), failed(2), reopened_after=2), R.PENDING, None),
    # Closed while Pending.
    (case(given_up="missed_window"), R.SKIPPED, "missed_window"),
    (case(pairs.in_state(A.NOT_LAUNCHED), given_up="missed_window"), R.SKIPPED, "missed_window"),
    (case(forfeited(), given_up="missed_window"), R.SKIPPED, "missed_window"),
    (delivery(failed(), given_up="missed_window"), R.FAILED, "exit"),
    (delivery(failed(), lost(2), given_up="missed_window"), R.FAILED, "no_answer"),
    (delivery(given_up="missed_window"), R.SKIPPED, "missed_window"),
    # Cancelled.
    (case(cancelled=True), R.CANCELLED, None),
    (case(failed(), cancelled=True), R.CANCELLED, None),
    (case(pairs.in_state(A.NOT_LAUNCHED), cancelled=True), R.CANCELLED, None),
    (case(pairs.in_state(A.CANCELLING), cancelled=True), R.CANCELLING, None),
    (case(pairs.in_state(A.CANCELLED), cancelled=True), R.CANCELLED, None),
    (case(pairs.in_state(A.QUIESCED), cancelled=True), R.QUIESCED, None),
    (case(outran_cancel(), cancelled=True), R.SUCCEEDED, None),
    (case(outran_cancel(succeeded=False), cancelled=True), R.FAILED, "exit"),
    # Opened again, and nothing launched since: it stands as it did.
    (case(outran_cancel(succeeded=False), reopened_after=1, cancelled=True), R.FAILED, "exit"),
    (case(pairs.in_state(A.SUCCEEDED), reopened_after=1, cancelled=True), R.SUCCEEDED, None),
    (case(pairs.in_state(A.SUCCEEDED), reopened_after=1, given_up="superseded"), R.SUCCEEDED, None),
    (case(pairs.in_state(A.CANCELLED), reopened_after=1, given_up="missed_window"), R.CANCELLED, None),
    (case(pairs.in_state(A.QUIESCED), forfeited(2), reopened_after=1, given_up="superseded"), R.QUIESCED, None),
    (case(pairs.in_state(A.SUCCEEDED), failed(2), reopened_after=1, given_up="superseded"), R.FAILED, "exit"),
    (case(outran_cancel(), pairs.in_state(A.CANCELLED, 2), reopened_after=1, cancelled=True), R.CANCELLED, None),
]


@pytest.mark.parametrize(("stands", "state", "reason"), STANDINGS)
def test_a_state_is_a_function_of_attempts_and_decisions(stands: RunHistory, state: R, reason: str | None) -> None:
    assert derive_status(stands) == RunStatus(state, reason)


def test_a_claim_moves_pending_to_active() -> None:
    assert moved(case(), runs.Start(pairs.in_state(A.CLAIMED)))[1].state is R.ACTIVE


@pytest.mark.parametrize("attempts", [(), (failed(),), (pairs.in_state(A.NOT_LAUNCHED),)])
def test_cancelling_a_pending_run_cancels_it_at_once(attempts: tuple[Attempt, ...]) -> None:
    assert moved(case(*attempts, attempts_allowed=2), runs.Cancel())[1].state is R.CANCELLED


def test_cancelling_an_active_run_fences_an_attempt_without_a_permit() -> None:
    after, standing = moved(case(pairs.in_state(A.CLAIMED)), runs.Cancel())
    assert (standing.state, after.attempts[0].state) == (R.CANCELLED, A.NOT_LAUNCHED)


def test_a_cancelled_unknown_run_resolves_by_its_next_report() -> None:
    cancelling, standing = moved(case(UNKNOWN), runs.Cancel())
    assert standing.state is R.CANCELLING
    assert settled(cancelling, pairs.finish())[1].state is R.SUCCEEDED
    assert settled(cancelling, pairs.stopped())[1].state is R.CANCELLED
    assert settled(cancelling, pairs.attest())[1].state is R.QUIESCED


def test_no_retry_follows_a_cancelled_run() -> None:
    cancelling, _ = moved(case(ADMITTED, attempts_allowed=5), runs.Cancel())
    assert settled(cancelling, pairs.finish(succeeded=False))[1] == RunStatus(R.FAILED, "exit")


def test_expiry_ms() -> None:
    assert expiry_ms(case()) == CLOSES_MS
    assert expiry_ms(case(pairs.in_state(A.NOT_LAUNCHED), forfeited(2))) == CLOSES_MS
    assert expiry_ms(case(failed())) is None
    assert expiry_ms(delivery()) == expiry_ms(delivery(failed(), lost(2))) == CLOSES_MS


@pytest.mark.parametrize("command", [words.Fence(why="claim_deadline", worker=None)])
def test_an_unlaunched_attempt_is_retried_until_the_window_closes(command: words.Command) -> None:
    active = case(pairs.in_state(A.CLAIMED))
    assert settled(active, command, now_ms=CLOSES_MS - 1)[1].state is R.PENDING
    assert settled(active, command, now_ms=CLOSES_MS)[1] == RunStatus(R.SKIPPED, "missed_window")


def test_a_forfeit_after_the_window_closed_is_a_miss() -> None:
    assert settled(case(ADMITTED), pairs.forfeit())[1].state is R.PENDING
    assert settled(case(ADMITTED), pairs.forfeit(), now_ms=CLOSES_MS)[1] == RunStatus(R.SKIPPED, "missed_window")


def test_retries_after_a_launch_ignore_the_window() -> None:
    active = case(ADMITTED, attempts_allowed=2)
    assert settled(active, pairs.finish(succeeded=False), now_ms=10 * CLOSES_MS)[1].state is R.PENDING


def test_unknown_resolves_like_active() -> None:
    unknown = case(UNKNOWN, attempts_allowed=2)
    assert settled(unknown, pairs.finish())[1].state is R.SUCCEEDED
    assert settled(unknown, pairs.finish(succeeded=False))[1].state is R.PENDING
    assert settled(unknown, pairs.forfeit())[1].state is R.PENDING
    assert settled(unknown, pairs.attest())[1].state is R.QUIESCED


def test_unknown_is_never_retried_under_hold() -> None:
    after, standing = settled(case(ADMITTED, attempts_allowed=9), pairs.cannot_tell())
    assert (standing.state, len(after.attempts)) == (R.UNKNOWN, 1)


def test_displacing_a_pending_run_skips_it_as_superseded() -> None:
    assert moved(case(), runs.Displace())[1] == RunStatus(R.SKIPPED, "superseded")


def test_a_pre_claimed_run_whose_schedule_changes_is_fenced() -> None:
    after, standing = moved(case(pairs.in_state(A.CLAIMED)), runs.Displace())
    assert (standing, after.attempts[0].state) == (RunStatus(R.SKIPPED, "superseded"), A.NOT_LAUNCHED)
    assert step(case(ADMITTED), runs.Displace(), now_ms=0) == (case(ADMITTED), None)


@pytest.mark.parametrize("state", [A.CLAIMED, A.ADMITTED, A.ACCEPTED, A.UNKNOWN])
def test_restore_makes_the_open_attempt_unknown(state: A) -> None:
    after, standing = moved(case(pairs.in_state(state)), RESTORE)
    assert standing == RunStatus(R.UNKNOWN, "restored")
    assert [attempt.state for attempt in after.attempts] == [A.UNKNOWN]
    assert settled(after, pairs.attest())[1].state is R.QUIESCED
    assert moved(after, runs.Cancel())[1].state is R.CANCELLING


def test_restore_does_not_undo_a_cancel() -> None:
    after, standing = moved(case(pairs.in_state(A.CANCELLING), cancelled=True), RESTORE)
    assert standing == RunStatus(R.CANCELLING, "unresolved")
    assert (after.cancelled, after.attempts[0].reason) == (True, "restored")
    assert settled(after, pairs.attest())[1].state is R.QUIESCED


@pytest.mark.parametrize("attempts", [(), (failed(),)])
def test_restore_adds_an_unknown_placeholder_attempt_to_a_pending_run(attempts: tuple[Attempt, ...]) -> None:
    after, standing = moved(case(*attempts, attempts_allowed=2), RESTORE)
    assert standing == RunStatus(R.UNKNOWN, "restored")
    made = after.attempts[-1]
    assert (made.n, made.state, made.worker, made.token) == (RESTORE.n, A.UNKNOWN, "", None)


@pytest.mark.parametrize("state", [A.CLAIMED, A.ADMITTED, A.ACCEPTED, A.CANCELLING])
def test_restore_resumes_a_delivery_with_a_new_deadline(state: A) -> None:
    before = delivery(pairs.delivery_attempt(state), cancelled=state is A.CANCELLING)
    after, standing = moved(before, RESTORE, now_ms=50_000)
    stays = {A.CANCELLING: (R.CANCELLING, A.CANCELLING)}.get(state, (R.ACTIVE, A.ADMITTED))
    assert (standing.state, after.attempts[0].state) == stays
    assert after.attempts[0].admitted_ms == 50_000, "the delivery's timeout must count from the restore"
    assert after.start_deadline_ms == RESTORE.start_deadline_ms
    waiting, standing = moved(delivery(lost()), RESTORE)
    assert (standing.state, len(waiting.attempts)) == (R.PENDING, 1)


def test_reopen_resets_a_run_only_if_no_attempt_is_uncertain() -> None:
    ended = delivery(outran_cancel(succeeded=False), cancelled=True)
    after, standing = moved(ended, runs.Reopen(99 * CLOSES_MS))
    assert standing.state is R.PENDING
    assert expiry_ms(after) == 99 * CLOSES_MS
    claimed, standing = moved(after, runs.Start(pairs.in_state(A.CLAIMED, 2)))
    assert standing.state is R.ACTIVE
    assert moved(claimed, runs.Cancel())[1].state is R.FAILED, "an unlaunched rerun must keep the earlier result"
    assert step(case(UNKNOWN), runs.Reopen(9), now_ms=0)[1] is None


def test_a_missed_run_can_be_reopened_only_if_it_is_a_delivery() -> None:
    assert moved(delivery(given_up="missed_window"), runs.Reopen(9))[1].state is R.PENDING
    assert step(case(given_up="missed_window"), runs.Reopen(9), now_ms=0)[1] is None


@pytest.mark.parametrize(
    ("reason", "exit_code", "retried"),
    [("exit", 75, True), ("exit", 1, False), ("exit", None, False), ("timeout", 75, False), ("refused", None, False)],
)
def test_only_listed_exit_codes_are_retried(reason: str, exit_code: int | None, retried: bool) -> None:
    attempt = pairs.attempt_after(pairs.admit(), pairs.finish(succeeded=False, reason=reason, exit_code=exit_code))
    named = case(attempt, attempts_allowed=3, policy=RepeatPolicy(retried_codes=frozenset({75, -9})))
    assert derive_status(named) == (RunStatus(R.PENDING) if retried else RunStatus(R.FAILED, reason))
    assert derive_status(replace(named, policy=RepeatPolicy())) == RunStatus(R.PENDING)
    assert derive_status(replace(named, policy=RepeatPolicy(retried_codes=frozenset()))).state is R.FAILED


def test_listed_exit_codes_do_not_apply_to_unlaunched_attempts() -> None:
    assert derive_status(case(forfeited(), policy=RepeatPolicy(retried_codes=frozenset({75})))).state is R.PENDING
    assert (
        derive_status(case(pairs.in_state(A.NOT_LAUNCHED), policy=RepeatPolicy(retried_codes=frozenset({75})))).state
        is R.PENDING
    )


EXAMPLES = {
    R.PENDING: case(failed(), attempts_allowed=2),
    R.ACTIVE: case(pairs.in_state(A.CLAIMED)),
    R.CANCELLING: case(pairs.in_state(A.CANCELLING), cancelled=True),
    R.UNKNOWN: case(UNKNOWN),
    R.SUCCEEDED: case(pairs.in_state(A.SUCCEEDED)),
    R.FAILED: case(failed()),
    R.CANCELLED: case(pairs.in_state(A.NOT_LAUNCHED), cancelled=True),
    R.QUIESCED: case(pairs.in_state(A.QUIESCED)),
    R.SKIPPED: case(pairs.in_state(A.NOT_LAUNCHED), given_up="missed_window"),
}


# What each command makes of each example; what is not named is refused. Written by hand, not taken from `MOVES`.
MOVED: dict[R, dict[type[runs.Command], R]] = {
    R.PENDING: {
        runs.Start: R.ACTIVE,
        runs.Settle: R.PENDING,
        runs.Cancel: R.CANCELLED,
        runs.Close: R.FAILED,  # its one attempt did
        runs.Displace: R.FAILED,
        runs.Restore: R.UNKNOWN,
    },
    R.ACTIVE: {
        runs.Settle: R.ACTIVE,
        runs.Cancel: R.CANCELLED,
        runs.Displace: R.SKIPPED,
        runs.Restore: R.UNKNOWN,
    },
    R.UNKNOWN: {runs.Settle: R.UNKNOWN, runs.Cancel: R.CANCELLING, runs.Restore: R.UNKNOWN},
    R.CANCELLING: {runs.Settle: R.CANCELLING, runs.Restore: R.CANCELLING},
    R.FAILED: {runs.Reopen: R.PENDING},
    R.SUCCEEDED: {runs.Reopen: R.PENDING},
    R.CANCELLED: {runs.Reopen: R.PENDING},
    R.QUIESCED: {runs.Reopen: R.PENDING},
    R.SKIPPED: {},
}


@pytest.mark.parametrize("state", list(R))
@pytest.mark.parametrize("kind", COMMANDS)
def test_every_pair_moves_or_is_refused(state: R, kind: type[runs.Command]) -> None:
    before = EXAMPLES[state]
    assert derive_status(before).state is state
    made = pairs.in_state(A.CLAIMED, len(before.attempts) + 1)
    by_kind: dict[type[runs.Command], runs.Command] = {
        runs.Start: runs.Start(made),
        runs.Settle: runs.Settle(before.attempts[-1]),
        runs.Cancel: runs.Cancel(),
        runs.Close: runs.Close(),
        runs.Displace: runs.Displace(),
        runs.Restore: RESTORE,
        runs.Reopen: runs.Reopen(1),
    }
    after, standing = step(before, by_kind[kind], now_ms=0)
    expected = MOVED[state].get(kind)
    assert (standing and standing.state) is expected
    assert expected is not None or after == before


@pytest.mark.parametrize(
    ("changes", "expected"),
    [({}, R.QUIESCED), ({"strict_failure": False}, R.FAILED), ({"reopened_after": 1}, R.FAILED)],
)
def test_a_failure_whose_retry_is_given_up_does_not_hide_an_attested_attempt(changes, expected):
    attempts = pairs.in_state(A.QUIESCED, 1), pairs.in_state(A.FAILED, 2)
    assert derive_status(case(*attempts, given_up="superseded", **changes)).state is expected


@pytest.mark.parametrize("decision", [{"cancelled": True}, {"given_up": "withdrawn"}])
@pytest.mark.parametrize(("strict", "expected"), [(True, R.QUIESCED), (False, R.FAILED)])
def test_a_rerun_that_never_launched_does_not_hide_an_attested_attempt(decision, strict, expected):
    attempts = pairs.in_state(A.QUIESCED, 1), pairs.in_state(A.FAILED, 2)
    assert derive_status(case(*attempts, reopened_after=2, strict_failure=strict, **decision)).state is expected


@pytest.mark.parametrize(("strict", "expected"), [(True, R.QUIESCED), (False, R.CANCELLED)])
def test_cancelled_rerun_of_an_attested_attempt_is_quiesced(strict, expected):
    attempts = pairs.in_state(A.QUIESCED, 1), pairs.in_state(A.CANCELLED, 2)
    for decision in ({"cancelled": True, "reopened_after": 1}, {"given_up": "superseded", "reopened_after": 2}):
        assert derive_status(case(*attempts, strict_cancel=strict, **decision)).state is expected
