"""The options that select runs and jobs, and the bulk form of `rerun`, `cancel` and `resolve`."""

from argparse import Namespace
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import chain
from typing import Final

from fencepost.cli import output, whole_days
from fencepost.cli.arguments import MARK_HELP, query_time, schedule_or_job_name
from fencepost.cli.parser import Parser, text_argument
from fencepost.cli.restore_wait import send_after_reports
from fencepost.cli.shell import PAGE, Shell, add_output_options
from fencepost.cli.text import rerun_preview_text, resolution_text, restored_text, run_text
from fencepost.client import api, bulk, rerun_dependants
from fencepost.client.bulk import BulkResult
from fencepost.client.formatting import plural
from fencepost.client.records import written_name
from fencepost.errors import Exit, Failure, InputError, OutputError, Uncertain
from fencepost.models.bulk import DEFAULT_STATES, MAX_BATCH, STATES, BatchResult, BulkAction, MatchesForm, MatchForm
from fencepost.models.calls import Change, Read
from fencepost.models.common import cautioned_commands
from fencepost.models.outstanding.resolutions import RESOLVABLE, UNDO, Decision, outcome_text
from fencepost.models.rerun.marks import is_mark
from fencepost.models.runs import DEFINITION_CHANGED, RangeForm
from fencepost.runner.ids import format_timestamp

PROGRESS_INTERVAL_MS: Final = 1_000
MAX_WARNINGS: Final = 10

_TIME_FORMS: Final = "today, yesterday, a duration ago (18h) or a timestamp (UTC unless it has an offset)"
_FILTERS: Final = {
    "namespace": ("NS", "only this namespace"),
    "task": ("NAME", "only this task, or endpoint:NAME for webhooks"),
    "prefix": ("TEXT", "only one-off jobs whose ID starts with this"),
    "host": ("HOST", "only work whose latest attempt was on this host"),
    "since": ("TIME", f"earliest due time: {_TIME_FORMS}"),
    "until": ("TIME", "latest due time: as for --since, but write a duration as '18h ago'"),
    "ended_since": ("TIME", "only work that finished at or after this time, written as for --since"),
}
_OUTSTANDING_STATES: Final = (*RESOLVABLE, "Unknown", "Cancelling")
"""Those of outstanding work that is not being run again."""
_VERBS: Final = {"retry_now": "end the wait of"}
_PARTICIPLES: Final = {"rerun": "rerun", "retry_now": "retried", "cancel": "cancelled"}
_TIMES: Final = ("since", "until", "ended_since")
_SELECTORS: Final = ("schedule", *_FILTERS, "outstanding", "one_off", "state")
BULK_ARGUMENTS: Final = (*_SELECTORS, "dry_run", "as_of")


def _option(name: str) -> str:
    return f"--{name.replace('_', '-')}"


def add_filters(command: Parser) -> None:
    """Add the filters that lists and bulk actions share."""
    for name, (metavar, description) in _FILTERS.items():
        command.add_argument(_option(name), metavar=metavar, type=text_argument, help=description)
    description = "only required work that ended without success and is not resolved; `runs` lists it oldest first"
    command.add_argument("--outstanding", action="store_true", help=description)


def filters(arguments: Namespace, shell: Shell) -> dict[str, str | None]:
    """Return the options of `add_filters` as query parameters."""
    values = {name: getattr(arguments, name) for name in _FILTERS}
    values["outstanding"] = "true" if arguments.outstanding else None
    return values | {name: query_time(values[name], shell.now_ms(), _option(name)) for name in _TIMES}


