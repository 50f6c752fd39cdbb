"""Explains waiting runs and unknown outcomes."""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec import UNSET

from fencepost.manual import cite
from fencepost.models.facts import Fact
from fencepost.models.recovery.recovery_advice import COMMAND, IN_PROCESS, advice_for
from fencepost.models.runs import WaitingForm
from fencepost.models.status.interruptions import describe_interruption, reported_stop_cause
from fencepost.models.wording import ISOLATE
from fencepost.runner.checkpoint.apply.recovery.freeze import Freeze
from fencepost.runner.checkpoint.limits import DEFAULT_POOL
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Pool, Run, RunState, Schedule
from fencepost.runner.checkpoint.states.attempt import is_attestable, was_launched
from fencepost.runner.checkpoint.states.attempt_commands import PROCESS_EXITED, PROVED_STOPPED
from fencepost.runner.checkpoint.states.completion import may_be_complete
from fencepost.runner.checkpoint.states.evidence import ALIVE, GONE, reports_of
from fencepost.runner.checkpoint.states.new_attempt import RESTORED
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.advice import Advice
from fencepost.runner.management.forms.blocked import pause_end
from fencepost.runner.management.forms.fact_text import MAY_OVERLAP, loss_reason
from fencepost.runner.management.forms.lost_work import is_reported_unlaunched
from fencepost.runner.workers.repeated_losses import has_run_out_of_attempts, needs_isolation
from fencepost.runner.workers.task_fit import TargetProblem
from fencepost.worker.protocol import INTERRUPTED
from fencepost.worker.protocol.worker_pod import WorkerPod

FIRST_ELECTION: Final = "the first election of a new cluster needs all its voters, later ones a majority"
STILL_RUNNING: Final = (
    "A worker lists the job as still running, although it was recorded as stopped."
    f" See {cite('docs/incidents/attested-job-still-running.md')}."
)
_REQUIREMENTS: Final = {
    "webhook": "sends webhooks and ",
    "task": "has the task {}, and ",
    "remote": "reaches remote engines, and ",
    "pod": "has a [kubernetes] table in its configuration, and ",
}
_REBOOTED: Final = "the host has rebooted"
"""How workers word that proof. A report has no field for the kind of its proof."""
_OUT_OF_MEMORY: Final = "probably ran out of memory"
"""Likewise, for the cause of a crash."""


def explain_uncertainty(run: Run, attempts: Sequence[Attempt], *, will_retry: bool = False) -> list[str]:
    """Return sentences on a run's unconfirmed attempts and what they hold up; without any, on its Quiesced ones.

    Args:
        will_retry: an attestation would be followed by a retry.
    """
    if uncertain := list(filter(is_attestable, attempts)):
        sentences = [text for attempt in uncertain for text in _describe_attempt(run, attempt)]
        return [*sentences, _describe_impact(run, uncertain, will_retry=will_retry)]
    quiesced = [attempt for attempt in attempts if attempt.state is AttemptState.QUIESCED]
    sentences = [text for attempt in quiesced for text in _describe_quiesced(run, attempt, attempts)]
    return sentences + _describe_exhaustion(run, attempts)


def advise_verification(run: Run, attempts: Sequence[Attempt]) -> list[str]:
    """Return what to check before an attestation, for a reader who cannot use `recover`."""
    doubtful = [each for each in attempts if is_attestable(each) and not _is_known_stopped(each)]
    if not doubtful:
        return []
    last = doubtful[-1]
    advice = advice_for(engine_of(run, last), is_restored=last.reason == RESTORED, in_pod=last.worker_pod is not None)
    return [f"{advice.fate} Before you attest, {advice.verification}"]


def why_uncertain(run: Run, attempt: Attempt) -> str:
    """Return why the outcome of an attempt cannot be confirmed, as a part of a sentence."""
    if is_reported_unlaunched(attempt):
        return "its worker stopped before it launched the job"
    if any(_REBOOTED in (each.message or "") for each in _proofs_of_stop(attempt)):
        return "its host rebooted, so the job has stopped"
    if _ended_with_its_process(run, attempt):
        is_out_of_memory = any(_OUT_OF_MEMORY in (each.message or "") for each in reports_of(attempt))
        return f"its worker crashed, and {_OUT_OF_MEMORY}" if is_out_of_memory else "its worker crashed"
    if _is_proved_stopped(attempt):
        return "the job has stopped without a result"
    alive_note = ", and the job was last reported alive" if attempt.reported_status == ALIVE else ""
    return loss_reason(attempt.reason) + alive_note


