"""Performs an action and reports one of three outcomes: done, not done or unknown."""

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, Literal

from fencepost.client.bulk import describe_doubt, describe_not_cancelled
from fencepost.console.account import Account
from fencepost.console.dialogs import manual_run
from fencepost.console.dialogs.actions import Action, AnyAction, SelectionAction
from fencepost.console.dialogs.attestation import review_query
from fencepost.console.dialogs.bulk import CHANGED_SINCE_PREVIEW, NOT_PREVIEWED, BulkRun
from fencepost.console.dialogs.bulk_choices import check_confirmation
from fencepost.console.dialogs.form_keys import FormKey
from fencepost.console.dialogs.resolving import backfills_of, describe_dependants
from fencepost.console.panels import pauses
from fencepost.errors import Failure, InputError, Unauthenticated, Uncertain
from fencepost.models.common import ActionForm
from fencepost.models.once import PERIOD_NEEDED, TRIGGER_REFUSALS
from fencepost.models.outstanding.resolutions import RESOLVE_RANGE
from fencepost.models.recovery.attestations import Attested, HostAttested, SkippedMeanwhile
from fencepost.models.rerun.marks import OUTDATED
from fencepost.models.schedules import ScheduleSwitched
from fencepost.models.uuid7 import derive_key
from fencepost.models.wording import plural

