"""Answers: forms as JSON, refusals and faults as problems that carry their certainty."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

import msgspec

from fencepost.cluster.errors import NotApplied, Why
from fencepost.cluster.http.listener import Reply
from fencepost.cluster.http.problem import CONTENT_TYPE, Problem
from fencepost.cluster.ports import Status
from fencepost.models.common import MAX_ATTESTED, MAX_POOLS, MAX_SCHEDULES
from fencepost.runner.checkpoint.apply.after import MAX_DEPENDANTS
from fencepost.runner.checkpoint.apply.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables.queries import MAX_CHAIN

STALE: Final = "Fencepost-Stale"
NEXT: Final = "Fencepost-Next"
RETRY_S: Final = 1
DISKS_LOW: Final = (
    "the disks of most voters are nearly full, and nothing new begins until they have space; `fencepost delete` what"
    " fills them: delete, disable, cancel and attest go on"
)

CONFLICT: Final = 409
TITLES: Final = MappingProxyType({404: "Not Found", 409: "Conflict", 422: "Unprocessable Content"})
# What is wrong with the request itself, whatever the state of things.
UNPROCESSABLE: Final = frozenset(
    {
        "attestation_too_long",
        "at_has_passed",
        "bad_key",
        "bad_name",
        "incomplete",
        "key_reused",
        "key_too_old",
        "malformed_plan",
        "named_twice",
        "no_predecessor",
        "out_of_range",
        "runs_after_itself",
        "target_too_large",
        "too_many",
        "too_many_attempts",
        "too_many_dependants",
        "too_many_instants",
        "unknown_endpoint",
        "unknown_pool",
        "until_has_passed",
    }
)
WORDS: Final = MappingProxyType(
    {
        "already_ran": "another schedule already ran, or may have run, the same target at this past `at`; use a later time, or apply with --force to run it again",
        "may_have_run": "this result was restored from a backup, so the run may have run again since; check its effects, then use --force",
        "until_has_passed": "--until is in the past; give a future time",
        "at_has_passed": "every instant of its `at` is longer ago than its catch-up window (1 h unless it says otherwise), or not later than what the schedule has planned already; write a later one",
        "credential_exists": "there is one of that name; `fencepost credential rotate` renews it, `credential revoke` ends it",
        "invitation_ended": "the invitation has ended; `fencepost credential rotate` makes another one",
        "invitation_used": "another host has used this invitation; `fencepost credential revoke` ends what it got, if that was none of yours",
        "no_such_credential": "the voters share no such credential; `fencepost credentials` lists those that there are, and one of the voters' files is changed there",
        "no_such_invitation": "this invitation is void; `fencepost credential rotate` makes another one",
        "role_not_yours": "only a credential that may hand out that role may change it; recovery staff look after recovery credentials, operators after all others",
        "too_many_credentials": "the cluster has as many credentials as it takes; `fencepost credential revoke` those that nobody uses",
        "value_taken": "another credential has this value; join again",
        "endpoint_used": "something is still sent to it; `fencepost delete` the schedule or cancel the run, or apply the schedule with another endpoint",
        "drained_together": "all copies that share its credential are drained; `fencepost undrain` the name before the slash",
        "frozen": "the cluster is frozen: nothing is started until somebody unfreezes it; `fencepost unfreeze` does, and `fencepost status` says since when",
        "illegal_move": "that is not possible in the state it is in",
        "has_succeeded": "the run succeeded; to do its work a second time, say --succeeded, or --delivered of a webhook",
        "is_delivery": "the run is a delivery; `fencepost redeliver` sends it once more",
        "not_ended": "the run has not ended; `fencepost show` tells what it waits for",
        "uncertain": "something of it may be alive; `fencepost show` tells what is known, and how it is resolved",
        "has_dependants": "other schedules run after it; `fencepost delete` them first, or apply them with another `after`",
        "in_shadow": "the schedule is in shadow: another scheduler runs its instants; `fencepost trigger` runs it now",
        "key_reused": "this Idempotency-Key was used for another request; use a fresh one",
        "key_before_restore": "this Idempotency-Key is from before the cluster was restored: the change may have been done then, and is not done again; look at what is there, and use a fresh key only if it still has to be done",
        "key_too_old": "this Idempotency-Key is too old to tell a repeat by; use a fresh one",
        "list_changed": "what can be attested of this incarnation is not what was listed; read the list again before attesting",
        "malformed_plan": "its instants are to be given oldest first, each once",
        "namespace_full": "a credential for some namespaces may store no more there; `fencepost delete` what is not needed, or have it applied with a credential for all namespaces",
        "no_predecessor": "it runs after a schedule that neither the file nor the cluster has in its namespace; `fencepost schedules` lists those that there are",
        "no_such_attempt": "the run has no such attempt; `fencepost show` lists those it has",
        "no_such_endpoint": "there is no such endpoint; `fencepost endpoints` lists them",
        "no_such_run": "there is no such run; `fencepost runs` lists them",
        "no_delivery": "the run is of a command; `fencepost rerun` runs it once more",
        "no_such_schedule": "there is no such schedule; `fencepost schedules` lists them",
        "not_yet": "some of its instants are later than what the schedule has planned: those are planned when it is enabled, by its catch-up policy; name earlier ones",
        "nothing_to_attest": "nothing of this incarnation is Unknown or stays unresolved; `fencepost unknown` lists what is",
        "other_kind": "a schedule and a rule of notices cannot have one name; `fencepost delete` the one that is there, or name this one otherwise",
        "out_of_range": "a number or an instant in it is beyond what can be meant",
        "row_changed": "the attempt has changed since it was read; read it again before attesting",
        "runs_after": "it runs after another schedule and has no instants of its own; `fencepost trigger` runs it now, and a backfill of that other one makes it follow; `backfill --include-skipped` runs the occurrences that only this schedule missed",
        "runs_after_itself": f"schedules would run after each other in a circle, or more than {MAX_CHAIN} in a row; give one of them a `cron`",
        "schedule_deleted": "the schedule was deleted; apply it again to bring it back",
        "stale_plan": "the schedule was changed since its instants were worked out; ask again",
        "permit_unused": "its worker may still use the permit and launch it; attest it after that instant",
        "still_alive": "it may be alive; end it first, or say with --despite-evidence TEXT why what was heard is wrong",
        "still_open": "the end of some of its attempts is still awaited; attest an incarnation once all that it held is given up",
        "still_stopping": "its stop may still be confirmed; attest only what stays unresolved",
        "terminal": "the run has ended",
        "too_many": f"one apply takes at most {MAX_SCHEDULES} schedules and {MAX_POOLS} pools, one backfill {MAX_WAITING} instants; split it",
        "too_many_attempts": f"one statement takes at most {MAX_ATTESTED} attempts; attest some of them one by one first",
        "too_many_dependants": f"more than {MAX_DEPENDANTS} schedules would run after it; let some of them run after another one",
        "too_many_instants": f"one schedule names at most {MAX_WAITING} instants with `at`; write another schedule for the rest",
        "unknown_endpoint": "its webhook goes to an endpoint that neither the file nor the cluster has; add an [[endpoint]] or name one that exists",
        "unknown_pool": "a schedule names a pool that neither the file nor the cluster has; add a [[pool]] or name one that exists",
    }
)


def answered(form: object, *, stale_index: int | None = None, next_page: str | None = None) -> Reply:
    """Return a form as JSON.

    Args:
        form: what to say.
        stale_index: the applied index of a voter that could not ask the owner.
        next_page: of a list that goes on: what to ask for next.
    """
    headers = {} if stale_index is None else {STALE: str(stale_index)}
    headers |= {} if next_page is None else {NEXT: next_page}
    return Reply(body=msgspec.json.encode(form), headers=headers)


def decided(result: OpResult, says: Mapping[str, object] = MappingProxyType({})) -> Reply:
    """Return what the checkpoint decided about a change; a refusal is final, and certainly not done.

    Args:
        says: what is said of every change of this kind that was done.
    """
    if result.kind == "done":
        return answered({**result.detail, **says, "again": result.again})
    reason = result.reason or result.kind
    status = 404 if reason.startswith("no_such_") else 422 if reason in UNPROCESSABLE else CONFLICT
    problem = {
        **result.detail,
        "type": "about:blank",
        "title": TITLES[status],
        "status": status,
        "detail": sentence(reason, result.detail),
        "certainty": "not_done",
        "reason": reason,
        "again": result.again,
    }
    return Reply(status, msgspec.json.encode(problem), CONTENT_TYPE)


def not_applied(fault: NotApplied) -> Problem:
    """Return the answer to a change that was appended nowhere."""
    if fault.why is Why.TOO_LARGE:
        return Problem(413, "Content Too Large", "The change is too large for one command; split it.", "not_done")
    if fault.why is Why.FAILED_TRIAL:
        detail = f"The change was not done: it cannot be applied ({fault}); this is a fault of fencepost, report it."
        return Problem(500, "Internal Server Error", detail, "not_done")
    if fault.why is Why.QUEUE_FULL:
        detail = "The change was not done: the owner has too much waiting; send it again a little later."
        return Problem(429, "Too Many Requests", detail, "not_done", retry_after_s=RETRY_S)
    if fault.why in {Why.STORE_LOW, Why.NOT_YET}:
        detail = f"The change was not done: {DISKS_LOW if fault.why is Why.STORE_LOW else fault.detail}."
        return Problem(CONFLICT, TITLES[CONFLICT], detail, "not_done")
    detail = f"The change was not done ({fault}); send it again, here or to another voter."
    return unavailable(detail)


def unavailable(detail: str) -> Problem:
    """Return the answer to a change that no voter can take now: certainly not done."""
    return Problem(503, "Service Unavailable", detail, "not_done", retry_after_s=RETRY_S)


def demand_tables(status: Status) -> None:
    """Refuse to answer from the tables of a voter that has not got those of its cluster: they lack most of it, or all."""
    if status.no_tables is not None:
        raise unavailable(f"{status.name} does not have the cluster's tables yet: {status.no_tables}")


def uncertain(detail: str) -> Problem:
    """Return the answer to a change whose outcome is unknown."""
    detail = f"{detail}; repeat it with the same Idempotency-Key."
    return Problem(503, "Outcome Unknown", detail, "unknown", retry_after_s=RETRY_S)


def sentence(reason: str, detail: Mapping[str, object]) -> str:
    """Return why the checkpoint refused something, for a person."""
    named = [
        f"{key} {detail[key]}"
        for key in ("schedule", "pool", "run_id", "state", "scheduled_for", "ran_as")
        if key in detail
    ]
    about = f" ({', '.join(named)})" if named else ""
    heard = f"; heard: {detail['heard']}" if "heard" in detail else ""
    after = f"; that is after {detail['after']}" if "after" in detail else ""
    holds = f"; {detail['holds']}" if "holds" in detail else ""
    return f"Refused: {WORDS.get(reason, reason.replace('_', ' '))}{heard}{after}{holds}{about}."
