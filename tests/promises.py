"""Invariant checkers shared by the simulators and the exhaustive search (docs/internals/guarantees.md, Invariants).

Callers pass the checkpoint's records together with independent observations from engines, workers, clients and
voters. Each checker yields violations, prefixed with the invariant's number.

| invariant | checker | used by |
|---|---|---|
| 1, 2, 3, 6, and that a definite state has its evidence | `check_attempt`, `check_run_work` | `search`, `simulate` |
| 4, and that a run is as definite as its attempts | `check_run` | `search`, `simulate` |
| 5 | `check_occurrences` | `search`, `simulate` |
| 7 | `check_overlap` | `search`, `simulate` |
| 8 | `check_linearizable` | `simulate`, `storms` |
| 10 | `check_digests` | `raft_faults`, `simulate` |
| 12 | `check_attestation` | `search`, `simulate` |
| 13 | `check_stop_cause` | `simulate` |
| 14 | `check_scope` | `simulate` |
| 15 | `check_views` | `simulate` |
| 16 | `check_delivery` | `simulate` |
| 17 | `check_notifications` | `simulate` |
| 18 | `check_shadow` | `simulate` |
| 19 | `check_dependant` | `simulate` |
| 20 | `check_slots` | `simulate` |
| 21 | `check_completion`, `check_repeat` | `simulate` |
| 22 | `check_notification_delay` | `simulate` |
| 23 | `check_turn` | `simulate` |
| 24 | `check_delivery_delay` | `simulate` |
| 29 | `check_required_work` | `simulate` |
| 32 | `check_single_effect` | `simulate` |
| 33 | `check_retry_follows_stop` | `simulate` |
| 34 | `check_pasted_command` | `simulate` |
| 35 | `check_single_run_per_period` | `search`, `simulate` |

9 and 11 concern future behaviour, so each caller tests them by sending a late proposal and running to quiescence.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Literal, NamedTuple

from tests.explore.linearizability.checker import check
from tests.explore.linearizability.history import Operation
from tests.explore.linearizability.model import Model

Work = Literal["none", "alive", "succeeded", "failed", "refused", "gone"]

ENDED = frozenset({"Succeeded", "Failed", "Cancelled", "NotLaunched", "Quiesced"})
ENDED_RUN = frozenset({"Succeeded", "Failed", "Cancelled", "Quiesced", "Skipped"})
BUSY_RUN = frozenset({"Active", "Unknown", "Cancelling"})
NOT_CONSUMED = "not_consumed"
NEVER_RAN = frozenset({NOT_CONSUMED, "not_started"})
"""Reasons of attempts that are tried again without using up a retry."""
NO_ANSWER = "no_answer"
"""A delivery attempt finished without a 2xx response. The request may or may not have arrived."""


class Attempt(NamedTuple):
    """An attempt's recorded state and its observed behaviour.

    Attributes:
        permits: number of distinct permits that were returned.
        submissions: how often an engine was asked to run it.
        work: the job's state in the engine; `alive` also if it may still start, `gone` if it ended without a result.
        released: its schedule frees the slot when the outcome is unknown.
        vouched: attested as stopped, either uncontradicted or with an explicit override (`check_attestation`).
    """

    n: int
    state: str
    reason: str | None = None
    fenced: bool = False
    released: bool = False
    permits: int = 0
    submissions: int = 0
    work: Work = "none"
    vouched: bool = False

    @property
    def counts(self) -> bool:
        """Whether the job counts towards overlap and capacity limits: running, and neither attested nor released."""
        return self.work == "alive" and not self.vouched and not self.released


class Run(NamedTuple):
    """A run's recorded state.

    Attributes:
        reopened_after: the last attempt before it was opened again, or 0.
        allowed: attempts in all, where failures are confirmed; None for no limit.
        delivers: the target is a webhook.
        releases: it holds no slot while its outcome is unknown.
        idempotent: it has declared `idempotent = true`.
    """

    state: str
    cancelled: bool
    reopened_after: int
    allowed: int | None
    delivers: bool
    releases: bool = False
    idempotent: bool = False


def check_attempt(attempt: Attempt) -> Iterator[str]:
    """Yield contradictions between an attempt's record and its observed behaviour."""
    state, launched, forfeited = attempt.state, attempt.submissions > 0, attempt.reason == NOT_CONSUMED
    if attempt.permits > 1:
        yield "invariant 1: two permits for one attempt"
    if launched and not attempt.permits:
        yield "invariant 1: submitted without a permit"
    if attempt.submissions > 1:
        yield "invariant 2: submitted twice"
    if attempt.permits and (state == "NotLaunched" or attempt.fenced):
        yield "invariant 3: a permit and a fence for one attempt"
    if launched and (state == "NotLaunched" or forfeited):
        yield f"promise 2: {state} {attempt.reason}, but it was submitted"
    if attempt.reason == "not_started" and attempt.work not in {"none", "refused"}:
        yield "promise 2: said never to have started, but it did"
    if state == "Succeeded" and attempt.work != "succeeded":
        yield "promise 2: Succeeded without the engine's word"
    if (
        state == "Failed"
        and not forfeited
        and attempt.reason != NO_ANSWER
        and attempt.work not in {"failed", "refused"}
    ):
        yield "promise 2: Failed without the engine's word"
    if (state, attempt.reason, attempt.work) == ("Quiesced", "proved_quiet", "alive"):
        yield "promise 2: proved to be quiet while its work is alive or can start"
    if state in ENDED and state != "Quiesced" and attempt.work == "alive":
        yield f"invariant 6: {state} while its work is alive or can start"