def add_bulk_options(command: Parser, action: BulkAction) -> None:
    """Add the options that select and preview many runs in place of RUN."""
    command.add_argument("--schedule", metavar="NS/NAME", help="only runs of this schedule")
    add_filters(command)
    command.add_argument("--one-off", action="store_true", help="only one-off jobs, and no runs of schedules")
    description = f"only this state; repeatable (default: {', '.join(DEFAULT_STATES[action])})"
    states = STATES[action]
    if action == "rerun":
        states += STATES["retry_now"]
        description += "; Pending, also with RUN, starts a waiting retry now and adds no attempt"
    command.add_argument("--state", action="append", type=str.capitalize, choices=states, help=description)
    command.add_argument("--dry-run", action="store_true", help="list the matches without changing them")
    description = "with --key, resume an interrupted command without adding later matches"
    if action == "rerun":
        description = f"{MARK_HELP}; or, {description}"
    command.add_argument("--as-of", metavar="MARK", type=text_argument, help=description)
    add_output_options(command, " (with filters)")


def given_filters(arguments: Namespace) -> list[str]:
    """Return the options that the command line has among those that select runs."""
    names = (*_SELECTORS, "restored")  # only `rerun` has the last
    return [_option(name) for name in names if getattr(arguments, name, None) not in (None, False)]


def is_bulk(arguments: Namespace, *, takes_mark: bool = False) -> bool:
    """Return whether a command has filters in place of RUN. Raises InputError unless it has exactly one of them."""
    if not takes_mark and is_mark(arguments.as_of or ""):
        raise InputError(
            f"--as-of {arguments.as_of} is the mark of a rerun of finished work; this command cannot check it"
        )
    given = given_filters(arguments)
    if arguments.run is None and not given:
        raise InputError("RUN or a filter is required, such as --schedule NS/NAME or --namespace NS")
    if arguments.run is not None and given:
        raise InputError(f"{given[0]} is not allowed with RUN; give one run, or filters")
    if arguments.run is not None and arguments.dry_run:
        raise InputError("--dry-run needs filters; to inspect one run, use `fencepost show RUN`")
    if arguments.run is not None and arguments.as_of and not takes_mark:
        raise InputError("--as-of needs filters; it resumes a command that had them")
    return arguments.run is None


def run_bulk_action(
    action: BulkAction,
    states: Sequence[str] | None,
    arguments: Namespace,
    shell: Shell,
    timeout_ms: int | None = None,
    decision: Decision | None = None,
    **options: bool,
) -> Exit:
    """List a selection and, unless it is a dry run, change it in batches. Exits with 1 if a safeguard left a match."""
    mark = _mark_of(arguments)
    selection = api.matches(
        action=action,
        schedule=None if arguments.schedule is None else schedule_or_job_name(arguments.schedule),
        state=",".join(states) if states else None,
        one_off=arguments.one_off,
        as_of=None if mark else arguments.as_of,
        mark=mark,
        undo=decision == UNDO,
    ).with_query(**filters(arguments, shell), **options)
    key = shell.key(arguments)
    try:
        found = _list_matches(selection, shell)
    except Failure as error:
        if error.code != bulk.NO_SUCH_SCHEDULE:
            raise
        shell.settle_lookup(error, bulk.empty_batch(selection, decision), arguments)
    _warn_of_bare_dates(selection.with_query(as_of=found.as_of), arguments, shell)
    result = bulk.start_result(key, found)
    if arguments.dry_run:
        result.add(map(bulk.preview, found.matches))
        warn_of_refusals(result, shell)
        accepted = [each for each in found.matches if each.refusal is None]
        has_groups = action in {"rerun", "resolve"} and decision != UNDO
        preview = _preview_groups(action, found, result, arguments, shell) if has_groups else None
        if result.outdated:
            reruns = plural(len(result.outdated), "rerun")
            shell.warn(f"{reruns} would keep a definition that has been edited; add --current to use the current one")
        _warn_of_outstanding(selection, result, shell)
        _warn_of_live_runs(found.matches, result, "would cancel", "add --backfilled to leave it", shell)
        _warn_of_dependants(result, shell)
        verb = "remove the resolution of" if decision == UNDO else _VERBS.get(action, action)
        starts = rerun_dependants.describe_starts(result.dependants)
        page = [*(preview or _tables(accepted)), *starts, f"would {verb} {plural(len(accepted), 'run')}"]
        if options.get("restored"):
            page += restored_text.undecided([each.run for each in found.unselected if each.run], found.mark or None)
        return shell.show_local(arguments, [each.run or each.job for each in accepted], page)
    batches = bulk.batches(selection, found.matches, timeout_ms, decision)
    is_complete = _send_batches(batches, found, result, arguments, shell)
    print_changes(result, action, arguments, shell, decision)
    _offer_single_reruns(found, shell, limit=MAX_WARNINGS)
    _warn_of_outstanding(selection, result, shell)
    advice = "before you rerun it, read any caution in `fencepost show RUN`"  # it may have started
    _warn_of_live_runs(found.matches, result, "cancelled", advice, shell)
    is_refused = any(refusal.code not in bulk.EXPECTED_REFUSALS for refusal, _ in result.refusals())
    return Exit.DONE if is_complete and not is_refused else Exit.REFUSED


