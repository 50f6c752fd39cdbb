"""The guards of `attempt.MOVES`: the checks that can deny a command which the attempt's state would allow.

Each guard returns True to deny. Guards run when a committed command is applied, so they also catch a command that the
owner (the leading voter) proposed from an outdated view of the rows.

Times are in cluster time, which follows the owner's wall clock. Workers time permits and requests on their own clocks,
so the clocks need not agree. But a forward step of cluster time shortens the wait for a permit or request to expire.

The failure model assumes that workers are not malicious, and that a ledger is never rolled back or run as two copies.
The guards therefore check who sent a report, not whether it is true.

Terms:
    claim: the assignment of an attempt to an incarnation, which is one lifetime of a worker process.
    ledger: a worker's durable record of its attempts. It outlives an incarnation.
    permit: the right to launch an attempt once. The worker reserves the attempt in its ledger, requests the permit for
        that reservation, and records the permit as consumed before it launches.
    adoption: another worker takes over a pod or remote job, and becomes its holder. It gets no permit.
    attestation: an operator's statement that work with an unknown outcome has stopped. It frees the attempt's slots
        and allows a rerun, so a false one can make work run twice.
    delivery: a webhook. Unlike other work it may be repeated, under the same idempotency key.
    generation: a number that grows with each restore from a backup.
    fence: to commit that an attempt has no permit and never gets one.
    execution: the launched work, such as a process or pod, under the ID that its engine gave it.
    unresolved: Cancelling, but the worker is lost or cannot confirm the stop.
    revision: a counter of the cluster's changes. An attempt stores the revision that last changed it or its evidence.
"""

from collections.abc import Callable
from typing import Any, Final

from msgspec import UNSET, Struct

from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, AttemptState, RunState
from fencepost.runner.checkpoint.states.attempt_commands import (
    Admit,
    Adopt,
    Attest,
    Claim,
    Command,
    ConfirmExit,
    Facts,
    Fence,
    Lose,
    Reason,
    Resume,
)
from fencepost.runner.checkpoint.states.evidence import ALIVE
from fencepost.runner.checkpoint.states.former_holders import former_holders
from fencepost.worker.protocol import GRANT_EXPIRY_S, Accept, CannotTell, ConfirmStopped, Finish, Forfeit, Quiet, Report
from fencepost.worker.protocol.kinds import TARGET_KINDS

NO_ANSWER: Final = "no_answer"
"""Reason of a delivery attempt without a complete response."""

_GRANT_EXPIRY_MS: Final = round(GRANT_EXPIRY_S * 1000)
"""A worker launches within this time of requesting a permit, or never."""
_OBSERVATIONS: Final = (Accept, Finish, ConfirmStopped, Quiet)
"""The reports that describe the work itself, rather than the worker that follows it."""


class Request[CommandT](Struct, frozen=True, gc=False):
    """A command, with everything that its guards may read.

    Attributes:
        attempt: as it is before the command. For a `Claim`, the attempt that would be created.
        facts: the state of related rows, and the reporting worker's authenticated name.
    """

    attempt: Attempt
    command: CommandT
    facts: Facts
    now_ms: int


def first_denial(guard_reasons: tuple[Reason, ...], request: Request[Command]) -> Reason | None:
    """Return the first reason whose guard denies the command, or None if all of them let it pass."""
    guards = _GUARDS.get(type(request.command), _REPORT_GUARDS)
    for reason in guard_reasons:
        denies = guards[reason]
        if denies(request):
            return reason
    return None


# Claims


def _run_is_not_pending(request: Request[Claim]) -> bool:
    """A run in any other state is finished, or has an attempt that may be running. A claim could repeat its work."""
    return request.facts.run_state is not RunState.PENDING


def _another_attempt_is_open(request: Request[Claim]) -> bool:
    """Two unfinished attempts of one run could both get a permit. This backs up `_run_is_not_pending`."""
    return request.facts.attempt_open


def _attempt_number_differs(request: Request[Claim]) -> bool:
    """Only the run's next number is known to be unused. Another may have had a permit that a restore lost."""
    return request.command.n != request.facts.next_n


