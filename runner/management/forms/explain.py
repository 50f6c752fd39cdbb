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
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Pool, Run, RunState, Schedule
from fencepost.runner.checkpoint.states.attempt import is_attestable, was_launched
from fencepost.runner.checkpoint.states.attempt_commands import CANNOT_TELL, PROCESS_EXITED, PROVED_STOPPED
from fencepost.runner.checkpoint.states.completion import may_be_complete
from fencepost.runner.checkpoint.states.evidence import ALIVE, GONE, reports_of
from fencepost.runner.checkpoint.states.new_attempt import RESTORED
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.advice import Advice
from fencepost.runner.management.forms.blocked import pause_end
from fencepost.runner.management.forms.fact_text import MAY_OVERLAP, loss_reason, report_sentence
from fencepost.runner.management.forms.lost_work import is_reported_unlaunched
from fencepost.runner.workers.repeated_losses import has_run_out_of_attempts, needs_isolation
from fencepost.runner.workers.task_fit import TargetProblem
from fencepost.worker.protocol import INTERRUPTED
from fencepost.worker.protocol.kinds import TARGET_KINDS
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
_NEVER_LAUNCHED: Final = "Its worker's ledger shows that it never launched."


class _Detail(str):
    """A paragraph that the summary leaves out."""

    __slots__ = ()


def explain_uncertainty(
    run: Run, attempts: Sequence[Attempt], *, will_retry: bool = False, is_summary: bool = False
) -> list[str]:
    """Return paragraphs on a run's unconfirmed attempts, their impact and the next step; if none, on Quiesced ones.

    Quoted evidence always has its own paragraph.

    Args:
        will_retry: an attestation would be followed by a retry.
        is_summary: leave out permits, reports that add nothing to the stated cause, and the check that `recover` gives.
    """
    paragraphs = _describe_uncertainty(run, attempts, will_retry=will_retry)
    return [str(each) for each in paragraphs if not (is_summary and isinstance(each, _Detail))]


def _describe_uncertainty(run: Run, attempts: Sequence[Attempt], *, will_retry: bool) -> list[str]:
    uncertain = [attempt for attempt in attempts if is_attestable(attempt)]
    if not uncertain:
        return [
            text
            for attempt in attempts
            if attempt.state is AttemptState.QUIESCED
            for text in _describe_quiesced(run, attempt, is_followed=_is_followed(run, attempt, attempts))
        ] + _describe_exhaustion(run, attempts)
    if all(attempt.released and attempt.reason == RESTORED for attempt in uncertain):
        impact = "It may never have run. It holds no slot and will not be retried: attest it, then rerun or resolve it."
    elif all(attempt.released for attempt in uncertain):
        source = "job" if run.is_job else "schedule"
        action = "" if is_outstanding(run) or not run.idempotent else " and needs no action"
        impact = f"Its {source} releases Unknown runs, so it holds no slot{action}. It will not be retried."
    else:
        slot = " and the schedule's overlap slot" if run.holds_slot else ""
        impact = f"Until its stop is confirmed, the run keeps its slot in pool {run.pool}{slot}, and is not retried."
        if will_retry:
            impact += " It is idempotent, so it is retried once the attempt is attested."
    next_step = _describe_next_step(run, uncertain)
    return [
        *(text for attempt in uncertain for text in _describe_attempt(run, attempt)),
        impact,
        next_step if uncertain[-1].reason == RESTORED else _Detail(next_step),  # `recover` leaves restored runs alone
    ]


def unknown_because(run: Run, attempts: Sequence[Attempt], *, will_retry: bool = False) -> str | None:
    """Explain unconfirmed or attested outcomes in one text, followed by any attest commands; None without any.

    Released clients split the text at the commands' lead-in.
    """
    text = " ".join(explain_uncertainty(run, attempts, will_retry=will_retry))
    commands = " and ".join(_attest_command(attempt) for attempt in attempts if is_attestable(attempt))
    return f"{text.removesuffix('.')}, then say so: {commands}" if commands else text or None


