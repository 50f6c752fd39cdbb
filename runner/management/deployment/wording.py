"""Words the findings of a deployment. A finding that has a `Caution` is worded like those of the state machine."""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from fencepost.models.definitions import Caution
from fencepost.models.shift import MAX_MOVE_DAYS
from fencepost.runner.checkpoint.tables.transaction import MAX_DISPLACED
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.management.forms.advice import Offer
from fencepost.runner.management.forms.deployment_text import (
    advise_action,
    advise_rename,
    describe_caution,
    keep_command,
)

_SKIP_LIMIT: Final = f"one apply records at most {MAX_DISPLACED:,} skipped occurrences of dependants"
_SHIFTED_TO_PAST: Final = "{schedule}: the occurrence of {at} is now due at {due}, which has passed"
_UNSHIFTED: Final = "{schedule}: the occurrence of {at} is not shifted to {due}"
_LEFT_RUNNING: Final = (
    "{schedule}: last applied from {source}, together with schedules of this apply, which leaves it running;"
    " if you removed it, delete each, as with `fencepost delete {first}`"
)
_IF_RENAMED: Final = 'if you renamed {first}, add renamed_from = "{name}"'
_SEE_WHY: Final = "see `fencepost runs --schedule {schedule}`"

_TEMPLATES: Final[Mapping[Code, str]] = {
    Code.ENABLED_COPY: (
        "{schedule}: does the same work at the same times as {other}, which is enabled or due to resume, so that work"
        " runs twice although it is not idempotent; unless both should run, run `fencepost disable {other}`"
    ),
    Code.UNCHECKED_COPIES: (
        "{schedule}: too many similar schedules are stored to compare them all, so it may run beside"
        " a copy; if it replaces another schedule, remove that one with `fencepost delete`"
    ),
    Code.REUSED_NAME: (
        "{schedule}: a new schedule under a former name of {other}, which remains;"
        " if they do the same work, remove one with `fencepost delete`"
    ),
    Code.MOVED_INTO_HELD_PERIOD: (
        "{schedule}: {other} already holds {period}, but `once` does not span namespaces, so that period would run"
        " again; {fix}"
    ),
    Code.TWIN_IN_OTHER_NAMESPACE: (
        "{schedule}: {source} also keeps it in namespace {namespace}, so its work runs twice; to move it, apply with"
        " --prune --namespace {namespace}; for a second tenant, give each its own --set NAME"
    ),
    Code.OUTSTANDING_DELETED: (
        "{schedule}: its outstanding work ({count:,} in all) cannot run once it is deleted;"
        " to run that work, apply it again, in place of any schedule that has replaced it; otherwise resolve it;"
        " see `fencepost runs --outstanding`"
    ),
    Code.RETURNS_BESIDE_REPLACEMENT: (
        "{schedule}: returns beside {other}, which replaced it and does the same work, so that work runs at the times"
        " of both; unless both should run, remove one and apply with --prune"
    ),
    Code.OMITTED: (
        "{schedule}: no longer in {source}; if another team deploys that name too, use your own --set NAME;"
        " if you removed it, add {options}; " + _IF_RENAMED
    ),
    Code.OMITTED_AND_IDLE: (
        "{schedule}: last applied from {source}, and no longer declared; it stays, because it is finished or paused"
    ),
    Code.LEFT_RUNNING: _LEFT_RUNNING,
    Code.LEFT_BY_PRUNING: f"{_LEFT_RUNNING}; {_IF_RENAMED}",
    Code.REPLACES_OTHER_SOURCE: (
        "{schedule}: belongs to {old}, and {new} replaces it with other work; if they are unrelated, choose another"
        " name or namespace; to edit it for its owner, use `fencepost apply -f - < FILE`; if your file's name varies,"
        " always give the same --set NAME"
    ),
    Code.RETURNS_PAUSED: "{schedule}: disabled before it was pruned, and still disabled; see `fencepost enable`",
    Code.TAKEN_OVER: "{schedule}: taken over from {old} by {new}",
    Code.MAY_HAVE_MISSED: (
        "{schedule}: it may have missed occurrences while it was pruned;"
        " see `fencepost why {schedule} --from {first} --to {last}`"
    ),
    Code.HELD_BACK: (
        "{schedule}: another schedule had its target, so this dependant will not run for times before it was"
        " created or revived, even if its upstream is backfilled or rerun;"
        " if the job's effects show that such work is missing, backfill the dependant with --force"
    ),
    Code.UNRECORDED_REQUIRED_WORK: (
        "{schedule}: it stops waiting for runs of {upstream}, and required work loses them, because "
        + _SKIP_LIMIT
        + ";"
        " to keep that work, change fewer dependants at a time, or apply after {upstream} has finished"
    ),
    Code.UNRECORDED_SKIPS: (
        "{schedule}: " + _SKIP_LIMIT + ", so some that it leaves out have no record, such as {example};"
        " compare its runs with those of {upstream}"
    ),
    Code.UNRECORDED_PERIODS: (
        "{schedule}: it leaves out more than {limit} periods of required work, so those from {first} on get neither a"
        " run nor an outstanding item; if they are not needed, add their dates to `exclude`, or pause the schedule"
        " with `fencepost disable {schedule} --until TIME` instead"
    ),
    Code.DATES_OUT_OF_ORDER: (
        "{schedule}: its first run in the new time zone, at {first}, would not follow its last one in the old zone,"
        " at {former}; choose a later time, or apply with --immediately, which leaves out a local date."
    ),
    Code.DROPPED_RUN: (
        "{schedule}: {period} would lose its run, and it is too late for the new time;"
        " apply it just after {at}, or accept that with --immediately."
    ),
    Code.DROPPED_UNLESS_LOST: (
        "{schedule}: {period} would lose its run, unless the new time ran before the cluster was restored;"
        " check the job's effects. If it ran, apply with --immediately. Otherwise apply it just after {at}."
    ),
    Code.LOST_TO_RESTORE: (
        "{schedule}: its former times up to {at} are skipped, because their work may have run before the cluster was"
        " restored; check the job's effects, and " + _SEE_WHY
    ),
    Code.IDLE_PERIOD: (
        "{schedule}: {period} gets no run at {at}, and none at a new time in its place;"
        " if that work is still needed, {fix}"
    ),
    Code.REPEATED_BACKFILL: (
        "{schedule}: {period} has been backfilled, and the new times would run it again;"
        " apply it just after {at}, or accept that with --immediately."
    ),
    Code.MERGE_MUST_WAIT: (
        "{schedule}: it may take on the work of {other}, which is pruned, but its period gets no run at {new};"
        " to merge the two, give each an end, and a new schedule a start in the next period"
    ),
    Code.IMMEDIATE_GAP: "{schedule}: this takes effect immediately, so {period} loses its run at {at}",
    Code.IMMEDIATE_REPEAT: "{schedule}: this takes effect immediately, so {period} gets a further run at {at}",
    Code.IMMEDIATE_UNDER_ONCE: (
        "{schedule}: {period} gets a further run at {at}, unless `once` skips it because its period is held"
    ),
    Code.SHIFTED_TO_CATCH_UP: _SHIFTED_TO_PAST + ", so it is due immediately",
    Code.SHIFTED_AND_MISSED: (
        _SHIFTED_TO_PAST
        + ", and is too late to catch up; it is recorded as missed, so backfill it if it is still needed"
    ),
    Code.SHIFTED_AND_SKIPPED: _SHIFTED_TO_PAST + ", so it is skipped; backfill it if it is still needed",
    Code.SHIFTED_DURING_PAUSE: (
        "{schedule}: the occurrence of {at} is now due at {due}, and the schedule is paused. It runs if the pause ends"
        " before then. Otherwise it becomes outstanding, unless the pause covers its scheduled and shifted times"
    ),
    Code.SHIFTED_INTO_LOST_HISTORY: (
        "{schedule}: the occurrence of {at} may have run before the cluster was restored, so it is skipped;"
        " check the job's effects, and " + _SEE_WHY
    ),
    Code.SHIFTED_TOO_FAR: (
        f"{{schedule}}: the occurrence of {{at}} finds no business day within {MAX_MOVE_DAYS} days,"
        " so it becomes outstanding instead of running; check exclude and its calendars, or backfill it once it is due"
    ),
    Code.SHIFT_STRANDED: (
        "{schedule}: the occurrence of {at} is waiting for a business day, and without shift its date is excluded,"
        " so it becomes outstanding; backfill or resolve it"
    ),
    Code.UNSHIFTED: _UNSHIFTED + ", which has passed; it runs at its scheduled time",
    Code.UNSHIFTED_AND_EXCLUDED: (
        _UNSHIFTED
        + ", which has passed; its date is excluded, so it will not run: unless its work is done, do it by hand"
    ),
    Code.UNSHIFTED_PAST: (
        _UNSHIFTED + ", because its scheduled time has passed; it will not run: unless its work is done, do it by hand"
    ),
    Code.PERIOD_DONE: "{schedule}: its work for {dates} is done under `once`, so this change neither repeats nor loses it",
    Code.PERIOD_INHERITED: (
        "{schedule}: its earlier runs hold {period} under the new `once` too, so the occurrence of {at} will be skipped"
        " and become outstanding; if this is new work, start afresh: run `fencepost delete {schedule}`, and then"
        " declare it with a new name, an `id` that you have not applied yet, and no renamed_from"
    ),
    Code.ENDED: "{schedule}: it has ended, so this change runs nothing; remove it, or move its end",
    Code.NEWLY_EXCLUDED: "{schedule}: its new exclusions skip occurrences on {dates}",
    Code.NO_LONGER_EXCLUDED: (
        "{schedule}: occurrences on {dates} are no longer excluded, and will run;"
        " if that work was done on another day, keep the exclusion"
    ),
    Code.REJECTED_ARGUMENTS: (
        "schedule {schedule}: call: {text};"
        " first deploy a worker that accepts these arguments, or name its code with --tasks."
    ),
    Code.PIPEFAIL_ADDED: (
        "{schedule}: its pipeline now fails if any of its commands does, as those before `| head` can;"
        " to count only the last, set command.pipefail = false"
    ),
    Code.PIPEFAIL_DEFERRED: (
        "{schedule}: only the last command of its pipeline can fail it; apply again at cluster version {version}"
    ),
    Code.PIPEFAIL_REMOVED: (
        "{schedule}: only the last command of its pipeline can now fail it;"
        " if you did not change the command, upgrade the client and apply again"
    ),
    Code.PIPEFAIL_RETRIES: (
        "{schedule}: its pipeline now fails if any of its commands does, and a retry could repeat work that is not"
        " idempotent; to prevent that, set retry.attempts = 1, or command.pipefail = false"
    ),
    # Jobs or the command line report these problems too, so their `text` comes from the code that they share.
    Code.DEFINITION_NOTE: "{text}",
    Code.DUE_TWICE: "schedule {schedule}: {text}.",
    Code.ENDING_CALENDAR: "{text}",
    Code.MISREAD_BASE64: "{text}",
    Code.NO_FUTURE_RUN: "schedule {schedule}: {text}.",
    Code.TARGET_MISTAKE: "{text}",
    Code.WORKER_MISMATCH: "{schedule}: {text}",
}