def _start_deadline_has_passed(request: Request[Claim]) -> bool:
    """A run stays Pending until the owner commits its expiry, and must not start in the meantime."""
    deadline_ms = request.facts.expires_ms
    return deadline_ms is not None and request.now_ms >= deadline_ms


def _overlap_slot_is_held(request: Request[Claim]) -> bool:
    """The run would overlap other runs of its schedule, beyond what the schedule allows."""
    return not request.facts.slot_free_or_own


def _pool_is_full(request: Request[Claim]) -> bool:
    """An attempt takes its pool slot with the claim, so this is where the pool's limit is enforced."""
    return not request.facts.capacity_free


def _endpoint_is_disabled(request: Request[Claim]) -> bool:
    """The receiver answered that it is gone, so deliveries wait until an operator enables the endpoint."""
    return request.facts.endpoint is Reason.ENDPOINT_OFF


def _circuit_breaker_is_open(request: Request[Claim]) -> bool:
    """A failing receiver gets only occasional probes, and the next one is not due."""
    return request.facts.endpoint is Reason.CIRCUIT_OPEN


def _endpoint_is_full(request: Request[Claim]) -> bool:
    """Another request would exceed the endpoint's concurrency limit."""
    return request.facts.endpoint is Reason.ENDPOINT_FULL


def _claim_is_unauthorized(request: Request[Claim]) -> bool:
    """A claim hands the run's target to the worker, so the worker's credential must cover its pool and namespace."""
    claim = request.command
    if claim.pool not in claim.authorities:
        return True
    return claim.namespaces is not None and claim.namespace not in claim.namespaces


# Claims and permits. These conditions can change between the two, so both check them.


def _is_not_due(request: Request[Claim | Admit]) -> bool:
    """Work must not start before its scheduled time, or during the backoff before a retry."""
    return request.now_ms < request.facts.due_ms


def _schedule_is_held(request: Request[Claim | Admit]) -> bool:
    """After `disable --hold`, no run of the schedule gets a permit, even one that is already claimed."""
    return request.facts.schedule_held


def _cluster_is_frozen(request: Request[Claim | Admit]) -> bool:
    """During a freeze no work gets a permit, even if it is already claimed. The caller exempts notifications."""
    return request.facts.frozen


def _incarnation_is_retired(request: Request[Claim | Admit | Adopt]) -> bool:
    """An operator attested that this worker process has stopped. If it returns anyway, it gets no more work."""
    return request.facts.retired


# Permits


def _binding_differs(request: Request[Admit]) -> bool:
    """The binding names the claim's worker, incarnation, ledger and target. No other may be given the permit."""
    return request.command.requested != request.command.stored


def _permit_is_unauthorized(request: Request[Admit]) -> bool:
    """The worker's credential may have lost the run's pool or namespace since the claim. None allows all of them."""
    admit = request.command
    if admit.pools is not None and admit.stored.authority not in admit.pools:
        return True
    return admit.namespaces is not None and admit.stored.namespace not in admit.namespaces


def _is_fenced(request: Request[Admit]) -> bool:
    """A fence promises that the attempt never launches. This backs up the table, in which a fence leaves Claimed."""
    return request.attempt.fenced


def _run_is_cancelling(request: Request[Admit]) -> bool:
    """No permit may follow a cancellation. This backs up `Cancel`, which fences a claimed attempt."""
    return request.facts.run_state is RunState.CANCELLING


def _is_other_reservation(request: Request[Admit]) -> bool:
    """A ledger consumes each reservation once. Granting the permit to a second one would allow a second launch."""
    return _binding_differs(request) or request.command.reservation != request.attempt.reservation


def _fence_is_from_other_worker(request: Request[Fence]) -> bool:
    """A worker may give up only its own claim. The owner, whose fence names no worker, may take back any."""
    worker = request.command.worker
    return worker is not None and worker != request.attempt.worker


# Reports


def is_from_its_ledger(attempt: Attempt, report: Report | Resume | ConfirmExit, facts: Facts) -> bool:
    """Return whether a report comes from a ledger that observed the attempt's work, in any incarnation."""
    # The name alone is not enough: a worker with a replaced disk knows nothing about what the old ledger launched.
    if facts.worker == attempt.worker and report.ledger == attempt.ledger:
        return True
    # A former holder may only have been partitioned, and still observe the work. But if it loses sight of the work or
    # shuts down, that must not affect an attempt which its adopter is following.
    if not isinstance(report, _OBSERVATIONS):
        return False
    return (facts.worker, report.ledger) in former_holders(attempt)


