"""The cautions and refusals of a deployment. Their advice names the schedules, so that it can be followed as printed.

The state machine stores these in its results, so they are worded here, below the `deployment` package.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from fencepost.models.common import ActionForm
from fencepost.models.definitions import Caution
from fencepost.models.wording import MAX_NAMED
from fencepost.runner.management.forms.advice import Advice, Offer

_RESTRAINTS: Final[Mapping[str | None, str]] = {
    "held": "is disabled and suspended",
    "paused": "is disabled",
    "max_runs": "has used some of its max_runs",
    "unfinished_run": "has an unfinished or Unknown run",
}


class _Wording(NamedTuple):
    """A caution's problem, with the fix before the apply is made and the fix afterwards."""

    problem: str
    before: str
    after: str


def describe_caution(caution: Caution, offer: Offer | None, *, is_dry_run: bool = False) -> str:
    """Return a caution as a warning, which advises how to repair what a refusal can still prevent."""
    wording = _word_caution(caution, offer)
    fix = wording.after
    if is_dry_run and caution.kind == "omitted_copy":
        fix = advise_rename(caution.other or "")
    elif is_dry_run and caution.kind in {"possible_copy", "frozen_upstream"}:
        fix = wording.before
    return f"{caution.schedule}: {wording.problem}; {fix}"


def advise_rename(old: str) -> str:
    """Return the advice of a dry run. Once both names exist, `renamed_from` can no longer link them."""
    return f"if it is a rename, {_add_renamed_from(old)} before you apply"


def explain_refused_findings(texts: Sequence[str], *, is_strict: bool, needs_force: bool = False) -> Advice:
    """Return the advice for an apply that its findings refuse. Each text has a problem and its fix."""
    sentences = list(texts[:MAX_NAMED])
    ways = ["without --strict"] if is_strict else []
    if needs_force:
        ways.append("with --force")
    way = " and ".join(ways)
    if unlisted := len(texts) - len(sentences):
        sentences.append(f"A dry run {way or 'with --force'} lists {unlisted} more")
    if is_strict:
        sentences.insert(0, "--strict allows no guess, and no repeated or dropped work")
    if way:
        sentences.append(f"If this is intended, apply once {way}{' (force=True in Python)' if needs_force else ''}")
    return Advice(". ".join(sentences))


def describe_refused(caution: Caution) -> str:
    """Return a caution with the fix that prevents its harm."""
    problem, fix, _ = _word_caution(caution, None)  # only the unused part has a command to offer
    return f"{caution.schedule}: {problem}; {fix}"


def _word_caution(caution: Caution, offer: Offer | None) -> _Wording:
    new = caution.schedule
    old = caution.other or ""
    state = _RESTRAINTS.get(caution.restraint)
    stop_new = f"if that must limit this one too, run `fencepost disable {new}`"
    stop_old = f"unless both should run, run `fencepost delete {old}`"
    match caution.kind:
        case "inferred_rename":
            wording = _Wording(
                f"taken for a rename of {old}, which has the same work and times"
                + (f", so it too {state}" if state else ""),
                f"if it is one, {_add_renamed_from(old)}; otherwise first run `fencepost delete {old}`",
                f"if it is other work, run `fencepost delete {new}` and apply again",
            )
        case "lost_restraint":
            wording = _Wording(
                f"is new, without renamed_from, and runs although {old}, which this apply removes, {state}",
                _rename_or_delete(new, old).format(f"`fencepost delete {old}`"),
                stop_new,
            )
        case "moved_work":
            before = f"if that must limit this one too, leave the target with {old}"
            wording = _Wording(f"takes over the target of {old}, which {state}", before, stop_new)
        case "possible_copy":
            problem = f"may run beside {old}, which is not pruned because it was last applied from elsewhere"
            wording = _Wording(problem, _rename_or_delete(new, old).format(f"`fencepost delete {old}`"), stop_old)
        case "omitted_copy":
            effect = "both run once that is enabled again" if state else "both run"
            wording = _Wording(
                f"has the same work and times as {old}, which this apply neither declares nor removes, so {effect}",
                f"if it is a rename, {_add_renamed_from(old)}; to run both, declare both",
                stop_old,
            )
        case "other_namespace":
            problem = f"may be a copy of {old}, which stays"
            wording = _Wording(problem, f"{stop_old}; to keep both, give each namespace its own --set", stop_old)
        case "overwritten":
            wording = _Wording(
                f"belongs to set {caution.set}, whose target this apply replaces",
                f"if it is other work, choose another name; otherwise apply with --set {caution.set}",
                f"if it is other work, choose another name, and apply set {caution.set} again",
            )
        case "more_runs":
            problem = f"is not idempotent, and this change makes it run more often, after each run of {old}"
            before = (
                "if one run does a whole period's work, keep the old times, or give it an upstream that keeps them;"
                " if a repeat is harmless, declare it idempotent"
            )
            after = f"if one run does a whole period's work, run `fencepost disable {new}`, and restore the old times"
            wording = _Wording(problem, before, after)
        case "concurrent_retiming":
            problem = "another apply changed it at the same time, so the new times may repeat or leave out a run"
            wording = _Wording(problem, "apply again", f"compare them with the runs in `fencepost why {new}`")
        case _:
            wording = _word_occurrences(caution, offer)
    return wording


