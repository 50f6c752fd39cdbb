"""The message for each reason code with which a change is refused."""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from fencepost.models.common import MAX_ATTESTED, MAX_POOLS, MAX_SCHEDULES, retry_now_command
from fencepost.models.facts import Fact
from fencepost.models.outstanding.resolve_commands import format_resolve
from fencepost.models.rerun.marks import OUTDATED
from fencepost.runner.checkpoint.apply.dependants.dependencies import MAX_DEPENDANTS
from fencepost.runner.checkpoint.apply.deployment.pruning import MAX_ROWS
from fencepost.runner.checkpoint.legacy import legacy_text
from fencepost.runner.checkpoint.limits import MAX_CHAIN, MAX_WAITING
from fencepost.runner.management.forms.advice import Advice
from fencepost.runner.management.forms.deployment_text import explain_deployment_refusal
from fencepost.runner.management.forms.fact_text import report_sentence
from fencepost.runner.management.forms.param_text import describe_param_error
from fencepost.runner.params import ParamError
from fencepost.worker.protocol.call_limits import MAX_TARGET_BYTES
from fencepost.worker.protocol.history import ROLLBACK_RECOVERY

_ADVICE: Final = {
    "already_ran": Advice(
        "another schedule already ran, or may have run, the same target at this past `at`",
        "use a later time, or apply with --force to run it again",
    ),
    "already_succeeded": Advice("the run succeeded, so there is nothing to resolve"),
    "at_has_passed": Advice(
        "every `at` time is older than the catch-up window (1 h by default), precedes a restore or was already planned",
        "remove the schedule if the job has run, or use a later time",
    ),
    "awaits_upstream": Advice(
        "an occurrence in the range still waits for its upstream schedule",
        "choose an earlier end, or wait until the upstream has planned that time",
    ),
    "awaits_workers": Advice(
        "a worker may still be running an occurrence from before the restore, and not all have polled the new owner"
    ),
    "before_restore": Advice(
        "the run predates a restore, so a later attempt may be running on any host",
        "check all hosts, and attest it separately",
    ),
    "clock_not_behind": Advice(
        "the voters' clocks do not agree on a time before cluster time",
        "correct the clocks, and wait until {} reports clock_behind",
        "fencepost status",
    ),
    "clock_stepped": Advice(
        "the voters' clocks have jumped ahead, so this change must wait until they are corrected or accepted, and"
        " accepting them starts overdue work unless the cluster is frozen",
        "if they are right, run {}, then `fencepost clock accept`, then this change again, then `fencepost unfreeze`",
        "fencepost freeze",
    ),
    "credential_exists": Advice(
        "a credential with this name exists", "choose another name, or renew it with {}", "fencepost credential rotate"
    ),
    "drained_together": Advice(
        "all instances that share this credential are drained",
        "pass the name before the slash to {}",
        "fencepost undrain",
    ),
    "endpoint_disabled": Advice("its endpoint is disabled", "run {} first", "fencepost endpoint enable NS/NAME"),
    "endpoint_used": Advice(
        "the endpoint is still in use", "delete the schedule or change its endpoint, and cancel unfinished deliveries"
    ),
    "frozen": Advice("the cluster is frozen, so no run can start", "resume with {}", "fencepost unfreeze"),
    "has_dependants": Advice("other schedules depend on this one", "delete them or change their `after` first"),
    "has_succeeded": Advice(
        "the run's work is or may be complete", "to repeat it, pass --succeeded to rerun, or --delivered to redeliver"
    ),
    "holds_runs": Advice(
        "the schedule is suspended, and deleting it would let its unfinished runs start",
        "enable it, or first run {}",
        "fencepost cancel --schedule NS/NAME",
    ),
    "illegal_move": Advice("the current state does not allow this"),
    "in_contact": Advice(
        "a worker of these attempts may still be running on the host",
        "check that you have the right host, and review its attempts again with {}",
        "fencepost unknown --host HOST",
    ),
    "in_future": Advice(
        "the range ends in the future, and only past occurrences can be resolved",
        "choose an earlier end; to keep later ones from running, use {}",
        "fencepost disable NS/NAME",
    ),
    "in_shadow": Advice(
        "the schedule is in shadow mode, so another scheduler runs it", "start one run now with {}", "fencepost trigger"
    ),
    "invitation_ended": Advice("the invitation has expired", "create another with {}", "fencepost credential rotate"),
    "invitation_used": Advice(
        "another host has used this invitation", "if that host is not yours, run {}", "fencepost credential revoke"
    ),
    "incompatible_definition": Advice(
        "the schedule now has another kind of target, or parameters that this run's values do not fit",
        "rerun without --current, or start a new run with {}",
        "fencepost trigger",
    ),
    "is_delivery": Advice("the run is a webhook delivery", "send it again with {}", "fencepost redeliver"),
    "is_job": Advice("this is a one-off job, not a schedule", "see {}", "fencepost jobs"),
    "job_already_due": Advice("the job is already due, so it may have started", "see {}", "fencepost job show NS/ID"),
    "job_cancelled": Advice(
        "the job with this id was cancelled before it started",
        "submit the work with another id or, if the job has a run, resolve or rerun it",
    ),
    "job_conflict": Advice(
        "a job with this id exists and has a different task, arguments, timeout or webhook",
        "it may be the same work, so compare it with {} before you submit anything again",
        "fencepost job show NS/ID",
    ),
    "job_due_later": Advice(
        "a job can only be postponed, and this time is before its due time",
        "give a later time, or cancel the job and submit it with another id",
    ),
    "job_id_used": Advice(
        "a job with this id has already finished, and is no longer retained",
        "if this is the same work, check its effects instead of submitting it; give new work another id."
        " A submission that is idempotent, or has a retention under 7 days, may reuse an id",
    ),
    "job_outcome_unknown": Advice(
        "this request was first sent before a restore or over 7 days ago, so it may have created a job that ran and"
        " is no longer recorded",
        "check its effects, and submit it with a new Idempotency-Key only if it is still needed",
    ),
    "key_before_restore": Advice(
        "this Idempotency-Key predates a restore, so the change may already have been made",
        "check the current state, and use a new key only if the change is still needed;"
        " if that is refused too, look for a wrong clock with {}",
        "fencepost status",
    ),
    "key_reused": Advice(
        "this Idempotency-Key was used for another request",
        "repeat that request unchanged to get its result, or use a new key for a further change",
    ),
    "key_too_old": Advice(
        "this Idempotency-Key is too old to detect a duplicate, so the change may already have been made",
        "check the current state, and use a new key only if the change is still needed",
    ),
    "list_changed": Advice("the attestable attempts have changed", "review them again with {}", "fencepost unknown"),
    "malformed_plan": Advice("occurrences must be unique and in chronological order"),
    "may_have_run": Advice(
        "this result was restored from a backup, so the run may have run again since",
        "check its effects, then use --force",
    ),
    "namespace_full": Advice(
        "the namespace has reached its quota",
        "apply with a cluster-wide credential, or remove unused definitions with {}",
        "fencepost delete",
    ),
    "needs_attestation": Advice("the job may still be running", "first run {}", "fencepost recover"),
    "no_delivery": Advice("the run is not a webhook delivery", "run it again with {}", "fencepost rerun"),
    "no_events": Advice(
        "a later notification replaced this one before it had any text", "see {} for open problems", "fencepost status"
    ),
    "manual_only": Advice("the schedule has no scheduled times", "start a run with {}", "fencepost trigger"),
    "no_predecessor": Advice(
        "`after` names a schedule that does not exist in this namespace, or that runs only manually",
        "see {}",
        "fencepost schedules",
    ),
    "no_such_attempt": Advice("the run has no such attempt", "see {}", "fencepost show"),
    "no_such_credential": Advice(
        "there is no such shared credential",
        "edit file-based credentials in the voters' configuration, or see {}",
        "fencepost credentials",
    ),
    "no_such_endpoint": Advice("there is no such endpoint", "see {}", "fencepost endpoints"),
    "no_such_invitation": Advice("the invitation is invalid", "create another with {}", "fencepost credential rotate"),
    "no_such_job": Advice("there is no such job", "see {}", "fencepost jobs"),
    "no_such_run": Advice("there is no such run", "see {}", "fencepost runs"),
    "no_such_schedule": Advice("there is no such schedule", "see {}", "fencepost schedules"),
    "not_ended": Advice("the run has not finished", "see {}", "fencepost show"),
    "not_pending": Advice("the run is not Pending", "see {}", "fencepost show"),
    "not_planned": Advice(
        "an occurrence in the range is not planned yet, so a catch-up could still run it",
        "pause the schedule and start the range at the first occurrence that it missed, or resolve it after {} without --catch-up",
        "fencepost enable NS/NAME",
    ),
    "not_quiesced": Advice("recovery staff may resolve only Quiesced runs", "use an operator's credential"),
    "not_resolved": Advice("the run has no resolution to remove"),
    "not_retrying": Advice("the run is queued or due later, and is not waiting after a failed attempt"),
    "not_yet": Advice(
        "the range includes occurrences that are not planned yet",
        "choose an earlier end, and leave later ones to the catch-up policy",
    ),
    "nothing_to_attest": Advice(
        "this incarnation or host has no Unknown or unresolved attempts", "see {}", "fencepost unknown"
    ),
    "other_host": Advice(
        "a listed attempt is not recorded on this host", "list its attempts with {}", "fencepost unknown --host HOST"
    ),
    "other_kind": Advice(
        "a schedule and a notification rule cannot share a name",
        "choose another name, or remove the existing one with {}",
        "fencepost delete",
    ),
    "out_of_range": Advice("a number or timestamp is out of range"),
    "out_of_scope": Advice("this credential is limited to some targets", "use a credential with a wider scope"),
    "permanent": Advice(
        "the failure is recorded as permanent, as after a PermanentError",
        "check the effects first; to rerun such failures too, pass --permanent",
    ),
    "permit_unused": Advice(
        "the worker may still use its permit to launch the job", "attest once the permit has expired"
    ),
    "not_a_worker": Advice("only a worker's credential has pools", "see {}", "fencepost credentials"),
    "resolved": Advice(
        "a person has resolved it", "if that was a mistake, correct or remove it with {}", "fencepost resolve"
    ),
    "max_runs": Advice(
        "the schedule has reached its max_runs", "raise that limit, or add --force (force=True in Python) to exceed it"
    ),
    "partly_done": Advice(
        "its work was reported as partly done", "do the rest by hand and resolve it, or repeat it with --succeeded"
    ),
    "repeats_manual_run": Advice(
        "another run has done or is doing its work, or that of a dependant",
        "`fencepost show` names that run; resolve what is done, or repeat it with --succeeded",
    ),
    "resolved_done": Advice(
        "its work is resolved as done", "to repeat it, pass --succeeded to rerun, or --delivered to redeliver"
    ),
    "retry_already_due": Advice("the retry is already due", "for what it waits for, see {}", "fencepost show"),
    "role_not_yours": Advice(
        "your role cannot manage this credential",
        "recovery staff manage recovery credentials, and operators manage all others",
    ),
    "rollback": Advice("the voters' data was rolled back, so work could run twice", ROLLBACK_RECOVERY),
    "row_changed": Advice("the attempt has changed since it was read", "review it again before attesting"),
    "runs_after": Advice(
        "the schedule runs after another schedule and has no calendar of its own",
        "to run what only this one missed, use `backfill --include-skipped`; to run it now, use {}",
        "fencepost trigger",
    ),
    "runs_after_itself": Advice(
        f"the dependencies form a cycle or a chain longer than {MAX_CHAIN}", "give one of the schedules a `cron`"
    ),
    "runs_elsewhere": Advice(
        "a pod or remote job does not stop with its worker",
        "leave it out, and attest it separately once it has stopped; see {}",
        "fencepost show",
    ),
    "schedule_deleted": Advice("the schedule was deleted", "apply it again to restore it"),
    "stale_plan": Advice("the schedule changed while the request was being prepared", "try again"),
    "still_alive": Advice(
        "the job may still be running",
        "retry once it has stopped and its worker has reported, or explain with --despite-evidence TEXT why that is wrong",
    ),
    "still_open": Advice(
        "some attempts of the same incarnation may still be reported",
        "attest once all of them are Unknown or unresolved",
    ),
    "still_stopping": Advice("the worker may still confirm the stop", "attest only once the attempt is unresolved"),
    "schedule_held": Advice(
        "the schedule is suspended, so no run can start", "resume with {}", "fencepost enable NS/NAME"
    ),
    "terminal": Advice("the run has already finished"),
    "too_many": Advice(
        f"the limit is {MAX_SCHEDULES} schedules and {MAX_POOLS} pools per apply, and {MAX_WAITING} occurrences per backfill or resolution",
        "split the request",
    ),
    "too_many_attempts": Advice(
        f"one attestation covers at most {MAX_ATTESTED} attempts", "attest some individually first"
    ),
    "too_many_credentials": Advice(
        "the cluster has reached its credential limit", "remove unused ones with {}", "fencepost credential revoke"
    ),
    "too_many_deletions": Advice(
        f"more than {MAX_ROWS} schedules to prune have dependants, or the target of a new schedule",
        "prune one namespace at a time, add the new schedules afterwards, or first remove some with {}",
        "fencepost delete",
    ),
    "target_too_large": Advice(
        f"the target, with its arguments or parameters, is longer than {MAX_TARGET_BYTES} bytes",
        "store the data elsewhere, and pass its ID",
    ),
    "too_many_dependants": Advice(
        f"more than {MAX_DEPENDANTS} schedules would depend on this one", "make some depend on another schedule"
    ),
    "too_many_instants": Advice(f"`at` accepts at most {MAX_WAITING} times", "move the rest to another schedule"),
    "too_many_jobs": Advice(
        "the namespace has reached its quota of retained jobs",
        "raise its [job_quota] in the voters' configuration, or wait for finished jobs to expire",
    ),
    "uncertain": Advice("the job may still be running", "wait for it, or run {}", "fencepost recover"),
    "unconfirmed_deletions": Advice("the apply would now prune more than was confirmed", "run it again"),
    "unknown_endpoint": Advice("the target's endpoint does not exist", "add an [[endpoint]] or name an existing one"),
    "unknown_pool": Advice("the pool does not exist", "add a [[pool]] or name an existing one"),
    "until_has_passed": Advice("--until is in the past", "give a future time"),
    "value_taken": Advice("another credential has this token", "join again"),
}
_VIOLATIONS: Final = {
    "dependency": "that schedule is linked through `after`, and its target is not allowed",
    "operation": "it cannot change endpoints, notification rules or pools",
    "secret": "it cannot refer to secrets or set pod.spec",
    "target": "this target is not one of them",
    "unfinished_run": "an unfinished run of the schedule has a target that is not allowed",
}
_SUBJECTS: Final = ("schedule", "endpoint", "pool", "run_id", "state", "scheduled_for", "ran_as")
_NOTES: Final = {
    "heard": "last report: {}",
    "after": "the permit expires at {}",
    "holds": "{}",
    "defined": "defined: {}",
    "already_pruned": "earlier steps of this apply pruned {} definitions, which applying them again restores",
    "runs_after": "it runs after {}, which would be pruned",
}
_OUTDATING_CHANGES: Final = {
    "attempt": "this work has had another attempt, or one was requested",
    "resolution": "this work of {} has been resolved, or its resolution changed",
    "edit": "{} has been created, edited or revived",
    "removal": "{} has been removed",
    "same_period": "{} has had a run for the same period at its old or new time",
    "manual_run": "a manual run of {} has been triggered, attempted or resolved",
    "occurrence": "a scheduled run of {} has succeeded, and may have done this work",
    "pruned": "history of {} has been deleted, and may have included this work",
    "restore": "the cluster has been restored from a backup",
    "unknown_mark": "its mark is not from this cluster's history",
}
_SEE_CURRENT_ADVICE: Final = "for the current advice, see {}"