def _is_other_ledger(request: Request[Report | Resume | ConfirmExit]) -> bool:
    """A ledger that never observed the work could report it as stopped while it is still running."""
    return not is_from_its_ledger(request.attempt, request.command, request.facts)


def _is_other_incarnation(request: Request[Forfeit | ConfirmStopped]) -> bool:
    """Only the incarnation that got a permit can consume it, so only its record proves that nothing was launched.

    A report names the incarnation that reserved the attempt, so a restarted worker can still send that record.
    """
    report = request.command
    if isinstance(report, ConfirmStopped) and report.consumed:
        return False  # any incarnation can observe that launched work has stopped
    if not is_from_its_ledger(request.attempt, report, request.facts):
        return True
    return report.incarnation != request.attempt.incarnation


def _is_earlier_generation(request: Request[Command]) -> bool:
    """The backup may lack later attempts of the run. A failure of this one could then retry work that has succeeded."""
    return request.attempt.generation < request.facts.generation


def _stands_for_lost_attempts(request: Request[CannotTell]) -> bool:
    """A restored attempt also holds other workers' reports on later attempts. The transition would erase an `alive`.

    The restore has already left it unresolved, so the report is needed only as evidence. A delivery is never
    unresolved, and does take the transition.
    """
    if not Feature.RESTORED_LIVENESS.is_in(request.facts.version):
        return False
    return request.attempt.unresolved and request.attempt.generation < request.facts.generation


def _is_other_execution(request: Request[Accept]) -> bool:
    """An attempt has one execution. Overwriting its ID would lose track of the work that was recorded first."""
    recorded_id = request.attempt.execution_id
    return recorded_id is not None and recorded_id != request.command.execution_id


def resolves_unknown(proof: Quiet, facts: Facts) -> bool:
    """Return whether a worker's proof that work has stopped finishes the attempt without an attestation."""
    if proof.interrupted is not UNSET:
        return True  # a timeout or shutdown stopped the work, and the worker saw it stop
    # A host proof, such as a reboot, covers only that host. Each schedule chooses whether that is enough.
    return facts.accepts_host_proof


def _proof_needs_attestation(request: Request[Quiet]) -> bool:
    """The schedule's `on_unknown` leaves the decision to an operator, for whom the proof is kept as evidence."""
    return not resolves_unknown(request.command, request.facts)


def _overlap_is_not_harmless(request: Request[ConfirmExit]) -> bool:
    """What the work started may outlive its main process. Only idempotent work accepts that, and only under `prove`."""
    facts, attempt = request.facts, request.attempt
    if Feature.CONFIRMED_EXITS.is_in(facts.version):
        has_main_process = TARGET_KINDS[attempt.kind].runs_on_host
    elif attempt.state is AttemptState.CANCELLING:
        return True
    else:
        has_main_process = attempt.kind == "task"
    # For other kinds of work, a worker reports an exit only if it had not launched them.
    is_covered = has_main_process or attempt.execution_id is None
    return not (is_covered and facts.idempotent and facts.accepts_host_proof)


def _worker_has_stopped_observing(request: Request[Resume]) -> bool:
    """An Unknown attempt has a reported status once its worker has said that it cannot observe the outcome.

    The poll behind a `Resume` may be older than that report, and would make work that nobody observes active again.
    """
    return request.attempt.reported_status is not None


def _slots_were_released(request: Request[Resume]) -> bool:
    """Other runs may have taken the attempt's slots, so it cannot be active again. Its result is still accepted."""
    return request.attempt.released


def in_flight_until_ms(attempt: Attempt) -> int | None:
    """Return the latest time at which a delivery can be in flight; None for other work, or without a permit.

    The worker sends the request before the permit expires or never, and enforces the request timeout itself. The
    receiver may still be processing it after that, and must recognize the retry by its idempotency key.
    """
    # Only a delivery's claim sets `timeout_ms`. The timeout of other work is in its target.
    if attempt.timeout_ms is None or attempt.admitted_ms is None:
        return None
    return attempt.admitted_ms + _GRANT_EXPIRY_MS + attempt.timeout_ms