def waiting_reason(
    run: Run,
    *,
    slot_run_id: str | None,
    first_queued: str | None,
    pool: Pool | None,
    now_ms: int,
    throttled: WaitingForm | None = None,
    problem: TargetProblem | None = None,
    shared: bool = False,
    is_retry: bool = False,
    is_suspect: bool = False,
) -> WaitingForm | None:
    """Return what a Pending run waits for; None for any other run.

    The first that applies wins: overlap slot, earlier queued run, backoff, full pool, rate or group, and otherwise a worker.

    Args:
        slot_run_id: the run that owns the schedule's overlap slot.
        first_queued: the schedule's oldest Pending run.
        throttled: the rate or limit per group that holds it back, if one does.
        problem: why workers cannot run its target.
        shared: another namespace plans work for the same pool.
        is_retry: it may be waiting for a worker on which it has not failed.
        is_suspect: it was lost twice in a row.
    """
    if run.state is not RunState.PENDING:
        return None
    if slot_run_id not in {None, run.run_id}:
        return WaitingForm(
            "overlap", f"its turn: run {slot_run_id} of the same schedule is not finished", None, slot_run_id
        )
    if slot_run_id is None and first_queued not in {None, run.run_id}:
        return WaitingForm(
            "queued", f"its turn: run {first_queued} of the same schedule comes first", None, first_queued
        )
    if run.not_before_ms > now_ms:
        return WaitingForm("backoff", f"its next attempt, at {format_timestamp(run.not_before_ms)}")
    if pool is not None and pool.held >= pool.limit:
        return WaitingForm("pool_full", f"a slot in pool {pool.name}: {pool.held} of {pool.limit} are in use")
    is_stranded = problem is not None and problem.waits
    elsewhere = "; for a limited time, a retry waits for one on which it has not failed" if is_retry else ""
    summary = _describe_needed_worker(run, problem, shared=shared) + elsewhere
    if is_suspect:
        summary += "; it was lost twice in a row, and a worker runs only one such run at a time"
    for_worker = WaitingForm("no_worker", summary, "fencepost status", stranded=is_stranded or UNSET)
    return for_worker if is_stranded or throttled is None else throttled


def waiting_text(waiting: WaitingForm) -> str:
    """Return the `waits_for` field: why a run waits, followed by any command that helps."""
    fix = "see {}" if waiting.code in {"no_worker", "group_full"} else "resume with {}"
    return str(Advice(waiting.summary, fix if waiting.command else "", waiting.command))


def _describe_needed_worker(run: Run, problem: TargetProblem | None, *, shared: bool) -> str:
    """Describe the worker that a Pending run waits for; `shared` adds that the last free slot is reserved."""
    if problem is not None and problem.waits:
        return f"a worker that can take it: {problem.message}"
    requirement = _REQUIREMENTS.get(run.kind, "").format(run.needs) + "has a free slot"
    last = " (the last free slot is reserved for a namespace that has none)" if shared else ""
    return f"a worker of pool {run.pool} that {requirement}{last}"


def held_waiting_reason(row: Schedule) -> WaitingForm:
    """Return what the Pending runs of a suspended schedule wait for."""
    summary = f"the end of the pause: its schedule is suspended{pause_end(row)}"
    return WaitingForm("schedule_held", summary, f"fencepost enable {row.spec.namespace}/{row.spec.name}")


def frozen_waiting_reason(freeze: Freeze) -> WaitingForm:
    """Return what every Pending run waits for while the checkpoint is frozen."""
    if freeze.rollback is not None:
        return WaitingForm("frozen", "a restore: the cluster's data was rolled back", "fencepost status")
    since = f"frozen since {format_timestamp(freeze.since_ms)} by {freeze.by}"
    return WaitingForm("frozen", f"the unfreeze: {since}", "fencepost unfreeze")


def _is_followed(run: Run, quiesced: Attempt, attempts: Sequence[Attempt]) -> bool:
    """Return whether a Quiesced attempt was followed by a retry or rerun, or is about to be."""
    is_waiting = run.state in {RunState.PENDING, RunState.ACTIVE}
    return is_waiting or any(was_launched(each) for each in attempts if each.n > quiesced.n)


def _describe_exhaustion(run: Run, attempts: Sequence[Attempt]) -> list[str]:
    """Return sentences on why idempotent work is no longer retried, if it has used up its attempts."""
    if not has_run_out_of_attempts(run, attempts):
        return []
    exhausted = "The run ran out of attempts."
    return [exhausted, ISOLATE] if needs_isolation(attempts) else [exhausted]


def _describe_quiesced(run: Run, attempt: Attempt, attempts: Sequence[Attempt]) -> list[str]:
    """Return sentences on how an attempt stopped, and on what is known of its result or what followed it."""
    is_followed = _is_followed(run, attempt, attempts)
    sentences = [f"Attempt {attempt.n} {_describe_stop(attempt)}."]
    if is_followed and attempt.n > run.reopened_after:
        sentences.append("The work is idempotent, so that led to a retry.")
    elif attempt.reason == INTERRUPTED:
        sentences += [] if is_followed else ["It is not retried automatically."]
    elif may_be_complete([attempt]):
        sentences.append("A worker reported that it succeeded.")
    elif not is_reported_unlaunched(attempt):
        sentences.append("Its result and effects remain unknown.")
    return sentences


