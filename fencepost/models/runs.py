"""Requests and responses for runs, attempts and audit events.

Responses omit arguments and environments, which may hold secrets.
"""

from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from fencepost.models.calls import Mutation, Subject
from fencepost.models.common import AuditText, Decided, RunId, RunStateName
from fencepost.models.definitions import RetryBody
from fencepost.models.facts import Fact
from fencepost.models.outstanding.outstanding_work import OutstandingForm
from fencepost.models.outstanding.resolutions import ResolutionForm
from fencepost.models.periods import RunPeriodForm
from fencepost.models.rerun.marks import MarkText
from fencepost.models.rerun.verdicts import MAY_HAVE_RUN, Assessment, ReasonForm
from fencepost.models.status.interruptions import describe_interruption, reported_stop_cause
from fencepost.models.wording import describe_attempt_end, failure_line
from fencepost.worker.protocol.worker_pod import WorkerPod


class AttemptForm(Struct, frozen=True, kw_only=True):
    """Summary of an attempt.

    Attributes:
        n: the attempt's number. `epoch` identifies the cluster's owner at the time, and `incarnation` the worker process.
        permit: the attempt's fencing token, which rises with each attempt; null if it never got permission to launch.
        exit_code: exit code of a command.
        http_status: HTTP status of the response to a webhook.
        host: where the work runs: the worker's host, or a pod's node. Null for a remote job, and if it is not recorded.
    """

    n: int
    state: str
    worker: str
    incarnation: str
    epoch: int
    permit: int | None
    execution_id: str | None
    started_at: str | None
    ended_at: str | None
    exit_code: int | None
    http_status: int | None
    host: str | None = None


class AttemptInFull(AttemptForm, frozen=True, kw_only=True):
    """Details of an attempt.

    Attributes:
        reason: reason code for its state.
        unresolved: the attempt is Cancelling, but its worker is lost or cannot see whether it has stopped.
        released: its outcome is unknown, but `on_unknown = "release"` keeps it from blocking its schedule and pool.
        claimed_at: when it was assigned to its worker.
        admitted_at: when it got permission to launch.
        tail: the end of its output, for work that did not succeed.
        evidence: what its worker reported without changing its state, as text.
        reports: `evidence` as codes and fields, oldest first.
        row_revision: the version of this record. Send it with an attestation, which is refused if the record has changed.
        retry_excluded: present if it is not retried (reason `permanent`) because `retry_on` does not list its failure,
            or its task declares `idempotent=False`. Absent after a `PermanentError`.
        failure_kind: present if its work asked for a retry (`retry_requested`), or was stopped at a point that it did
            not choose (`cut_off`), or was interrupted because its background processes were killed (`background`).
        worker_pod: present for a command or task whose worker runs in Kubernetes.
    """

    reason: str | None
    unresolved: bool
    released: bool
    claimed_at: str
    admitted_at: str | None
    tail: str
    evidence: str
    row_revision: int
    reports: list[Fact] = []
    retry_excluded: bool | UnsetType = UNSET
    failure_kind: str | UnsetType = UNSET
    worker_pod: WorkerPod | UnsetType = UNSET

    @property
    def error(self) -> str:
        """The line that explains its failure, or else how it ended."""
        end = describe_attempt_end(self.state, self.reason, exit_code=self.exit_code, http_status=self.http_status)
        return failure_line(self.tail) or end

    @property
    def interruption(self) -> str:
        """What stopped an interrupted attempt, as the predicate of a sentence."""
        return describe_interruption(reported_stop_cause(self.reports))