def explain_outdated(detail: Mapping[str, Any]) -> Advice:
    """Say what has outdated a mark, and where the current advice is. Never suggest the command without its mark."""
    change = _OUTDATING_CHANGES.get(detail.get("change", ""), "its work has changed")
    summary = f"the advice is out of date: {change.format(detail.get('changed_schedule', 'a schedule'))}"
    if "from" in detail:
        return Advice(
            summary,
            _SEE_CURRENT_ADVICE,
            f"fencepost why {detail['schedule']} --from {detail['from']} --to {detail['to']}",
        )
    if "run_id" in detail:
        return Advice(summary, _SEE_CURRENT_ADVICE, f"fencepost show {detail['run_id']}")
    return Advice(
        summary, f"{_SEE_CURRENT_ADVICE} or `fencepost show RUN`", "fencepost status"
    )  # for many runs of a bulk rerun


def explain_refusal(reason: str, detail: Mapping[str, Any]) -> Advice:
    """Turn a state machine reason code into a readable summary and fix, naming the values in `detail`."""
    if reason == OUTDATED:
        return explain_outdated(detail)
    if "param" in detail:
        return Advice(f"parameter {describe_param_error(msgspec.convert(detail['param'], ParamError))}")
    detail = with_text_fields(detail)
    subjects = ""
    if (advice := explain_deployment_refusal(reason, detail)) is None:
        advice = _ADVICE.get(reason, Advice(reason.replace("_", " ")))
        if "retry_after_s" in detail:  # time resolves it, so an override would only remove a safeguard
            advice = Advice(advice.summary, f"retry in {detail['retry_after_s']} s")
        if reason == "job_id_used" and "finished_at" in detail:
            summary = f"a job with this id finished at {detail['finished_at']}, and is no longer retained"
            advice = advice._replace(summary=summary)
        if "retry_at" in detail:
            command = retry_now_command(detail["run_id"])
            advice = Advice(f"the run waits for a retry at {detail['retry_at']}", "to retry it now, run {}", command)
        if reason == "terminal" and detail.get("state") == "Quiesced":  # `rerun --restored` could still launch it
            command = format_resolve(str(detail["run_id"]), "not_needed")
            advice = Advice(advice.summary, "if it is unresolved, keep it out of bulk reruns with {}", command)
        if advice.command == "fencepost show" and "run_id" in detail:
            advice = advice._replace(command=f"fencepost show {detail['run_id']}")
        subjects = ", ".join(f"{key} {detail[key]}" for key in _SUBJECTS if key in detail)
    notes = [note.format(detail[key]) for key, note in _NOTES.items() if detail.get(key)]
    if detail.get("violation") in _VIOLATIONS:
        notes.append(_VIOLATIONS[detail["violation"]])
    return advice._replace(summary="; ".join([advice.summary + (f" ({subjects})" if subjects else ""), *notes]))


def _quota_usage(namespace: str, unit: str, used: int, limit: int, added: int) -> str:
    if unit == "jobs":
        return f"{namespace} retains {used:,} of {limit:,} jobs"
    if unit == "job_bytes":
        return f"the jobs of {namespace} take {used:,} of {limit:,} bytes, and this adds {added:,}"
    return legacy_text.quota_usage(namespace, unit, used, limit, added)


def with_text_fields(detail: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return `detail` with a `holds` sentence for its `quota`, or `heard` for its `reports`, without modifying it."""
    if "quota" in detail:
        return {**detail, "holds": _quota_usage(**detail["quota"])}
    if "reports" in detail:
        reports = msgspec.convert(detail["reports"], list[Fact])
        lines = [f"{each.run_id} {each.attempt}: {report_sentence(each)}" for each in reports]
        return {**detail, "heard": "; ".join(filter(None, (detail["heard"], *lines)))}
    return detail