def why_uncertain(run: Run, attempt: Attempt) -> str:
    """Return why the outcome of an attempt cannot be confirmed, as a part of a sentence."""
    if is_reported_unlaunched(attempt):
        return "its worker stopped before it launched the job"
    if any(_REBOOTED in (each.message or "") for each in _proofs_of_stop(attempt)):
        return "its host rebooted, so the job has stopped and no report will come"
    if _ended_with_its_process(run, attempt):
        proof = " or, outside a container, a reboot of its host" if run.on_unknown == "prove" else ""
        resolved = "" if attempt.released else f": it needs an attestation{proof}"
        return f"its process is dead, and no report will come{resolved}"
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
    problem: TargetProblem | None = None,
    shared: bool = False,
    is_retry: bool = False,
    is_suspect: bool = False,
) -> WaitingForm | None:
    """Return what a Pending run waits for; None for any other run.

    The first that applies wins: overlap slot, earlier queued run, backoff, full pool, and otherwise a worker.

    Args:
        slot_run_id: the run that owns the schedule's overlap slot.
        first_queued: the schedule's oldest Pending run.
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
    elsewhere = "; for a limited time, a retry waits for one on which it has not failed" if is_retry else ""
    summary = _describe_needed_worker(run, problem, shared=shared) + elsewhere
    if is_suspect:
        summary += "; it was lost twice in a row, and a worker runs only one such run at a time"
    is_stranded = problem is not None and problem.waits
    return WaitingForm("no_worker", summary, "fencepost status", stranded=is_stranded or UNSET)


def waiting_text(waiting: WaitingForm) -> str:
    """Return the `waits_for` field: why a run waits, followed by any command that helps."""
    fix = "see {}" if waiting.code == "no_worker" else "resume with {}"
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


def _describe_stop(attempt: Attempt) -> str:
    """Return a sentence on how the stop of a Quiesced attempt was established."""
    if attempt.reason == INTERRUPTED:
        what = describe_interruption(reported_stop_cause(reports_of(attempt)))
        return f"Attempt {attempt.n} {what}, and may or may not have finished its work."
    if attempt.reason == PROCESS_EXITED and is_reported_unlaunched(attempt):
        return f"Attempt {attempt.n} never launched, because its worker's process exited first."
    if attempt.reason == PROCESS_EXITED:
        process = "its main process" if has_keeper(attempt) else "its worker's process"
        return f"Attempt {attempt.n} ended with {process}; {MAY_OVERLAP}."
    proof = "its host proved this" if attempt.reason == PROVED_STOPPED else "recovery staff attested to this"
    return f"Attempt {attempt.n} has stopped: {proof}."


def _describe_quiesced(run: Run, attempt: Attempt, *, is_followed: bool) -> list[str]:
    """Return sentences on how an attempt's stop was established, its permit, and that its result is unknown."""
    stop = _describe_stop(attempt)
    if is_followed and attempt.n > run.reopened_after:
        return [stop, "The work is idempotent, so that led to a retry."]
    if is_followed and attempt.reason == INTERRUPTED:
        return [stop]  # only the latest rerun is recorded, so what followed may have been a retry or another rerun
    if attempt.reason == INTERRUPTED:
        return [
            stop,
            "It has stopped and is not retried automatically. Check its effects, and rerun it if it was incomplete.",
        ]
    if is_reported_unlaunched(attempt):
        return [stop, _NEVER_LAUNCHED]
    return [
        stop,
        _describe_permit(attempt),
        "A worker reported that it succeeded."
        if may_be_complete([attempt])
        else "Its result and effects remain unknown.",
    ]


def _describe_next_step(run: Run, uncertain: Sequence[Attempt]) -> str:
    """Explain what can still resolve these attempts, and what to verify before attesting."""
    if all(map(is_reported_unlaunched, uncertain)):
        return (
            "A granted permit is never taken back, so it still needs an attestation. Verify that the worker restarted."
        )
    if all(_ended_with_its_process(run, attempt) for attempt in uncertain):
        later = (
            f"Set `on_unknown` in {'new jobs' if run.is_job else 'the schedule'} to release future runs automatically,"
            " but only if the work needs no check and may overlap itself."
        )
        verify = "Verify that every process and any external work started by the task has stopped."
        # After a release, the next run could repeat an effect that is still under way, and nobody would have to check.
        may_release = run.on_unknown == "hold" and run.idempotent
        return f"{later} {verify}" if may_release else verify
    if all(map(_is_proved_stopped, uncertain)):
        if run.kind != "pod":
            return "Its host proved that the job has stopped. Check its effects and any external work that it started."
        return "The kubelet confirmed the stop, so cancelling the run settles it. Otherwise, check the job's effects."
    return _advise_verification(run, uncertain)


def _advise_verification(run: Run, uncertain: Sequence[Attempt]) -> str:
    """Return the next step for attempts that may still be running."""
    last = uncertain[-1]
    advice = advice_for(engine_of(run, last), is_restored=last.reason == RESTORED, in_pod=last.worker_pod is not None)
    verification = advice.verification
    if all(attempt.reason == RESTORED for attempt in uncertain):
        return f"After a restore, worker reports are kept as evidence but cannot settle the run: {verification}"
    if advice.restart_resolves and all(_may_be_recovered(run, attempt) for attempt in uncertain):
        return f"If its worker is down, restart it first: its report usually settles this. Otherwise, {verification}"
    if not advice.restart_resolves:
        return f"{advice.fate} A worker that is still running can report the result. Otherwise, {verification}"
    return f"A report from its worker can still settle this. Otherwise, {verification}"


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