class RunFields(Struct, frozen=True, kw_only=True):
    """Fields common to the summary and the details of a run.

    Attributes:
        timezone: the schedule's current time zone.
        shifted_to: present if `shift` moved the occurrence from `scheduled_for` to this time.
        idempotency_key: identifies the occurrence to jobs and endpoints; the same on every attempt.
        caught_up: the catch-up policy that allowed a late run; null if it was on time.
        late_s: seconds from the scheduled, shifted or postponed time to the run's creation; null for a manual run.
        beside: it may run alongside the schedule's other runs, and does not block them.
        pool: worker pool.
        group: present if it belongs to a group.
        endpoint: destination of a webhook; null for other runs.
        started: whether a Cancelled run's work had started; null if that is unknown, and in other states.
        reported_result: `succeeded` or `failed`, if the run was cancelled or interrupted (Quiesced) but still reported
            a result; otherwise null. After a reported success in any attempt, a rerun needs `succeeded`.
        resolution: present if a person has resolved it.
        outstanding: present in lists and details while it is outstanding.
        period: the day or other period that the run counts for under `once`; present if its local date is known.
    """

    namespace: str
    schedule: str
    schedule_id: str
    timezone: str
    scheduled_for: str | None
    shifted_to: str | UnsetType = UNSET
    triggered_at: str | UnsetType = UNSET
    run_id: str
    idempotency_key: str
    state: RunStateName
    reason: str | None
    caught_up: str | None
    late_s: float | None
    beside: bool
    pool: str
    group: str | UnsetType = UNSET
    endpoint: str | None
    started: bool | None = None
    reported_result: str | None = None
    resolution: ResolutionForm | UnsetType = UNSET
    outstanding: OutstandingForm | UnsetType = UNSET
    period: RunPeriodForm | UnsetType = UNSET


class RunForm(RunFields, frozen=True, kw_only=True):
    """Summary of a run. A manual run has `triggered_at` and a null `scheduled_for`."""

    attempts: list[AttemptForm]


class RangeForm(Struct, frozen=True, kw_only=True):
    """Consecutive occurrences that were skipped for the same reason.

    Attributes:
        blocked_by: the unfinished run because of which these occurrences were skipped, if any.
        resolution: present if a person has resolved them.
        outstanding: present while they are required work that has been neither run nor resolved.
    """

    namespace: str
    schedule: str
    schedule_id: str
    timezone: str
    scheduled_for: str
    scheduled_until: str
    count: int
    run_id: None = None
    state: Literal["Skipped"] = "Skipped"
    reason: str
    blocked_by: str | None
    attempts: list[AttemptForm] = []
    resolution: ResolutionForm | UnsetType = UNSET
    outstanding: OutstandingForm | UnsetType = UNSET


class SpanForm(Struct, frozen=True):
    """Occurrence counts for one time bucket.

    Attributes:
        at: start of the bucket.
        states: the number of stored occurrences in each run state. Those that were skipped on purpose are not counted.
        capped: the states whose count stopped at a limit. With `by_failure`, it includes `retried` if those counts did.
        retried: with `by_failure`, how many of the Pending, Active and Succeeded runs have a failed or lost attempt.
        resolved: with `by_failure`, how many in each state are resolved.
        may_be_pruned: with `by_failure`, the counts may be too low, because retention may have deleted runs of this age.
    """

    at: str
    states: dict[str, int]
    capped: list[str] = []
    retried: dict[str, int] | UnsetType = UNSET
    resolved: dict[str, int] | UnsetType = UNSET
    may_be_pruned: bool | UnsetType = UNSET


class EventForm(Struct, frozen=True, kw_only=True, rename={"from_state": "from", "to_state": "to"}):
    """An audit log entry: actor, operation, old and new state, reason and any evidence.

    Attributes:
        schedule: NAMESPACE/NAME of the run's schedule; null if there is no run or it was pruned.
        run_state: the run's new state; null if unchanged. `from` and `to` are the states before and after `op`.
        fact: `why` and `evidence` as a code and fields; null if there is nothing beyond `op` and a reason code.
        period: for a trigger under `once`, the day or other period that its run counts for; absent if that was pruned.
    """

    revision: int
    at: str
    actor: str
    run_id: str | None
    schedule: str | None
    attempt: int | None
    op: str
    from_state: str | None
    to_state: str | None
    run_state: str | None
    why: str | None
    evidence: str | None
    fact: Fact | None = None
    period: str | UnsetType = UNSET


class QueuedRun(Struct, frozen=True):
    """A Pending run in its schedule's queue.

    Attributes:
        due: its scheduled time, or when it was triggered.
        origin: `scheduled`, `triggered`, or `backfilled` for a backfill or rerun.
    """

    run_id: str
    due: str
    origin: str