def _describe_stop(attempt: Attempt) -> str:
    if attempt.reason == INTERRUPTED:
        what = describe_interruption(reported_stop_cause(reports_of(attempt)))
        return f"{what}, and may or may not have finished its work"
    if is_reported_unlaunched(attempt):
        return "never launched, because its worker stopped first"
    if attempt.reason == PROCESS_EXITED:
        process = "its main process" if has_keeper(attempt) else "its worker's process"
        return f"ended with {process}; {MAY_OVERLAP}"
    return f"has stopped, as {'its host proved' if attempt.reason == PROVED_STOPPED else 'a person confirmed'}"


def has_process_exited(run: Run, attempt: Attempt) -> bool:
    """Return whether the attempt awaits an attestation, although its own process is known to be dead."""
    return is_attestable(attempt) and (_ended_with_its_process(run, attempt) or _is_proved_stopped(attempt))


def _ended_with_its_process(run: Run, attempt: Attempt) -> bool:
    """Return whether a restarted worker reported that an in-process task died with its process.

    Unlike that of a command or a remote job, its result can never be recovered.
    """
    is_call = run.kind == "task" and not has_keeper(attempt)
    return is_call and attempt.reported_status == GONE and attempt.reason != RESTORED


def _is_proved_stopped(attempt: Attempt) -> bool:
    """Return whether the attempt's own worker has proved its stop, by a reboot, an empty cgroup or a pod's status."""
    return bool(_proofs_of_stop(attempt))


def _is_known_stopped(attempt: Attempt) -> bool:
    return is_reported_unlaunched(attempt) or _is_proved_stopped(attempt)


def _proofs_of_stop(attempt: Attempt) -> list[Fact]:
    if attempt.reason == RESTORED:
        return []
    return [each for each in reports_of(attempt) if each.code == "quiet" and each.same_ledger is not False]


def engine_of(run: Run, attempt: Attempt) -> str:
    """Return an `UnknownForm.engine`. Only the receipt of a task shows whether it is isolated."""
    if run.kind != "task" or attempt.execution_id is None:
        return run.kind
    return COMMAND if has_keeper(attempt) else IN_PROCESS


def has_keeper(attempt: Attempt) -> bool:
    """Return whether the execution ID has the form BOOT/PID/START of a command or an isolated task."""
    return re.fullmatch(r"[0-9a-f-]{36}/\d+/\d+", attempt.execution_id or "") is not None


def _describe_attempt(run: Run, attempt: Attempt) -> Iterator[str]:
    """Yield what happened to an unconfirmed attempt, and what is not known."""
    subject = f"Attempt {attempt.n}"
    if attempt.worker_pod is not None:
        subject += f" in pod {WorkerPod.decode(attempt.worker_pod).label}"
    elif attempt.host is not None:
        subject += f" on {'node' if attempt.kind == 'pod' else 'host'} {attempt.host}"
    why = why_uncertain(run, attempt)
    if is_reported_unlaunched(attempt):
        yield f"{subject} had no effect: {why}."
    elif has_process_exited(run, attempt):
        yield f"{subject} ended: {why}."
        yield "How far it got is not known, and programs or requests that it started may still be running."
    else:
        cancelled = "was cancelled, but " if attempt.state is AttemptState.CANCELLING else ""
        yield f"{subject} {cancelled}may still be running: {why}."
        # A pod, a remote job or a worker's process is looked up by this ID. A command is found by its run ID instead.
        if attempt.execution_id is not None and engine_of(run, attempt) != COMMAND:
            yield f"It started as {attempt.execution_id}."


def _describe_impact(run: Run, uncertain: Sequence[Attempt], *, will_retry: bool) -> str:
    if not all(attempt.released for attempt in uncertain):
        held = ["holds up its schedule"] if run.holds_slot and not run.is_job else []
        retry = " Then it is retried." if will_retry else ""
        group = "" if run.group_name is None else f"of group {run.group_name!r} "
        if not held or group or run.pool != DEFAULT_POOL:  # a condition reports a default pool that is full
            held.append(f"keeps a slot {group}in pool {run.pool}")
        return f"Until its stop is confirmed, it {', and '.join(held)}.{retry}"
    if all(attempt.reason == RESTORED for attempt in uncertain):
        return "It may never have run. It holds no slot, and will not be retried."
    source = "job" if run.is_job else "schedule"
    action = "" if is_outstanding(run) or not run.idempotent else " and needs no action"
    return f"Its {source} releases Unknown runs, so it holds no slot{action}. It will not be retried."