def describe(finding: Finding, offer: Offer | None = None) -> str:
    """Return a finding as a note, a warning or an error's detail. A dry run has no `offer`, and advises prevention."""
    if finding.caution is not None:
        # Once both copies exist, no dry run can prevent that.
        is_dry_run = offer is None and finding.code is not Code.EXISTING_COPY
        return describe_caution(finding.caution, offer, is_dry_run=is_dry_run)
    if finding.code in _TEMPLATES:
        return _TEMPLATES[finding.code].format(schedule=finding.schedule, **finding.facts)
    return f"{finding.schedule}: {_FUNCTIONS[finding.code](finding, offer)}"


def describe_cautions(cautions: Iterable[Caution], offer: Offer | None) -> list[str]:
    """Return cautions as warnings. Those of a stored result may have kinds that only a later release knows."""
    return [describe_caution(each, offer, is_dry_run=offer is None) for each in cautions]


def _describe_unadopted(finding: Finding, _: Offer | None) -> str:
    first = str(finding.facts["first"])
    return (
        f"last applied from {finding.facts['source']} whose name was not recorded, so --prune leaves it running;"
        f" if you removed it, delete each, as with `fencepost delete {first}`; {_IF_RENAMED.format_map(finding.facts)};"
        f" otherwise first apply the file or module that declares it, or keep it with `{keep_command(first)}`"
    )