def _delivery_may_be_in_flight(request: Request[Command]) -> bool:
    """Giving a delivery up too early would send its retry, or confirm its cancellation, during the first request.

    A forward clock step could pass this guard, so the owner also checks polls and its monotonic clock before a `Lose`.
    """
    until_ms = in_flight_until_ms(request.attempt)
    return until_ms is not None and request.now_ms < until_ms


def _is_not_awaited(request: Request[Finish]) -> bool:
    """A failure is final, with one exception: a delivery that failed for lack of a response did get a 2xx."""
    attempt = request.attempt
    was_unanswered = attempt.is_delivery and attempt.reason == NO_ANSWER
    if not was_unanswered or not request.command.succeeded:
        return True
    # The run must still be waiting to retry. Otherwise it has finished, or a later attempt is about to decide it.
    return not request.facts.awaited


# Attestations


def _is_still_stopping(request: Request[Attest]) -> bool:
    """Until a cancellation is marked unresolved, the worker is stopping the job and can confirm the stop itself."""
    attempt = request.attempt
    return attempt.state is AttemptState.CANCELLING and not attempt.unresolved


def _attestation_is_incomplete(request: Request[Attest]) -> bool:
    """An attestation stands in for proof, so the audit log must show who stated what, and on which evidence."""
    attest = request.command
    required = (attest.attester, attest.statement, attest.evidence)
    return not all(text.strip() for text in required)


def _row_has_changed(request: Request[Attest | Adopt]) -> bool:
    """The sender decided from one revision of the attempt, and has not seen a later report or adoption."""
    return request.command.row_revision != request.attempt.revision


def permit_expiry_ms(attempt: Attempt) -> int:
    """Return until when a worker could still use the attempt's permit to launch; 0 if no such permit is recorded.

    An attestation is refused until then, and the refusal shows this time to the operator. The worker's timer starts at
    its first request, before the grant at `admitted_ms`, so it expires first. The timer includes time spent suspended,
    and the worker checks it just before the launch.

    A permit that a restore lost is not recorded, and so is not waited for. The owner looks for its attempt in every
    worker's polls instead (`Attest.sign_of_life`). If that worker is out of contact, only the attester can rule it out.
    """
    if attempt.admitted_ms is None:
        return 0
    # An execution ID shows that the permit was used. A pod is the exception: it has its ID while a scheduling gate
    # still holds it back, and its worker may lift that gate until the permit expires.
    if attempt.execution_id is not None and attempt.kind != "pod":
        return 0
    # A worker that has reported on the job's liveness is no longer about to launch it. After an adoption the report
    # may be the adopter's, which says nothing about the worker that has the permit.
    if attempt.reported_status is not None and attempt.adopted_from is None:
        return 0
    return attempt.admitted_ms + _GRANT_EXPIRY_MS


def _permit_may_still_be_used(request: Request[Attest]) -> bool:
    """A stalled worker could launch the job after the operator has checked that nothing is running."""
    return request.now_ms <= permit_expiry_ms(request.attempt)


def _job_is_reported_alive(request: Request[Attest]) -> bool:
    """A worker's last report, or a recent poll, contradicts the statement that the job has stopped.

    Polls are not replicated, so the owner attaches `sign_of_life`, also while it is too new to have been polled. False
    proves no stop: if the worker is out of contact, the attester's statement is the only evidence.
    """
    attest = request.command
    if attest.despite is not None:
        return False  # the operator overrides that evidence, with a reason that is recorded
    return request.attempt.reported_status == ALIVE or attest.sign_of_life is not None


# Adoptions


def _is_bound_to_host(request: Request[Adopt]) -> bool:
    """Another worker can neither observe nor stop work that runs on the first worker's host."""
    return not TARGET_KINDS[request.attempt.kind].runs_elsewhere