class QueuedRuns(Struct, frozen=True):
    """The Pending runs that wait for an Unknown or Cancelling run. Its attestation lets them start, one at a time.

    Attributes:
        schedule: NAMESPACE/NAME.
        runs: up to ten of them; backfills and reruns come last.
    """

    schedule: str
    count: int
    runs: list[QueuedRun]


class PoolQueue(Struct, frozen=True):
    """A full pool with Pending runs, in which an Unknown or Cancelling attempt holds a slot. Its attestation frees that.

    Attributes:
        count: the pool's Pending runs in the caller's namespaces, including any that also wait for something else.
    """

    pool: str
    count: int


class UnknownForm(Struct, frozen=True, kw_only=True):
    """An attempt that recovery staff can attest.

    Attributes:
        state: `Unknown`, or `Cancelling` (whose stop stays unconfirmed).
        worker: null if a restore created this attempt to stand for work that may have started. So is `incarnation`.
        released: `on_unknown = "release"` keeps it from blocking its schedule and pool, so attestation is optional.
        since: when it entered this state; null if its events were pruned.
        why: explanation of the uncertainty.
        reports: `evidence` as codes and fields, oldest first.
        row_revision: the version of this record. Send it with an attestation, which is refused if the record has changed.
        host: where the work runs: the worker's host, or a pod's node. Null for a remote job, and if it is not recorded.
        kind: the kind of work: `command`, `task`, `pod` or `remote`. The last two do not stop with their worker's host.
        restored: it predates a restore, so a later attempt of the run may be running on any host.
        engine: as `kind`, but a task whose start was reported is `in_process` or, if it is isolated, `command`.
        worker_pod: present for a command or task whose worker runs in Kubernetes.
        queued: present if runs wait for it.
        pool_queue: present if runs wait for its slot in a full pool.
        never_launched: present if its worker's ledger shows that no attempt of the run launched.
        will_retry: present if the run is idempotent, and is retried once this attempt is attested.
        task: present for a one-off job: the task that it calls.
    """

    namespace: str
    schedule: str
    timezone: str
    scheduled_for: str | None
    run_id: str
    run_state: str
    attempt: int
    state: str
    released: bool
    worker: str | None
    incarnation: str | None
    since: str | None
    reason: str | None
    why: str
    permit: int | None
    evidence: str
    row_revision: int
    reports: list[Fact] = []
    host: str | None = None
    kind: str | None = None
    restored: bool = False
    engine: str | None = None
    queued: QueuedRuns | UnsetType = UNSET
    pool_queue: PoolQueue | UnsetType = UNSET
    never_launched: bool | UnsetType = UNSET
    worker_pod: WorkerPod | UnsetType = UNSET
    will_retry: bool | UnsetType = UNSET
    task: str | UnsetType = UNSET


class WaitingForm(Struct, frozen=True):
    """Why a Pending run has not started.

    Attributes:
        code: `overlap`, `queued`, `backoff`, `pool_full`, `pool_rate`, `group_full`, `group_rate`, `no_worker`, `frozen`,
            `schedule_held`, `endpoint_off`, `endpoint_rests` or `endpoint_full`.
        summary: what the run waits for, as a phrase that completes "waiting for", without CLI advice.
        command: a CLI command that resolves or explains the wait.
        run_id: the run that must finish first.
        stranded: present with `no_worker` if no connected worker can run it, even with a free slot.
    """

    code: str
    summary: str
    command: str | None = None
    run_id: str | None = None
    stranded: bool | UnsetType = UNSET


class DependantForm(Struct, frozen=True):
    """A direct or indirect dependant that a successful rerun concerns.

    Attributes:
        schedule: NAMESPACE/NAME.
        starts: the rerun's success starts this schedule too; false if another schedule may already have done its work.
        is_newer: it was created after the occurrence was due, so its work may have been done in another way.
    """

    schedule: str
    starts: bool
    is_newer: bool

    def warning(self, count: int = 1) -> str:
        """Return the warning for a dependant that is newer than this many occurrences."""
        occurrences, them = ("the occurrence", "it") if count == 1 else (f"{count:,} of the occurrences", "them")
        created = "created" if self.starts else "created or revived"
        newer = f"the dependant {self.schedule} was {created} after {occurrences}"
        if self.starts:
            # Without the resolution, `enable` would print a backfill of the work that the pause was to prevent.
            return (
                f"{newer}, and will run for {them}; if that work is already done, disable the dependant until the"
                " rerun has finished, and resolve what it skipped as done before you enable it"
            )
        return (
            f"{newer}, and will not run for {them}, because another schedule had its target;"
            " if the job's effects show that the work is missing, backfill the dependant with --force"
        )