def _mark_of(arguments: Namespace) -> str | None:
    """Return `--as-of` if it is a mark, and not the moment of an interrupted selection."""
    as_of: str | None = arguments.as_of
    return as_of if as_of is not None and is_mark(as_of) else None


def _list_matches(selection: Read[MatchesForm], shell: Shell) -> MatchesForm:
    listing = bulk.Listing(selection)
    while (call := listing.next_call()) is not None:
        listing.add(send_after_reports(shell, partial(shell.read, call), lambda page: page.retry_after_s or None))
    return listing.result()


def _warn_of_bare_dates(selection: Read[MatchesForm], arguments: Namespace, shell: Shell) -> None:
    zone_of = whole_days.zone_finder(shell)

    def find(first_ms: int, last_ms: int) -> Iterator[whole_days.Work]:
        call = selection.with_query(since=format_timestamp(first_ms), until=format_timestamp(last_ms))
        for each in _list_matches(call, shell).matches:
            if each.refusal is None and each.run is not None:
                yield whole_days.run_work(each.run, zone_of)
            elif each.refusal is None and each.job is not None:
                yield whole_days.occurrence(f"{each.job.namespace}/{each.job.id}", each.job.at, "UTC")

    first = whole_days.parse_bound("--since", arguments.since, shell.now_ms())
    last = whole_days.parse_bound("--until", arguments.until, shell.now_ms())
    whole_days.warn_of_selection(shell, first, last, find)


def _send_batches(
    batches: Iterable[Change[BatchResult]], found: MatchesForm, result: BulkResult, arguments: Namespace, shell: Shell
) -> bool:
    """Send every batch, adding to `result` and printing progress. Return False if an error stopped it partway."""
    as_of = _mark_of(arguments) or found.as_of  # a mark excludes later matches too
    resume, shown_ms = f"--key {result.key} --as-of {as_of}", shell.now_ms()

    def progress() -> str:
        return f"{len(result.changed) + len(result.left):,} of {result.matched:,} runs"

    if result.matched > MAX_BATCH:  # the process may be killed before it can print this
        shell.warn(f"{result.matched:,} runs match; if this is interrupted, repeat it with {resume}")
    try:
        for call in batches:
            if shell.now_ms() - shown_ms >= PROGRESS_INTERVAL_MS:
                shell.warn(f"{progress()} done")
                shown_ms = shell.now_ms()
            result.add(shell.client.change(call, result.key, arguments.because).value.results)
    except (Uncertain, KeyboardInterrupt) as error:
        reason = f"stopped after {progress()}, and the next batch is unconfirmed: {str(error) or 'interrupted'}"
        is_final = isinstance(error, Uncertain) and error.is_final
        raise Uncertain(result.key, reason, {"as_of": [as_of]}, is_final=is_final) from error
    except Failure as error:
        if not result.changed:
            raise
        shell.warn(f"stopped after {progress()}; for the rest, repeat with {resume}: {error}")
        return False
    return True


