"""Read-only commands."""

from argparse import Namespace
from contextlib import suppress
from functools import partial
from typing import Final, get_args

from fencepost.cli import run_text, schedule_text, status_text
from fencepost.cli.parser import Commands, between, text_argument
from fencepost.cli.run_lookup import RUN_HELP, resolve_run_id
from fencepost.cli.shell import Shell, add_read, full_name, schedule_or_job_name
from fencepost.client import api
from fencepost.client.problems import RESTORE_WARNING
from fencepost.client.results import UnexpectedResponse
from fencepost.commands.next import explain_occurrences, is_schedule, next_occurrences, parse_timing, query_time_ms
from fencepost.config.nearest import quoted
from fencepost.errors import Exit, Failure, Forbidden, InputError
from fencepost.models.commands import Group
from fencepost.models.common import Fold, Gap
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.ids import NAME, format_timestamp
from fencepost.schedules.file_text import file_text

PAGE: Final = 1_000
MAX_OCCURRENCES: Final = 10_000
_CRON_OPTIONS: Final = ("tz", "dst_gap", "dst_fold", "exclude")


def add_reads(commands: Commands) -> None:
    """Register the read-only commands."""
    add_read(commands, "status", "Show cluster health, voters, workers and open problems.", _show_status, Group.MONITOR)
    add_read(
        commands,
        "schedules",
        "List schedules with their next run, last result and health.",
        _list_schedules,
        Group.SCHEDULES,
    )
    add_read(
        commands, "endpoints", "List webhook endpoints with their health and backlog.", _list_endpoints, Group.WEBHOOKS
    )
    runs = add_read(commands, "runs", "List runs and skipped occurrences, newest first.", _list_runs, Group.RUNS)
    runs.add_argument("--schedule", metavar="NS/NAME", help="show only this schedule")
    runs.add_argument(
        "--not", dest="without", action="append", metavar="NS/NAME", help="exclude this schedule; repeatable"
    )
    description = (
        "earliest scheduled time: today, yesterday, a duration ago (18h) or a timestamp (UTC unless it has an offset)"
    )
    runs.add_argument("--since", metavar="DURATION|ISO", help=description)
    runs.add_argument(
        "--state", type=str.capitalize, choices=[state.value for state in RunState], help="show only runs in this state"
    )
    events = add_read(commands, "events", "Show the audit log, newest first.", _list_events, Group.MONITOR)
    events.add_argument("--run", metavar="RUN", type=text_argument, help=f"show only this run: {RUN_HELP}")
    description = "List undelivered webhooks and their last responses."
    deliveries = add_read(commands, "deliveries", description, _list_deliveries, Group.WEBHOOKS)
    deliveries.add_argument("--endpoint", metavar="NS/NAME", help="show only this endpoint")
    states = [state.value for state in RunState if state not in {RunState.UNKNOWN, RunState.QUIESCED}]
    description = "show deliveries in this state, delivered or not"
    deliveries.add_argument("--state", type=str.capitalize, choices=states, help=description)
    for each in (runs, events, deliveries):
        each.add_argument(
            "--limit", type=between(1, PAGE), default=50, metavar="N", help="maximum number of rows (default: 50)"
        )
        each.add_argument(
            "--before",
            metavar="CURSOR",
            type=text_argument,
            help="continue from the cursor printed with the previous page",
        )
    description = (
        "Show a run, or the definition of a schedule or endpoint. Definitions are printed in the format that "
        "`apply` reads."
    )
    show = add_read(commands, "show", description, _show, Group.RUNS)
    show.add_argument(
        "run",
        metavar="RUN|NS/NAME",
        type=text_argument,
        help="run ID or its last 8 digits, or a schedule or endpoint name",
    )
    _add_unknown(commands)
    _add_why(commands)
    _add_next(commands)


def _add_unknown(commands: Commands) -> None:
    """Register the `unknown` command."""
    unknown = add_read(
        commands,
        "unknown",
        "List attempts that are not confirmed stopped. Recovery staff can attest them.",
        _list_unknown,
        Group.RECOVERY,
    )
    unknown.add_argument("--worker", metavar="W", type=text_argument, help="show only this worker")
    unknown.add_argument("--incarnation", metavar="I", type=text_argument, help="show only this worker incarnation")