class ShowForm(RunFields, frozen=True, kw_only=True):
    """A run with its attempts and audit log.

    Attributes:
        attempts_allowed: maximum number of launches; null for no limit.
        retry: the retry policy that the run keeps, even if its schedule is edited.
        not_before: the earliest time at which a worker can be given the run.
        events: newest first, up to 1,000.
        has_older_events: present if `events` is incomplete. `GET /v1/events` lists them all.
        unknown_because: explanation of an uncertain outcome; null otherwise.
        waits_for: why a Pending run is waiting; null in other states.
        waiting: `waits_for` as a code and fields.
        uncertainty: `unknown_because` as paragraphs.
        process_exited: present if the last attempt awaits an attestation, but its own process is known to be dead.
        uncertainty_summary: `uncertainty` without the advice on what to check before you attest; omitted if that is empty.
        restored: present if its result comes from a backup, so that a later rerun may be missing.
        never_launched: present if it is Unknown or Quiesced, but its worker's ledger shows that no attempt launched.
        maybe_delivered: a webhook run is not Succeeded, but its receiver may have accepted it, because an attempt got no
            response or the run was unfinished during a restore.
        log_url: link to the run in an external log system; present if the voter has a `log_url` template.
        may_be_complete: present if the run is not Succeeded although its work reported success, was in flight or is
            resolved as done, so that a rerun needs `succeeded`.
        repeats: present if a rerun needs `succeeded`, with the reason: the work is `partly_done`, a `manual_run` has
            done or is doing it, or it would repeat a `dependant`'s manual run.
        definition_changed: present if its schedule's target, pool, group, `retry`, `on_unknown` or `idempotent` has changed since.
        queued: present if it is Unknown or Cancelling, and runs wait for it.
        pool_queue: present if it is Unknown or Cancelling, and runs wait for its slot in a full pool.
        blocks_group: present if it is Unknown or Cancelling, and no other work of its group can start.
        dependants: the schedules that run after it, and whether a rerun's success starts each; omitted if there are none.
        still_running: present if a worker lists an attempt as running that was attested, or lost in a restore.
        idempotent: the setting that applies to it, if any.
        will_retry: present if it is idempotent, and is retried once its Unknown attempt is attested.
        verdict: present if it has finished: `never_launched`, `may_have_run` or `succeeded`.
        caution: present if it ended without success, and running it again may repeat an effect.
        reasons: the evidence for `verdict`, one row per fact; omitted if there is none.
        awaits_run: the ID of an unfinished run with the same parameters as this work, or as a dependant that this work
            starts. Its effects may not show yet, so wait for its result before a rerun.
        mark: present if it has finished. Send it with a rerun or redelivery, which is then refused if the run has changed.
    """

    not_before: str
    attempts_allowed: int | None
    retry: RetryBody
    holds_slot: bool
    created_at: str
    ended_at: str | None
    attempts: list[AttemptInFull]
    events: list[EventForm]
    unknown_because: str | None
    waits_for: str | None
    waiting: WaitingForm | None = None
    uncertainty: list[str] = []
    process_exited: bool | UnsetType = UNSET
    uncertainty_summary: list[str] | UnsetType = UNSET
    restored: bool | UnsetType = UNSET
    maybe_delivered: bool = False
    log_url: str | UnsetType = UNSET
    may_be_complete: bool | UnsetType = UNSET
    repeats: str | UnsetType = UNSET
    has_older_events: bool | UnsetType = UNSET
    queued: QueuedRuns | UnsetType = UNSET
    pool_queue: PoolQueue | UnsetType = UNSET
    never_launched: bool | UnsetType = UNSET
    definition_changed: bool | UnsetType = UNSET
    dependants: list[DependantForm] | UnsetType = UNSET
    still_running: bool | UnsetType = UNSET
    idempotent: bool | UnsetType = UNSET
    will_retry: bool | UnsetType = UNSET
    caution: str | UnsetType = UNSET
    mark: str | UnsetType = UNSET
    reasons: tuple[ReasonForm, ...] | UnsetType = UNSET
    awaits_run: str | UnsetType = UNSET
    verdict: str | UnsetType = UNSET
    blocks_group: bool | UnsetType = UNSET

    @property
    def assessment(self) -> Assessment:
        return Assessment(self.verdict or MAY_HAVE_RUN, self.reasons or ())

    @property
    def errors(self) -> list[str]:
        """The distinct errors of the attempts that launched, oldest first; empty if they add nothing to the result.

        The last alone could mislead: an attempt may time out after its effect, and its retry then be refused.
        """
        attempts = [each for each in self.attempts if each.permit is not None or each.tail]
        errors = list(dict.fromkeys(each.error for each in attempts))
        has_message = self.state == "Failed" and any(failure_line(each.tail) for each in attempts)
        return errors if len(errors) > 1 or has_message else []