def _is_other_pod(request: Request[Adopt]) -> bool:
    """An adopter that found a pod other than the recorded one would report the result of the wrong work.

    No ID is recorded if the launch was never reported. A former holder that still follows the work sends no ID.
    Passing without a comparison is safe, because the adopter looks work up by run ID and attempt number. A remote job
    is submitted once under that key. A pod without a recorded ID counts only if its scheduling gate was lifted, which a
    worker does for one pod per attempt.
    """
    if request.attempt.kind != "pod":
        return False  # a remote job has several addresses, so different IDs prove nothing
    recorded_id = request.attempt.execution_id
    found_id = request.command.execution_id
    if recorded_id is None or found_id is None:
        return False
    return found_id != recorded_id


Guard = Callable[[Request[Any]], bool]

_REPORT_GUARDS: Final[dict[Reason, Guard]] = {
    Reason.LEDGER_DIFFERS: _is_other_ledger,
    Reason.INCARNATION_DIFFERS: _is_other_incarnation,
    Reason.GENERATION_DIFFERS: _is_earlier_generation,
    Reason.EXECUTION_DIFFERS: _is_other_execution,
    Reason.HELD: _proof_needs_attestation,
    Reason.OUT_OF_SIGHT: _worker_has_stopped_observing,
    Reason.RELEASED: _slots_were_released,
    Reason.MAY_BE_ANSWERED: _delivery_may_be_in_flight,
    Reason.NOT_AWAITED: _is_not_awaited,
    Reason.MAY_OVERLAP: _overlap_is_not_harmless,
}
"""The guards of a worker's reports, and of `Resume` and `ConfirmExit`."""

_GUARDS: Final[dict[type[Command], dict[Reason, Guard]]] = {
    Claim: {
        Reason.RUN_NOT_PENDING: _run_is_not_pending,
        Reason.ATTEMPT_OPEN: _another_attempt_is_open,
        Reason.ATTEMPT_DIFFERS: _attempt_number_differs,
        Reason.NOT_DUE: _is_not_due,
        Reason.WINDOW_PASSED: _start_deadline_has_passed,
        Reason.SLOT_HELD: _overlap_slot_is_held,
        Reason.POOL_FULL: _pool_is_full,
        Reason.ENDPOINT_OFF: _endpoint_is_disabled,
        Reason.CIRCUIT_OPEN: _circuit_breaker_is_open,
        Reason.ENDPOINT_FULL: _endpoint_is_full,
        Reason.AUTHORITY_DIFFERS: _claim_is_unauthorized,
        Reason.INCARNATION_RETIRED: _incarnation_is_retired,
        Reason.SCHEDULE_HELD: _schedule_is_held,
        Reason.FROZEN: _cluster_is_frozen,
    },
    Admit: {
        Reason.BINDING_DIFFERS: _binding_differs,
        Reason.AUTHORITY_DIFFERS: _permit_is_unauthorized,
        Reason.FENCED: _is_fenced,
        Reason.INCARNATION_RETIRED: _incarnation_is_retired,
        Reason.SCHEDULE_HELD: _schedule_is_held,
        Reason.FROZEN: _cluster_is_frozen,
        Reason.NOT_DUE: _is_not_due,
        Reason.RUN_CANCELLING: _run_is_cancelling,
        Reason.ALREADY_PERMITTED: _is_other_reservation,
    },
    Attest: {
        Reason.STILL_STOPPING: _is_still_stopping,
        Reason.INCOMPLETE: _attestation_is_incomplete,
        Reason.ROW_CHANGED: _row_has_changed,
        Reason.PERMIT_UNUSED: _permit_may_still_be_used,
        Reason.STILL_ALIVE: _job_is_reported_alive,
    },
    Adopt: {
        Reason.BOUND_TO_HOST: _is_bound_to_host,
        Reason.GENERATION_DIFFERS: _is_earlier_generation,
        Reason.ROW_CHANGED: _row_has_changed,
        Reason.INCARNATION_RETIRED: _incarnation_is_retired,
        Reason.EXECUTION_DIFFERS: _is_other_pod,
    },
    Fence: {Reason.WORKER_DIFFERS: _fence_is_from_other_worker},
    CannotTell: _REPORT_GUARDS | {Reason.GENERATION_DIFFERS: _stands_for_lost_attempts},
    Lose: {Reason.MAY_BE_ANSWERED: _delivery_may_be_in_flight},
}
"""The commands with guards of their own. Each row of `attempt.MOVES` lists the reasons that it checks, in order."""