def check_run(run: Run, attempts: Sequence[Attempt]) -> Iterator[str]:
    """Yield inconsistencies between a run and its attempts, which must be ordered oldest first."""
    for attempt, _ in pairwise(attempts):
        has_arrived = run.delivers and run.state == "Succeeded" and attempt.state == "Succeeded"
        may_follow = attempt.state in {"Failed", "NotLaunched"} or _is_retried_stop(run, attempt)
        if not may_follow and attempt.n > run.reopened_after and not has_arrived:
            yield f"invariant 4: a next attempt exists although {attempt.n} is {attempt.state}"
    if any(attempt.released for attempt in attempts) and not run.releases:
        yield "invariant 7: an attempt holds nothing, and its schedule did not let go of it"
    since = [attempt for attempt in attempts if attempt.n > run.reopened_after]
    failed = [attempt for attempt in since[:-1] if attempt.state == "Failed" and attempt.reason not in NEVER_RAN]
    failed += [attempt for attempt in since[:-1] if _is_retried_stop(run, attempt)]
    if run.allowed is not None and len(failed) >= run.allowed:
        yield f"invariant 4: a next attempt exists after {len(failed)} confirmed failures"
    open_ones = [attempt for attempt in attempts if attempt.state not in ENDED]
    # The worker of an interrupted attempt saw it stop, so the failure of its retry hides no doubt about that.
    retried = [each for each in since[:-1] if each.reason == "interrupted" and _is_retried_stop(run, each)]
    attested = any(attempt.state == "Quiesced" and attempt not in retried for attempt in since)
    if run.state in BUSY_RUN and not open_ones:
        yield f"invariant 11: run {run.state} with nothing open: no row leads on"
    if run.delivers and run.state in {"Unknown", "Quiesced"}:
        yield f"promise 3: a delivery is {run.state}, and waits for a human"
    if run.state in ENDED_RUN and open_ones:
        yield f"promise 2: run {run.state} while an attempt of it is {open_ones[0].state}"
    if run.state in {"Skipped", "Cancelled"} and open_ones:
        yield f"invariant 6: run {run.state} while an attempt of it is {open_ones[0].state}"
    if run.state == "Failed" and not run.cancelled and (attested or open_ones):
        yield "promise 2: run Failed although what became of an earlier attempt is not known"
    if run.state == "Quiesced" and any(attempt.state == "Succeeded" for attempt in since):
        yield "promise 2: run Quiesced although an attempt succeeded"


def _is_retried_stop(run: Run, attempt: Attempt) -> bool:
    """Return whether `idempotent = true` lets another attempt follow one that stopped without a result."""
    return run.idempotent and attempt.state == "Quiesced" and not attempt.released and attempt.reason != "restored"


class Delivery(NamedTuple):
    """One request as its receiver saw it."""

    key: str
    body: str