CONCURRENCY: Final = 20
MAX_NOTES: Final = 20
MAX_REASONS: Final = 3
_AUDITED_FIELDS: Final = {"because": "reason", "evidence": "evidence", "attester": "name"}
_FINAL_REFUSALS: Final = frozenset(
    {
        OUTDATED,
        "already_succeeded",
        "job_already_due",
        "list_changed",
        "not_pending",
        "not_resolved",
        "not_retrying",
        "nothing_to_attest",
        "retry_already_due",
        "row_changed",
        "schedule_deleted",
        "terminal",
    }
)
"""The page was out of date, so no correction of the form can help."""
_IN_TERMS_OF_THE_FORM: Final = {
    "until_has_passed": "The time in Until is in the past. Choose a later one, or leave it empty.",
    "has_succeeded": "The work is or may be complete by now. To repeat it, open this dialog again and confirm that.",
    "partly_done": "The work is now reported as partly done. Do the rest by hand, and then resolve it.",
    "resolved_done": "The work is now resolved as done. To repeat it, open this dialog again and confirm that.",
}
"""For the refusals whose messages name options of the CLI."""
_PROGRESS: Final = {"rerun": "Queued {} for rerun", "resolve": "Resolved {}", "retry_now": "Ended the wait of {}"}
_PARTICIPLES: Final = {"rerun": "rerun", "cancel": "cancelled", "resolve": "resolved", "retry_now": "retried"}


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result shown to the user.

    Attributes:
        skipped: after an attestation, the occurrences missed meanwhile.
        is_final: a retry cannot settle an unknown outcome, or would be refused again.
        fields: the form that continues a bulk action.
        awaits_stop: the change is done, but the work that it asked to stop may still be running.
        review: after an attestation, the query of the page that asks whether its work was done.
        backfills: those that run the dependants of resolved work, or what a dependant's pause left out.
        held_by: after a refused trigger, the run that holds its period.
        missed: after an enable, what the pause has missed.
    """

    kind: Literal["done", "not_done", "unknown", "running"]
    title: str
    detail: str = ""
    skipped: Sequence[SkippedMeanwhile] = ()
    is_final: bool = False
    fields: Mapping[str, str] | None = None
    awaits_stop: bool = False
    review: Mapping[str, str] | None = None
    backfills: Sequence[ActionForm] = ()
    held_by: str | None = None
    missed: pauses.Missed | None = None


def not_sent(key: FormKey, reason: str) -> Outcome:
    """Return the outcome of a submission that failed before the cluster could look up its key."""
    if key.sent_before:
        return Outcome("unknown", "Outcome unknown.", reason)
    return Outcome("not_done", "Not done.", reason)


def _invalid_form(key: FormKey, error: Exception) -> Outcome:
    return not_sent(key, str(error) if isinstance(error, InputError) else f"Missing or invalid form field: {error}.")


async def perform(action: AnyAction, fields: Mapping[str, str], key: FormKey, account: Account) -> Outcome:
    """Send the change or changes in a form. A repeat with the same key and fields applies each at most once.

    Raises:
        Unauthenticated: the credential is no longer valid.
    """
    for name, label in _AUDITED_FIELDS.items():
        if name in fields and not fields[name].strip():
            return not_sent(key, f"The {label} is blank, but the audit log needs it.")
    if isinstance(action, SelectionAction):
        if problem := check_confirmation(fields):
            return not_sent(key, problem)
        return await _perform_batch(action, fields, key, account)
    if action.recheck and (objection := await action.recheck(fields, account.fetch)):
        return not_sent(key, objection)
    if action.bulk_field is None:
        return await _perform_one(action, fields, key, account)
    semaphore, bulk_field = asyncio.Semaphore(CONCURRENCY), action.bulk_field

    async def perform_item(value: str) -> Outcome:
        """Perform the action on one selected item, with its own idempotency key, within the concurrency limit."""
        item_key = FormKey(derive_key(key.text, value), key.sent_before)
        async with semaphore:
            return await _perform_one(action, {**fields, bulk_field: value}, item_key, account)

    return combine_outcomes(await asyncio.gather(*map(perform_item, fields.get(bulk_field, "").split(","))))


async def _perform_batch(action: SelectionAction, fields: Mapping[str, str], key: FormKey, account: Account) -> Outcome:
    """Take one step of a bulk action, and report the totals so far."""
    try:
        run = BulkRun(action.verb, fields)
    except (InputError, TypeError, ValueError) as error:
        return _invalid_form(key, error)
    of_total = f" of {total}" if (total := fields.get("total")) else ""

    def progress() -> str:
        if action.verb != "cancel":
            return _PROGRESS[action.verb].format(f"{run.states.total()}{of_total}")
        return "; ".join((f"Cancelled {run.states['Cancelled']}{of_total}", *describe_not_cancelled(run.states)))

    try:
        has_more = await run.advance(key, account)
    except Unauthenticated:
        raise
    except Failure as error:
        if not run.states:
            return not_sent(key, error.summary)
        return Outcome("not_done", f"{progress()}, then stopped.", error.summary, fields=run.fields)
    except Uncertain as error:
        title = f"{progress()}; the next batch is unconfirmed."
        return Outcome("unknown", title, str(error), is_final=error.is_final, fields=run.fields)
    if has_more:
        return Outcome("running", f"{progress()} …", "Keep this dialog open until it finishes.", fields=run.fields)
    return _finished_batches(action, run, progress(), key)


def _finished_batches(action: SelectionAction, run: BulkRun, progress: str, key: FormKey) -> Outcome:
    warnings = [f"Warning: {count} cannot start: {reason}." for reason, count in run.warnings.most_common()]
    warnings += [f"Warning: {describe_doubt(run.in_doubt)}."] if run.in_doubt else []
    if run.may_lack_batch:
        warnings.append(f"A reply was lost, so more may have been {_PARTICIPLES[action.verb]} than this count shows.")
    left = [f"{count} left: {reason}." for reason, count in run.left.most_common() if reason != NOT_PREVIEWED.message]
    if others := run.left[NOT_PREVIEWED.message]:  # these are not part of the total in `progress`
        left.append(f"The preview left out {plural(others, 'other run')}.")
    undo = ["To undo a resolution, open its run."] if action.verb == "resolve" and run.states else []
    detail = " ".join([*warnings, *left, *undo, describe_dependants(run.dependants)]).rstrip()
    if key.sent_before and CHANGED_SINCE_PREVIEW in run.left and not run.states:
        # An earlier submission of this form may be what changed them.
        title = f"These runs may already have been {_PARTICIPLES[action.verb]}."
        return Outcome("unknown", title, detail, is_final=True)
    if run.left and not run.states:
        return Outcome("not_done", f"Nothing was {_PARTICIPLES[action.verb]}.", detail, is_final=True)
    return Outcome("done", f"{progress}.", detail, awaits_stop="Cancelling" in run.states)


def combine_outcomes(outcomes: Sequence[Outcome]) -> Outcome:
    """Summarize a bulk action: unknown if any item is unknown, else done if any is done, else not done."""
    kinds = Counter(each.kind for each in outcomes)
    reasons = Counter(each.detail for each in outcomes if each.kind == "not_done").most_common(MAX_REASONS)
    detail = " ".join([*(f"{count} not done: {reason}" for reason, count in reasons), *_distinct_notes(outcomes)])
    if len(outcomes) == 1:
        return outcomes[0]
    if kinds["unknown"]:
        title, detail = f"{kinds['unknown']} of {len(outcomes)} unknown.", f"{kinds['done']} done. {detail}".strip()
        return Outcome("unknown", title, detail, is_final=sum(each.is_final for each in outcomes) == kinds["unknown"])
    if kinds["done"]:
        title = (
            f"All {len(outcomes)} done."
            if kinds["done"] == len(outcomes)
            else f"{kinds['done']} of {len(outcomes)} done."
        )
        return Outcome("done", title, detail)
    return Outcome("not_done", "None done.", detail)


def _distinct_notes(outcomes: Sequence[Outcome]) -> list[str]:
    """Return the details of the items that are done, each once: the links of a chain can have the same one."""
    notes = list(dict.fromkeys(each.detail for each in outcomes if each.kind == "done" and each.detail))
    omitted = len(notes) - MAX_NOTES
    return notes if omitted <= 0 else [*notes[:MAX_NOTES], f"Similar notes omitted: {omitted}."]


async def _perform_one(action: Action[Any, Any], fields: Mapping[str, str], key: FormKey, account: Account) -> Outcome:
    """Submit one change built from the form; return done, not done or unknown. `Unauthenticated` propagates."""
    try:
        call = action.mutation.call(action.body(fields))
    except (InputError, KeyError, ValueError) as error:
        return _invalid_form(key, error)
    try:
        result = (await account.change(call, key, fields.get("because", "").strip())).value_or_none
    except Unauthenticated:
        raise
    except Failure as error:
        return await _refused_period(error, fields, account) if error.code in TRIGGER_REFUSALS else _refused(error)
    except Uncertain as error:
        return Outcome("unknown", "Outcome unknown.", str(error), is_final=error.is_final)
    if result and (reason := action.not_run(result)):
        return Outcome(
            "not_done", "Not done." if action.mutation is RESOLVE_RANGE else "Not run.", reason, is_final=True
        )
    if result and action.awaits_stop(result):
        return Outcome("done", "Stop requested.", action.describe(result), awaits_stop=True)
    outcome = Outcome("done", "Done.", action.describe(result) if result else "", backfills=backfills_of(result))
    if isinstance(result, Attested | HostAttested):
        outcome = replace(outcome, skipped=result.skipped or (), review=review_query(result))
    if action.name == "enable" and isinstance(result, ScheduleSwitched) and not (result.unchanged or result.skipped):
        outcome = replace(outcome, missed=await pauses.fetch_missed(fields["schedule"], account.fetch))
    return outcome


def _refused(error: Failure) -> Outcome:
    if error.code == "key_reused":  # the browser missed the first outcome, and the user then edited the form
        return Outcome("unknown", "Outcome unknown.", "This form was already sent with other values.", is_final=True)
    code = error.code or ""
    is_final = code in _FINAL_REFUSALS or code.startswith("no_such_")
    return Outcome("not_done", "Not done.", _IN_TERMS_OF_THE_FORM.get(code, error.summary), is_final=is_final)


async def _refused_period(error: Failure, fields: Mapping[str, str], account: Account) -> Outcome:
    """Describe a trigger's refusal by its dry run, which names the holder and leaves out the CLI's advice."""
    preview = await manual_run.fetch_preview(fields, account.fetch)
    detail = f"Refused: {preview.problem}." if preview.refusal == error.code else error.summary
    if error.code == PERIOD_NEEDED:
        return Outcome("not_done", "Not done.", f"{detail} If you mean it, trigger that period in the list of periods.")
    return Outcome("not_done", "Not done.", detail, is_final=True, held_by=preview.held_by)