def _add_why(commands: Commands) -> None:
    """Register the `why` command, which explains the outcomes of a schedule's occurrences."""
    description = "Explain why each occurrence did or did not run. Reports it as run, blocked, skipped, missed, disabled or pruned."
    why = add_read(commands, "why", description, _explain_outcomes, Group.RUNS)
    why.add_argument("schedule", metavar="NS/NAME", help="schedule name")
    description = (
        "start of the range: today, yesterday, a duration ago (18h) or a timestamp (UTC unless it has an offset)"
    )
    default = "default: the last 1,000 occurrences in the day before --to"
    why.add_argument("--from", dest="first", metavar="DURATION|ISO", help=f"{description}; {default}")
    why.add_argument("--to", dest="last", metavar="ISO", help="end of the range (default: now)")


def _show_status(arguments: Namespace, shell: Shell) -> Exit:
    """Fetch and print the cluster's status; succeeds even if the cluster is unhealthy."""
    return shell.show(arguments, shell.client.full_status(), status_text.status)


def _list_schedules(arguments: Namespace, shell: Shell) -> Exit:
    """Fetch and print all schedules."""
    return shell.show_all(arguments, api.schedules(), schedule_text.schedules)


def _list_endpoints(arguments: Namespace, shell: Shell) -> Exit:
    """Fetch and print all webhook endpoints."""
    return shell.show_all(arguments, api.endpoints(), schedule_text.endpoints)


def _list_runs(arguments: Namespace, shell: Shell) -> Exit:
    """Fetch and print one page of the runs that match the filters."""
    call = api.runs(
        schedule=None if arguments.schedule is None else schedule_or_job_name(arguments.schedule),
        exclude=[schedule_or_job_name(name) for name in arguments.without or ()],
        since=_query_time(arguments.since, shell.now_ms(), "--since"),
        state=arguments.state,
    )
    is_filtered = any(call.query.values()) or arguments.before is not None
    return shell.show_page(arguments, call, partial(run_text.runs, is_filtered=is_filtered))


def _list_deliveries(arguments: Namespace, shell: Shell) -> Exit:
    """Fetch and print one page of webhook deliveries, by default the undelivered ones."""
    endpoint = None if arguments.endpoint is None else full_name(arguments.endpoint, "endpoint")
    return shell.show_page(
        arguments, api.deliveries(endpoint=endpoint, state=arguments.state), schedule_text.deliveries
    )


def _list_events(arguments: Namespace, shell: Shell) -> Exit:
    """Fetch and print one page of the audit log, optionally for one run."""
    run_id = None if arguments.run is None else resolve_run_id(arguments.run, shell)
    return shell.show_page(arguments, api.events(run_id=run_id), run_text.events)


def _show(arguments: Namespace, shell: Shell) -> Exit:
    """Print a run's details, or the definition if the argument is NS/NAME."""
    namespace, _, name = arguments.run.partition("/")
    if NAME.fullmatch(namespace) and NAME.fullmatch(name):
        return _show_definition(arguments, shell)
    result = shell.client.read(api.run(arguments.run))
    return shell.show(arguments, result, partial(run_text.run, recovery_config=shell.recovery_config()))


def _show_definition(arguments: Namespace, shell: Shell) -> Exit:
    """Print a definition as TOML and its latest run on stderr, or only the definition with --json."""
    try:
        result = shell.client.read(api.definition(arguments.run))
    except Forbidden as error:
        hint = "`fencepost schedules`, `next`, `why` and `runs` show a schedule without its target"
        raise Failure(f"{error}; {hint}") from error
    try:  # decode strictly: a file that dropped unknown keys would reset them when applied
        shell.show(arguments, result, lambda _: file_text(result.json))
    except TypeError as error:
        raise UnexpectedResponse(error) from error
    if not arguments.json:
        with suppress(Failure):  # it has no runs, or it is an endpoint
            latest = shell.client.read(api.run(arguments.run)).value
            shell.warn(f"latest run: {latest.state}; see `fencepost show {latest.run_id}`")
    return Exit.DONE


def _query_time(text: str | None, now_ms: int, option: str) -> str | None:
    """Resolve an absolute or relative time option to an API timestamp; raises InputError."""
    return None if text is None else format_timestamp(query_time_ms(text, now_ms, option))