def check_delivery(run: Run, received: Collection[Delivery], *, had_time: bool) -> Iterator[str]:
    """Yield violations of at-least-once delivery for a finished webhook run.

    Args:
        received: every request that arrived, even if its response was lost.
        had_time: it ended before its deadline.
    """
    if len(set(received)) > 1:
        yield f"invariant 16: one occurrence came in {len(set(received))} forms"
    if run.state == "Succeeded" and not received:
        yield "invariant 16: Succeeded, and nothing ever came"
    if run.state != "Succeeded" and had_time and not run.cancelled:
        yield f"invariant 16: given up before its deadline, {run.state}"


def check_notifications(happened: Collection[str], notified: Collection[str | None], *, unnamed: int) -> Iterator[str]:
    """Yield a violation if a rule's notifications omit an event. Call after all have been delivered.

    Args:
        happened: runs that had a matching event.
        notified: runs named in the notifications.
        unnamed: number of further events that the notifications only count.
    """
    omitted = set(happened) - set(notified)
    if len(omitted) > unnamed:
        yield f"invariant 17: nobody was told of {sorted(omitted)[:3]}"


def check_shadow(planned: Collection[int], runs: Collection[int]) -> Iterator[str]:
    """Yield a violation if an occurrence planned in shadow mode was run.

    Args:
        planned: instants that fell due while their schedule was in shadow.
        runs: instants that ever had a run.
    """
    both = sorted(set(planned) & set(runs))
    if both:
        yield f"invariant 18: planned in shadow, and launched all the same: {both[:3]}"


def check_dependant(succeeded: Collection[int], runs: Sequence[int], skipped: Sequence[int]) -> Iterator[str]:
    """Yield violations in the occurrences of a dependent schedule.

    Args:
        succeeded: scheduled times of upstream runs that succeeded while the dependency existed.
        runs: scheduled times of the dependent schedule's runs, in any order.
        skipped: scheduled times of its skipped occurrences.
    """
    have = [*runs, *skipped]
    if len(set(have)) < len(have):
        yield f"invariant 19: on record twice: {sorted(each for each in set(have) if have.count(each) > 1)[:3]}"
    if left := sorted(set(succeeded) - set(have)):
        yield f"invariant 19: the other schedule succeeded, and nothing followed: {left[:3]}"
    if early := sorted(set(runs) - set(succeeded)):
        yield f"invariant 19: it ran though the other schedule had not succeeded: {early[:3]}"


def check_run_work(state: str, attempts: Iterable[Attempt]) -> Iterator[str]:
    """Yield contradictions between a run's state and the engines' observations."""
    if state == "Cancelled" and any(attempt.work == "alive" for attempt in attempts):
        yield "invariant 6: run Cancelled while its work is alive or can start"
    if state == "Skipped" and any(each.submissions and each.reason not in NEVER_RAN for each in attempts):
        yield "promise 2: Skipped although it was launched"


def check_completion(state: str, *, completed: bool, returned: bool, warns: bool) -> Iterator[str]:
    """Yield a violation if a final state misrepresents whether the work completed.

    Args:
        returned: the work finished without an error of its own.
        warns: the record shows that the work has or may have completed.
    """
    if state == "Succeeded" and not completed:
        yield "invariant 21: Succeeded, but the work did not complete"
    if completed and returned and (state == "Failed" or (state == "Cancelled" and not warns)):
        yield f"invariant 21: the work completed, but is recorded as {state}"


def check_repeat(*, completed: bool, retry: bool, rerun: bool, overridden: bool) -> Iterator[str]:
    """Yield a violation if work launches again without cause.

    Args:
        completed: the previous launch completed the work, and reported no error of its own.
        retry: the retry policy, or at-least-once delivery, covers how that launch ended.
        overridden: the rerun had `--succeeded`, or the run was shown as possibly complete.
    """
    if completed and not (retry or overridden):
        yield "invariant 21: completed work was repeated without an override or a documented retry"
    elif not (retry or rerun):
        yield "invariant 4: launched again without a retry or a rerun"


def check_single_effect(effects: int) -> Iterator[str]:
    """Yield a violation if work under `idempotent = false` took effect again since a person last asked for it."""
    if effects > 1:
        yield "invariant 32: paid twice under `false`, and nobody asked for another payment"