def _word_occurrences(caution: Caution, offer: Offer | None) -> _Wording:
    """Word a caution about occurrences that are repeated or left out."""
    match caution.kind:
        case "repeated_period" if not (caution.skipped or caution.dates) and caution.start != caution.new_time:
            return _word_repeat(caution)
        case "omitted_period" if caution.start is not None:
            return _word_omitted(caution)
        case "repeated_time":
            return _word_repeated_time(caution)
        case "redefined" | "frozen_upstream":
            return _word_redefined(caution, offer)
        case _:  # an earlier release stored it with the result of a change of times
            problem = f"its new times may repeat or leave out the run of {caution.old_time}"
            fix = f"see `fencepost why {caution.schedule}` and `fencepost runs --outstanding`"
            return _Wording(problem, fix, fix)


def _word_omitted(caution: Caution) -> _Wording:
    problem = f"`start` removes its runs of {(caution.dates or '').replace('..', ' to ')}"
    if caution.new_time is not None:
        problem += f", so it next runs at {caution.new_time}"
    fix = f"to keep that work, remove `start`, or move it to {caution.start}"
    outstanding = (
        f"if the work is required, each date without a run becomes outstanding, the first at {caution.old_time},"
        " unless you exclude those dates or pause the schedule"
    )
    return _Wording(problem, fix, f"{fix}; otherwise, {outstanding}")


def _word_repeat(caution: Caution) -> _Wording:
    problem = f"ran at {caution.old_time}, and will run again in the same period at {caution.new_time}"
    if caution.other is None:
        fix = f'to leave that run out, apply it with start = "{caution.start}"'
        return _Wording(problem, fix, fix)
    # A schedule that runs after another has no `start`.
    after = f"to leave that run out, run `fencepost disable {caution.schedule} --until {caution.start}`"
    return _Wording(problem, f"to leave that run out, apply after {caution.new_time}", after)


def _word_repeated_time(caution: Caution) -> _Wording:
    old = caution.other or ""
    problem = f"runs {caution.old_time} at once, but {old}, which this apply removes, may already have done that work"
    before = "remove the past times from `at`"
    if caution.schedule.partition("/")[0] == old.partition("/")[0]:
        before = f"if it is a rename, {_add_renamed_from(old)}; otherwise {before}"
    return _Wording(problem, before, "check the job's effects for a repeat")


def _word_redefined(caution: Caution, offer: Offer | None) -> _Wording:
    trigger = ActionForm(verb="trigger", schedule=caution.schedule)
    after = f"{trigger.advise_in_clause('if it is needed')} once {caution.other} has succeeded"
    if caution.kind == "frozen_upstream":
        problem = (
            f"it leaves out the occurrences of {caution.other} from {caution.old_time} on, which the freeze holds back"
        )
        # Unfreezing first would start the stale definitions of a restored backup.
        before = (
            "to keep that work, first apply any other changes with the old `after`, then run `fencepost unfreeze`,"
            f" and change `after` once {caution.other} has finished"
        )
        return _Wording(problem, before, after)
    is_single = caution.last_missed in {None, caution.old_time}
    times = caution.old_time if is_single else f"{caution.old_time} to {caution.last_missed}"
    problem = f"it no longer waits for {caution.other}, which is unfinished, and skips {times} (redefined)"
    if caution.first_missed is not None:
        first, last = caution.first_missed, caution.last_missed
        backfill = ActionForm(verb="backfill", schedule=caution.schedule, first=first, last=last, include_skipped=True)
        after = f"{advise_action(backfill, 'unless the new trigger does that work', offer)} once {caution.other} has succeeded"
    return _Wording(problem, f"to keep that work, apply after {caution.other} has finished", after)


def advise_action(action: ActionForm, purpose: str, offer: Offer | None) -> str:
    """Return a clause that advises a command. A dry run has no `offer`."""
    if action.verb == "trigger":  # which has no mark
        return action.advise_in_clause(purpose)
    if offer is None:
        # The apply would outdate a mark from its dry run, and an unmarked command could repeat the work.
        advice = f"{purpose}, run the backfill that the apply prints"
        return "; ".join(filter(None, (action.caution_clause, advice)))
    return offer(action).advise_in_clause(purpose)