def print_changes(
    result: BulkResult, action: BulkAction, arguments: Namespace, shell: Shell, decision: Decision | None = None
) -> None:
    """Print each changed run and the totals. A failure to print only warns, because the changes are made."""
    warn_of_refusals(result, shell)
    for warning, count in Counter(each.warning for each in result.changed if each.warning).items():
        shell.warn(f"{plural(count, 'run' if action == 'retry_now' else 'rerun')} cannot start: {warning}")
    if result.outdated:
        shell.warn(f"{plural(len(result.outdated), 'run')}: {DEFINITION_CHANGED}")
    summary = _summarize(result, action) if decision is None else _summarize_resolutions(result, decision)
    backfills = (cautioned_commands(each.actions or (), each.commands or ()) for each in result.changed)
    hints = resolution_text.dependant_hints(chain.from_iterable(backfills))
    _warn_of_doubt(result, "check the effects, starting with", shell)  # `show` has no caution for a queued run
    _warn_of_dependants(result, shell)
    # A repeated request returns its first result, so the run may have moved on since.
    lines = [
        f"{each.run_id or each.job} {each.state}{' (earlier try)' if each.again else ''}" for each in result.changed
    ]
    value = [
        {"run_id": each.run_id, "state": each.state}
        | ({"job": each.job} if each.job else {})
        | ({"commands": each.commands} if each.commands else {})
        | ({"actions": each.actions} if each.actions else {})
        | ({"in_doubt": True} if each.in_doubt else {})
        for each in result.changed
    ]
    try:
        shell.show_local(
            arguments, value, [*lines, *rerun_dependants.describe_starts(result.dependants), summary, *hints]
        )
    except OutputError as error:
        shell.warn(f"{summary}, but {error}")


def _summarize(result: BulkResult, action: BulkAction) -> str:
    """Return the totals. A rerun is only queued, and only a run that is Cancelled counts as cancelled."""
    if result.matched and not result.changed:
        matches = "the only match was" if result.matched == 1 else f"all {result.matched:,} matches were"
        return f"nothing was {_PARTICIPLES[action]}: {matches} left"
    if action == "rerun":
        done, summary = result.changed, f"queued {plural(len(result.changed), 'rerun')}"
    elif action == "retry_now":
        done, summary = result.changed, f"ended the wait of {plural(len(result.changed), 'run')}"
    else:
        done, summary = result.cancelled, f"cancelled {plural(len(result.cancelled), 'run')}"
    if earlier := sum(each.again for each in done):
        summary += f", {earlier:,} of them in an earlier try with this key"
    others = bulk.describe_not_cancelled(Counter(str(each.state) for each in result.changed))
    return "; ".join((summary, *others)) if action == "cancel" else summary


def _summarize_resolutions(result: BulkResult, decision: Decision) -> str:
    runs = plural(len(result.changed), "run")
    return f"removed the resolution of {runs}" if decision == UNDO else f"resolved {runs} as {outcome_text(decision)}"


def warn_of_refusals(result: BulkResult, shell: Shell) -> None:
    for refusal, count in result.refusals():
        first = next(each.run_id or each.job for each in result.left if each.refusal == refusal)
        shell.warn(f"left {f'run {first}' if count == 1 else f'{count:,} runs, such as {first}'}: {refusal.message}")


def _preview_groups(
    verb: str, found: MatchesForm, result: BulkResult, arguments: Namespace, shell: Shell
) -> list[output.Part]:
    """Return a dry run's matches by group for a terminal. A script gets warnings instead, with a command for each run."""
    if shell.streams and not arguments.json and not shell.pipes():
        return list(rerun_preview_text.format_preview(found, verb))
    if arguments.json:
        _offer_single_reruns(found, shell, limit=None)
    else:
        for line in rerun_preview_text.describe_for_pipe(found, verb):
            shell.warn(line)
    _warn_of_doubt(result, "for a reason, see", shell)
    return []