def check_default(*, repeats_payment: bool) -> Iterator[str]:
    """Yield a violation if work that declares nothing paid, and a cut-off's retry or a plain bulk rerun repeats it."""
    if repeats_payment:
        yield "invariant 32: work that declares nothing was repeated after a cut-off, or by a bulk rerun"


def check_retry_follows_stop(*, is_running: bool, is_falsely_attested: bool) -> Iterator[str]:
    """Yield a violation if an idempotent retry starts beside the function or command of an earlier attempt."""
    if is_running and not is_falsely_attested:
        yield "invariant 33: a retry started while the attempt before it was running"


def check_pasted_command(*, pays_again: bool) -> Iterator[str]:
    """Yield a violation if a command that was printed without a caution repeated the effect of a period."""
    if pays_again:
        yield "invariant 34: a command without a caution paid a period again"


def check_notification_delay(waited_s: float, limit_s: float) -> Iterator[str]:
    """Yield a violation if an event has gone unnotified for too long, although a worker can reach the receiver."""
    if waited_s > limit_s:
        yield "invariant 22: a notification waits for capacity"


def check_turn(overtaken_by: int, slots: int) -> Iterator[str]:
    """Yield a violation if too many of its namespace's jobs launched while a scheduled run was due.

    Each slot may have been assigned to a job already, and the jobs may have the next turn.
    """
    if overtaken_by > slots + 1:
        yield f"invariant 23: a scheduled run waited for {overtaken_by} jobs, on {slots} slots"


def check_delivery_delay(waited_s: float, limit_s: float) -> Iterator[str]:
    """Yield a violation if a valid delivery has waited too long for a receiver that has never failed."""
    if waited_s > limit_s:
        yield "invariant 24: a valid delivery waits although its receiver is healthy"


def check_group_limit(running: int, limit: int) -> Iterator[str]:
    if running > limit:
        yield f"invariant 36: {running} attempts run at once, under a limit of {limit}"


def check_rate(permits: int, allowed: int) -> Iterator[str]:
    if permits > allowed:
        yield f"invariant 37: {permits} permits in one window, under a rate of {allowed}"


def check_idle_slot(idle_s: float, limit_s: float) -> Iterator[str]:
    """Yield a violation if a slot that is not reserved has stayed free for too long while a job waited for one."""
    if idle_s > limit_s:
        yield "invariant 27: a job waits beside a free slot"


def check_refused_worker(run_state: str) -> Iterator[str]:
    """Yield a violation if a run is Unknown although its worker was only refused for a quota or a limit."""
    if run_state == "Unknown":
        yield "invariant 28: a run is Unknown because its worker was refused"


class Occurrence(NamedTuple):
    """What has become of a due occurrence of required work.

    Attributes:
        has_succeeded: it took effect, and the cluster recorded that.
        is_closed: a person resolved or cancelled it.
    """

    has_succeeded: bool
    is_unfinished: bool
    is_closed: bool
    is_outstanding: bool


def check_required_work(work: str, occurrence: Occurrence) -> Iterator[str]:
    """Yield a violation if required work is forgotten. The caller waits for the pages of outstanding work."""
    if not any(occurrence):
        yield f"invariant 29: required work was forgotten: {work}"


def check_single_run_per_period(period: str, run_ids: Iterable[str]) -> Iterator[str]:
    """Yield a violation if several runs launched for a period of one `id`. The caller leaves out the forced ones."""
    if len(launched := sorted(set(run_ids))) > 1:
        yield f"invariant 35: {period} was paid by {len(launched)} runs: {', '.join(launched)}"


def check_stall_is_reported(stalled: str | None, conditions: Iterable[str]) -> Iterator[str]:
    """Yield a violation if work has been stalled for a while, and none of the conditions that explain that is shown."""
    if stalled is not None and not conditions:
        yield f"invariant 25: no condition explains the stall of {stalled}"


def check_tolerance(stated: int, actual: int) -> Iterator[str]:
    """Yield a violation if `status` overstates how many voters may fail."""
    if stated > actual:
        yield f"invariant 25: status tolerates {stated} voter failures, but the cluster only {actual}"


def check_no_conditions(conditions: Iterable[str]) -> Iterator[str]:
    """Yield a violation if a healthy cluster reports any condition."""
    if conditions:
        yield f"invariant 25: a healthy cluster reports {', '.join(sorted(conditions))}"