def _list_unknown(arguments: Namespace, shell: Shell) -> Exit:
    """Print all unresolved attempts; if there are none but the cluster was restored, print a warning."""
    result = shell.client.read_all(api.unknown(worker=arguments.worker, incarnation=arguments.incarnation, limit=PAGE))
    shell.show(arguments, result, partial(run_text.unknown, recovery_config=shell.recovery_config()))
    if not arguments.json and not result.value:
        with suppress(Failure):  # the list itself was read
            if shell.client.read(api.status()).value.generation > 1:
                shell.warn(RESTORE_WARNING)
    return Exit.DONE


def _explain_outcomes(arguments: Namespace, shell: Shell) -> Exit:
    """Print why each occurrence of a schedule in the time range did or did not run."""
    now_ms = shell.now_ms()
    call = api.why(
        full_name(arguments.schedule),
        first=_query_time(arguments.first, now_ms, "--from"),
        last=_query_time(arguments.last, now_ms, "--to") or format_timestamp(now_ms),
    )
    return shell.show(arguments, shell.client.read(call), partial(schedule_text.why, schedule=arguments.schedule))


def _add_next(commands: Commands) -> None:
    """Register the `next` command, which lists upcoming occurrences."""
    description = "List the next occurrences of a schedule or cron expression. A cron expression is evaluated offline."
    upcoming = add_read(commands, "next", description, _list_next_occurrences, Group.SCHEDULES)
    upcoming.add_argument("schedule", metavar="NS/NAME|CRON", help="schedule name or cron expression")
    upcoming.add_argument(
        "-n", type=between(1, MAX_OCCURRENCES), default=5, metavar="N", help="number of occurrences (default: 5)"
    )
    upcoming.add_argument(
        "--after", metavar="ISO", help="start strictly after this time (UTC unless it has an offset; default: now)"
    )
    upcoming.add_argument(
        "--explain", action="store_true", help="show the rule behind each occurrence, including skipped ones"
    )
    cron = upcoming.add_argument_group("cron expression options")
    cron.add_argument("--tz", metavar="ZONE", help="IANA time zone of the cron expression (default: UTC)")
    cron.add_argument(
        "--dst-gap", choices=get_args(Gap), help="policy for local times that a DST change skips (default: next)"
    )
    cron.add_argument(
        "--dst-fold", choices=get_args(Fold), help="policy for local times that a DST change repeats (default: first)"
    )
    cron.add_argument(
        "--exclude",
        action="append",
        type=text_argument,
        metavar="WHEN",
        help="exclude a date, a range (2026-12-24..2027-01-01) or a weekly window (mon-fri 22:00-06:00); repeatable",
    )


def _list_next_occurrences(arguments: Namespace, shell: Shell) -> Exit:
    """Print the next occurrences of a stored schedule or a cron expression."""
    return (_next_of_schedule if is_schedule(arguments.schedule) else _next_of_cron)(arguments, shell)


def _next_of_cron(arguments: Namespace, shell: Shell) -> Exit:
    """Print the next occurrences of a cron expression, without contacting the cluster."""
    timing = parse_timing(
        arguments.schedule,
        arguments.tz or "UTC",
        dst_gap=arguments.dst_gap or "next",
        dst_fold=arguments.dst_fold or "first",
        exclude=arguments.exclude or (),
    )
    after_ms = shell.now_ms() if arguments.after is None else query_time_ms(arguments.after, shell.now_ms(), "--after")
    rows = (explain_occurrences if arguments.explain else next_occurrences)(timing, after_ms, arguments.n)
    return shell.show_local(arguments, rows, schedule_text.planned(rows))


def _next_of_schedule(arguments: Namespace, shell: Shell) -> Exit:
    """Print a stored schedule's next occurrences, with a warning if there are fewer than requested."""
    given = [f"--{key.replace('_', '-')}" for key in _CRON_OPTIONS if getattr(arguments, key) is not None]
    if given:
        raise InputError(
            f"{given[0]} applies only to a cron expression; schedule {quoted(arguments.schedule)} has its own"
        )
    if arguments.n > PAGE:
        raise InputError(f"-n {arguments.n} is too large for a schedule; expected 1 to {PAGE}")
    after = _query_time(arguments.after, shell.now_ms(), "--after")
    call = api.next_occurrences(
        full_name(arguments.schedule), count=arguments.n, after=after, explain=arguments.explain
    )
    result = shell.client.read(call)
    shell.show(arguments, result, schedule_text.planned)
    if (rows := result.value_or_none) is not None and len(rows) < arguments.n:
        shell.warn(f"no more occurrences; see the trigger, end and max_runs in `fencepost show {arguments.schedule}`")
    return Exit.DONE