def explain_deployment_refusal(reason: str, detail: Mapping[str, Any]) -> Advice | None:
    """Return the advice for a refusal by the deployment rules; None for any other."""
    if reason == "strict":
        cautions = msgspec.convert(detail["cautions"], list[Caution])
        return explain_refused_findings([describe_refused(each) for each in cautions], is_strict=True)
    if "conflicts_with" in detail:
        return _explain_name_conflict(reason, detail["schedule"], detail["conflicts_with"], detail)
    if "same_target_as" in detail:
        return _explain_same_work(reason, detail["schedule"], detail["same_target_as"], detail)
    return None


def _explain_name_conflict(reason: str, new: str, old: str, detail: Mapping[str, Any]) -> Advice:
    if reason == "former_name":
        return Advice(
            f"{new} has a former name of {old}, and may be either that schedule or other work",
            f"if it is that schedule, {_add_renamed_from(old)}; otherwise choose another"
            f" name, or apply it once together with the definition of {old}",
        )
    if reason == "once_id_taken":
        return Advice(
            f'{new} and {old} would both have the `once` id "{detail["once_id"]}", which belongs to one schedule',
            f"if {new} is other work, give it its own id; if it replaces {old}, declare only {new}, and"
            f" {_add_renamed_from(old)}, or apply with --prune, or first run {{}}",
            f"fencepost delete {old}",
        )
    state = _RESTRAINTS.get(detail.get("restraint"))
    if reason == "other_set" and state:
        summary = f"another source has pruned {old}, which had another target and still {state}"
        fix = "to keep that state, first apply it with its old target; otherwise choose another name, or run {}"
        return Advice(summary, fix, f"fencepost delete {old}")
    if reason == "other_set":
        named = f" ({detail['set']})" if "set" in detail else ""
        edit = f" to edit it, apply it alone with --set {detail['set']} and without --prune;" if named else ""
        return Advice(
            f"{old} belongs to another set{named} and has another target",
            f"if they are unrelated, {'choose another name' if new == old else 'remove renamed_from'};{edit}"
            " to take it from that set, first apply it with the target that {} prints",
            f"fencepost show {old}",
        )
    if state:
        summary = f"renaming {old} would merge two schedules: the removed {new} {state}"
        return Advice(summary, "choose another name, or let its runs finish and run {}", f"fencepost delete {new}")
    return Advice(
        f"the rename would merge two schedules, {new} and {old}, or reuse the old name at once",
        "keep one name for each schedule, and remove the other with {}",
        "fencepost delete",
    )


def _explain_same_work(reason: str, new: str, old: str, detail: Mapping[str, Any]) -> Advice:
    state = _RESTRAINTS.get(detail.get("restraint"))
    fix = _rename_or_delete(new, old)
    if reason == "never_runs":
        summary = f"{new} looks like a rename of {old}, which has no run left, so it would never run"
    elif reason == "probable_rename":
        summary = f"{new} has the target of {old}, which this apply removes, and would run although that {state}"
    elif reason == "moved_target":
        summary = f"{new} would take over the target of {old}, and run although that {state}"
        fix = f"to rename it, {_add_renamed_from(old)} in an apply of its own; if the name is taken, first run {{}}"
        return Advice(summary, fix, f"fencepost delete {new}")
    elif "source" in detail:
        summary = (
            f"{new} would run beside {old}, which has the same task or target and no recorded source to prune it by"
        )
        fix += f"; to keep both, first run `{keep_command(old)}`, or apply once without --prune"
    else:
        summary = f"{new} would run beside {old}, which has the same work and another source or none"
        fix += "; to keep both, apply once with --force and without --prune"
    return Advice(summary, fix, f"fencepost delete {old}")


def keep_command(name: str) -> str:
    """Return the command that moves a schedule to a set of its own, which no deployment prunes."""
    # In a shared set, the second such apply would omit the first schedule.
    set_name = f"kept-{name.partition('/')[2]}"[:64].rstrip("._-")
    return f"fencepost show {name} | fencepost apply -f - --set {set_name}"


def _rename_or_delete(new: str, old: str) -> str:
    """Return the two ways to replace a schedule, with `{}` for the command that deletes it."""
    if new.partition("/")[0] == old.partition("/")[0]:
        return f"if it is a rename, {_add_renamed_from(old)}; to start afresh, first run {{}}"
    return "a schedule cannot take its state to another namespace; once the new one may start afresh, run {}"


def _add_renamed_from(old: str) -> str:
    return f'add renamed_from = "{old.partition("/")[2]}"'