def check_occurrences(
    planned: Sequence[int], runs: Iterable[int], skipped: Iterable[tuple[int, int, int]], since_ms: int = 0
) -> Iterator[str]:
    """Yield a violation unless every planned occurrence has exactly one run or skip.

    Args:
        planned: in order; up to the watermark, and after `since_ms`.
        runs: instants of runs.
        skipped: first, last and how many of each range.
        since_ms: records up to this time may have been pruned.
    """
    have = list(runs)
    for first_ms, last_ms, count in skipped:
        inside = planned[bisect_left(planned, first_ms) : bisect_right(planned, last_ms)]
        whole = (len(inside), *inside[:1], *inside[-1:]) == (count, first_ms, last_ms)
        if not whole and first_ms > since_ms:
            yield f"invariant 5: {count} skipped from {first_ms} to {last_ms}, {len(inside)} planned"
        have += inside
    have.sort()
    if have != list(planned):
        odd = sorted(set(have) ^ set(planned))[:3] or "one twice"
        yield f"invariant 5: {len(planned)} instants planned, {len(have)} on record; not both: {odd}"


def check_overlap(alive: Mapping[str, int], limit: int) -> Iterator[str]:
    """Yield overlap violations, given the number of live attempts of each run."""
    if any(count > 1 for count in alive.values()):
        yield "invariant 7: two attempts of one run are alive side by side"
    if len(alive) > limit:
        yield f"invariant 7: {len(alive)} runs of one schedule are alive side by side, {limit} may"


def check_linearizable(history: Collection[Operation], model: Model) -> list[str]:
    """Return the linearizability violations in a client history."""
    return [f"invariant 8: not linearizable: {violation}" for violation in check(history, model)]


def check_digests(digests: dict[int, bytes], voter: str, index: int, digest: bytes) -> Iterator[str]:
    """Yield a violation if voters' digests differ at `index`. The first digest is stored in `digests`."""
    if digests.setdefault(index, digest) != digest:
        yield f"invariant 10: {voter} has another digest at {index}"


def check_attestation(work: Work, *, reported_alive: bool, insists: bool) -> Iterator[str]:
    """Yield a violation if an attestation was accepted while the worker reported the job as running.

    Args:
        work: the job's state in the engine.
        reported_alive: the worker reported the job as running, is still in contact and has not retracted the report.
        insists: the attester saw that report and overrode it.
    """
    if work == "alive" and reported_alive and not insists:
        yield "invariant 12: taken as quiet on a human's word, while its worker is heard to say that it lives"


def check_stop_cause(causes: Iterable[bool]) -> Iterator[str]:
    """Yield a violation if a termination or stall was caused by neither a request nor an injected fault."""
    if not any(causes):
        yield "invariant 13: it ended or stands still, though nobody asked for that and no fault hit it"


def check_slots(usage: Mapping[str, tuple[int, int]]) -> Iterator[str]:
    """Yield each exceeded worker slot limit, given (running, limit) by limit name."""
    for name, (count, limit) in usage.items():
        if count > limit:
            yield f"invariant 20: {count} {name} at once, and there are {limit} places"


def check_permits(permits: int, slots: int) -> Iterator[str]:
    """Yield a violation if a worker process has more open permits than slots."""
    if permits > slots:
        yield f"invariant 30: {permits} open permits on {slots} slots"


def check_offer(*, has_effect: bool, effect: str) -> Iterator[str]:
    """Yield a violation if an offer that its worker did not use had an effect on the run."""
    if has_effect:
        yield f"invariant 31: an unused offer {effect}"


def check_views(answers: Mapping[str, object]) -> Iterator[str]:
    """Yield a violation if the sources in `answers` disagree about one fact."""
    if any(one != other for one, other in pairwise(answers.values())):
        yield f"invariant 15: two answers about one fact differ: {dict(answers)}"


def check_scope(namespaces: Collection[str] | None, touched: Iterable[str | None]) -> Iterator[str]:
    """Yield a violation if a credential accessed resources outside its namespaces.

    Args:
        namespaces: the credential's scope; None for all.
        touched: the namespace of each resource accessed; None for cluster-wide resources.
    """
    beyond = sorted({str(each) for each in touched if namespaces is not None and each not in namespaces})
    if beyond:
        yield f"invariant 14: a credential for {sorted(namespaces or ())} reaches {beyond}"