def _describe_retimed_copy(finding: Finding, offer: Offer | None) -> str:
    other = str(finding.facts["other"])
    repair = (
        f"unless both should run, run `fencepost delete {other}`, and set start so that"
        " the new schedule does not repeat the current period"
    )
    fix = advise_rename(other) if offer is None else repair
    return (
        f"has the same work as {other}, which has other times, and which this apply neither declares nor removes; {fix}"
    )


def _describe_replacement(finding: Finding, offer: Offer | None) -> str:
    facts = finding.facts
    other, is_certain = str(facts["other"]), finding.code is Code.REPEATING_REPLACEMENT
    if offer is None:
        fix = f"{advise_rename(other)}, or force the apply for other work" if is_certain else advise_rename(other)
    elif "start" in facts:
        fix = f'if it is the same work, apply it with start = "{facts["start"]}"'
    else:
        fix = (
            f"if it is the same work, run `fencepost disable {finding.schedule}`, and enable it once"
            f" {facts['upstream']} has finished its runs for that period"
        )
    return (
        f"{'repeats' if is_certain else 'may repeat'} the current period of {other}, which this apply removes,"
        f" and which runs the same task with other arguments; {fix}"
    )


def _describe_missed(finding: Finding, offer: Offer | None) -> str:
    first, last = finding.facts["first"], finding.facts["last"]
    occurrences = f"the occurrence of {first}" if first == last else f"the occurrences from {first} to {last}"
    if finding.action is None:
        advice = "another schedule had its target meanwhile, so check the job's effects before you make up for that"
    else:
        advice = advise_action(finding.action, "if that work is still needed", offer)
    return f"it missed {occurrences} while it was pruned; {advice}"