class OutputForm(Struct, frozen=True, kw_only=True):
    """A chunk of an attempt's output.

    Attributes:
        offset: byte offset of the chunk; greater than requested if the bytes in between were discarded.
        next: offset of the next chunk.
        data: base64.
        may_grow: the attempt may write more; if false, an empty chunk marks the end.
        loss: why the stored output is, or may be, incomplete. Empty output then does not mean that none was written.
    """

    run_id: str
    attempt: int
    worker: str
    stream: Literal["out", "err"]
    offset: int
    next: int
    data: str
    may_grow: bool
    loss: str | None = None


class CancelBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/cancel.

    Attributes:
        only_pending: refuse with `not_pending` unless the run is Pending, so that no running job is stopped.
    """

    run_id: RunId
    only_pending: bool = False


MAX_RUN_TIMEOUT_MS: Final = 2**31 - 1
RunTimeoutMs = Annotated[int, Meta(ge=1, le=MAX_RUN_TIMEOUT_MS)]


class RerunBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/rerun.

    Attributes:
        succeeded: rerun it even if its work reported success, also after a cancellation, timeout or attestation. It
            also lifts the refusals with the codes `resolved_done`, `partly_done` and `repeats_manual_run`.
        despite_evidence: why the job has stopped although the last report shows it alive.
        force: rerun it even if its result was restored from a backup, so that it may have been rerun since.
        timeout_ms: how long each later attempt of the run may take, in place of the timeout that it was created with.
        current: give the run its schedule's current definition, in place of the one that it was created with.
        mark: from the suggested action or preview. If the work has changed since, the request is refused with `outdated`.
    """

    run_id: RunId
    succeeded: bool = False
    despite_evidence: AuditText | None = None
    force: bool = False
    timeout_ms: RunTimeoutMs | None = None
    current: bool = False
    mark: MarkText | None = None


class RetryNowBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/retry-now."""

    run_id: RunId


DEFINITION_CHANGED: Final = (
    "the schedule has been edited, but a rerun keeps the run's earlier definition; "
    "to run the current one, cancel the rerun with --pending, and only if that succeeds, rerun with --current"
)


class RunMoved(Decided):
    """The run's new state.

    Attributes:
        warnings: why a rerun or retry cannot start, that a rerun keeps an earlier definition, that another run may
            have done its work, or that a dependant is newer than the occurrence; omitted if there are none.
        dependants: the schedules that run after it, and whether a rerun's success starts each; omitted if there are none.
    """

    run_id: str
    state: RunStateName
    warnings: list[str] | UnsetType = UNSET
    dependants: list[DependantForm] | UnsetType = UNSET


CANCEL_RUN: Final = Mutation("/v1/cancel", CancelBody, RunMoved, Subject.RUN)
RETRY_NOW: Final = Mutation("/v1/retry-now", RetryNowBody, RunMoved, Subject.RUN)
RERUN: Final = Mutation("/v1/rerun", RerunBody, RunMoved, Subject.RUN)