def _proofs_of_stop(attempt: Attempt) -> list[Fact]:
    if attempt.reason == RESTORED:
        return []
    return [each for each in reports_of(attempt) if each.code == "quiet" and each.same_ledger is not False]


def _may_be_recovered(run: Run, attempt: Attempt) -> bool:
    """Return whether the job outlives its worker, so that a restarted worker may still recover its result.

    True only if the attempt was lost because its worker fell silent, and has no `reported_status`.
    """
    outlives_worker = TARGET_KINDS[run.kind].outlives_worker or has_keeper(attempt)
    return outlives_worker and attempt.reason == "worker_out_of_contact" and attempt.reported_status is None


def engine_of(run: Run, attempt: Attempt) -> str:
    """Return an `UnknownForm.engine`. Only the receipt of a task shows whether it is isolated."""
    if run.kind != "task" or attempt.execution_id is None:
        return run.kind
    return COMMAND if has_keeper(attempt) else IN_PROCESS


def has_keeper(attempt: Attempt) -> bool:
    """Return whether the execution ID has the form BOOT/PID/START of a command or an isolated task."""
    return re.fullmatch(r"[0-9a-f-]{36}/\d+/\d+", attempt.execution_id or "") is not None


def _describe_attempt(run: Run, attempt: Attempt) -> list[str]:
    """Return sentences on an uncertain attempt: the cause, its permit, its launch and the evidence."""
    status = (
        "was cancelled, and its stop is not confirmed" if attempt.state is AttemptState.CANCELLING else "is unknown"
    )
    where = f" on worker {attempt.worker}" if attempt.incarnation else ""
    if attempt.worker_pod is not None:
        where += f" in pod {WorkerPod.decode(attempt.worker_pod).label}"
    if attempt.host is not None:
        where += f", {'node' if attempt.kind == 'pod' else 'host'} {attempt.host},"
    return [
        f"Attempt {attempt.n}{where} {status}: {_with_full_stop(why_uncertain(run, attempt))}",
        _describe_permit(attempt),
        *_describe_launch(run, attempt),
        *_describe_evidence(run, attempt),
    ]


def _describe_evidence(run: Run, attempt: Attempt) -> Iterator[str]:
    reports = reports_of(attempt)
    observations = [each for each in reports if each.reason == CANNOT_TELL]
    # The worker's latest observation names any process that is still alive.
    latest = observations[-1] if observations and not has_process_exited(run, attempt) else None
    for report in reports:
        text = f"Evidence: {_with_full_stop(report_sentence(report))}"
        repeats_cause = report.code == "lost" and report is not latest
        yield _Detail(text) if repeats_cause else text


def _attest_command(attempt: Attempt) -> str:
    """Return the `fencepost attest` command line for an attempt, with placeholders for the operator to fill in."""
    options = "--attester NAME --statement TEXT --evidence TEXT"
    row = f"{attempt.run_id} {attempt.n} --row-revision {attempt.revision}"
    return f"fencepost attest {row} --config DIR/recovery.toml {options}"


def _with_full_stop(text: str) -> str:
    """Append a period unless the text ends with `.`, `!` or `?`."""
    return text if text.endswith((".", "!", "?")) else f"{text}."


def _describe_permit(attempt: Attempt) -> str:
    """Return a sentence with the permit's commit time and token, or stating that none was recorded."""
    if attempt.token is None or attempt.admitted_ms is None:
        if attempt.reason == RESTORED:
            return "Known: the backup has no permit for it, but it may have run after the backup."
        return "Known: no permit was recorded."
    return _Detail(
        f"Known: its permit was committed at {format_timestamp(attempt.admitted_ms)} (token {attempt.token})."
    )


def _describe_launch(run: Run, attempt: Attempt) -> list[str]:
    """Return sentences on whether the engine accepted an uncertain attempt, and on what remains unknown."""
    if is_reported_unlaunched(attempt):
        return [_NEVER_LAUNCHED]
    is_stopped = _is_proved_stopped(attempt)
    has_ended = _ended_with_its_process(run, attempt)
    if attempt.execution_id is None:
        if is_stopped or has_ended:
            return ["Not known: whether it was launched, and how far it got."]
        return ["Not known: whether it was launched, whether it is alive, and how it ended."]
    since = f", started at {format_timestamp(attempt.started_ms)}" if attempt.started_ms is not None else ""
    accepted = f"The engine accepted it as {attempt.execution_id}{since}."
    # A pod, a remote job or a worker's process is looked up by this ID. A command is found by its run ID instead.
    if has_ended or engine_of(run, attempt) == COMMAND:
        accepted = _Detail(accepted)
    if is_stopped and attempt.kind == "pod":
        return [accepted, "Not known: how far it got."]
    if is_stopped or has_ended:
        return [accepted, "Not known: how far it got, and whether external work that it started is still running."]
    return [accepted, "Not known: whether it is alive, and how it ended."]