def _describe_wait(finding: Finding, _: Offer | None) -> str:
    after = finding.facts.get("after")
    fixes = [f"apply it just after {after}"] if after else []
    cause = "a change of `after` cannot wait"
    if finding.code is Code.CUTOVER_NEEDS_UPGRADE:
        cause = f"they can wait only from cluster version {finding.facts['version']}"
        fixes.append("finish the upgrade")
    fixes.append("accept that with --immediately")
    return f"its new times would now repeat or leave out a run, and {cause}; {', or '.join(fixes)}."


def _describe_past_time(finding: Finding, _: Offer | None) -> str:
    others = finding.facts["others"]
    times = f"{finding.facts['first']} (and {others} more)" if others else finding.facts["first"]
    if finding.code is Code.PAST_TIME_WHILE_PAUSED:
        return f"at {times} is in the past, and the schedule is disabled; to run it, use `enable --catch-up`"
    return f"at {times} is in the past, so it is due immediately"


_FUNCTIONS: Final[Mapping[Code, Callable[[Finding, Offer | None], str]]] = {
    Code.CUTOVER_NEEDS_UPGRADE: _describe_wait,
    Code.MISSED_WHILE_PRUNED: _describe_missed,
    Code.MISSED_WHILE_REPLACED: _describe_missed,
    Code.OMITTED_COPY: _describe_retimed_copy,  # one with the same times has a caution
    Code.PAST_TIME: _describe_past_time,
    Code.PAST_TIME_WHILE_PAUSED: _describe_past_time,
    Code.POSSIBLE_REPLACEMENT: _describe_replacement,
    Code.REPEATING_REPLACEMENT: _describe_replacement,
    Code.RETIMED_COPY: _describe_retimed_copy,
    Code.UNADOPTED: _describe_unadopted,
    Code.UPSTREAM_MUST_WAIT: _describe_wait,
}