def _offer_single_reruns(found: MatchesForm, shell: Shell, limit: int | None) -> None:
    """Print the caution and command of each run that a bulk rerun passes over because it is not idempotent."""
    offers = [(each.run, each.action) for each in (*found.matches, *found.unselected) if each.run and each.action]
    for run, action in offers[:limit]:
        shell.warn(f"{written_name(run)}: {action.advise_in_clause(rerun_preview_text.IF_NOT_DONE)}")
    if limit is not None and len(offers) > limit:
        shell.warn(f"--dry-run also prints the command for {plural(len(offers) - limit, 'more such run')}")


def _warn_of_doubt(result: BulkResult, advice: str, shell: Shell) -> None:
    if doubted := result.in_doubt:
        shell.warn(f"{bulk.describe_doubt(len(doubted))}; {advice} `fencepost show {doubted[0].run_id}`")


def _warn_of_outstanding(selection: Read[MatchesForm], result: BulkResult, shell: Shell) -> None:
    """Count the outstanding work that passes a rerun's filters, but has no run or is in a state that it did not select."""
    if selection.query["action"] != "rerun" or not selection.query.get("outstanding"):
        return
    filters = {name: value for name, value in selection.query.items() if name in {"schedule", "outstanding", *_FILTERS}}
    reported = {each.run_id for each in (*result.changed, *result.left)}
    left = Counter[str]()
    try:
        for state in _OUTSTANDING_STATES:
            for row in shell.client.read_history(api.runs(state=state, limit=PAGE).with_query(**filters)):
                is_selected = row.outstanding and (row.outstanding.job_id or not selection.query.get("one_off"))
                if is_selected and isinstance(row, RangeForm):
                    left["skipped without a run"] += row.count
                elif is_selected and row.run_id not in reported:
                    left[state] += 1
    except Failure as error:  # the reruns are queued, so this must not fail the command
        shell.warn(f"cannot count the outstanding work that is left; see `fencepost runs --outstanding`: {error}")
        return
    if left:
        kinds = ", ".join(f"{count:,} {kind}" for kind, count in left.items())
        occurrences = plural(left.total(), "outstanding occurrence")
        shell.warn(f"left {occurrences} ({kinds}); `fencepost runs --outstanding` has the command for each")


def _warn_of_live_runs(matches: Sequence[MatchForm], result: BulkResult, verb: str, advice: str, shell: Shell) -> None:
    """Name the changed runs that only waited behind a backfill or rerun, which the caller may have meant alone."""
    changed = {each.run_id for each in result.changed}
    live = [each.run for each in matches if each.delayed and each.run is not None and each.run.run_id in changed]
    for run in live[:MAX_WARNINGS]:
        origin = f"due {run.scheduled_for}" if run.scheduled_for else f"triggered {run.triggered_at}"
        subject = f"run {run.run_id} ({written_name(run)}, {origin})"
        shell.warn(f"{verb} {subject}, which is not a backfill or rerun; {advice}")
    if len(live) > MAX_WARNINGS:
        shell.warn(f"{verb} {plural(len(live) - MAX_WARNINGS, 'more such run')}")


def _warn_of_dependants(result: BulkResult, shell: Shell) -> None:
    for warning in rerun_dependants.describe_warnings(result.dependants):
        shell.warn(warning)


def _tables(matches: Sequence[MatchForm]) -> output.Page:
    """Format the Scheduled jobs and the runs among the matches."""
    jobs = [(job.at, job.task or job.endpoint, f"{job.namespace}/{job.id}") for each in matches if (job := each.job)]
    runs = [each.run for each in matches if each.run is not None]
    scheduled = [output.Table(("DUE", "TARGET", "SCHEDULED JOB"), jobs)] if jobs else []
    if not runs:
        return scheduled
    # For a pipe, a name stays one word.
    readable = output.Table(run_text.RUN_HEADINGS, [(written_name(run), *run_text.run_row(run)[1:]) for run in runs])
    return [*scheduled, output.ByDestination(terminal=[readable], pipe=run_text.runs(runs))]
