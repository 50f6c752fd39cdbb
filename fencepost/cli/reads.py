"""The commands that read: for each its arguments, its request, and the text of its answer."""

from argparse import Namespace
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final, get_args

from fencepost.cli import run_text, schedule_text, status_text
from fencepost.cli.next import explain_occurrences, is_schedule, next_occurrences, parse_timing, query_time_ms
from fencepost.cli.parser import Commands, between, text_argument
from fencepost.cli.run_lookup import RUN_HELP, resolve_run_id, run_path
from fencepost.cli.shell import Shell, add_read, schedule_name, told
from fencepost.client.failover import Result
from fencepost.client.sync import Client
from fencepost.config.nearest import quoted
from fencepost.errors import Exit, Failure, Forbidden, Mistake, Uncertain
from fencepost.models.common import Fold, Gap
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.ids import NAME, instant_text
from fencepost.schedules.file_text import file_text

PAGE: Final = 1_000
MAX_INSTANTS: Final = 10_000
_NO_MORE: Final = "its trigger, its end or max_runs leaves no more; `fencepost show {}` has them"
_OF_CRON: Final = ("tz", "dst_gap", "dst_fold", "exclude")


def add_reads(commands: Commands) -> None:
    """Add them all."""
    add_read(commands, "status", "Show cluster health, voters, workers and open problems.", _status)
    add_read(commands, "schedules", "List schedules with their next run, last result and health.", _schedules)
    add_read(commands, "endpoints", "List webhook endpoints with their health and backlog.", _endpoints)
    runs = add_read(commands, "runs", "List runs and skipped occurrences, newest first.", _runs)
    runs.add_argument("--schedule", metavar="NS/NAME", help="show only this schedule")
    runs.add_argument(
        "--not", dest="without", action="append", metavar="NS/NAME", help="exclude this schedule; repeatable"
    )
    what = "earliest scheduled time: a duration ago (18h, 7d) or a timestamp (UTC unless it has an offset)"
    runs.add_argument("--since", metavar="DURATION|ISO", help=what)
    runs.add_argument(
        "--state", type=str.capitalize, choices=[state.value for state in RunState], help="show only runs in this state"
    )
    events = add_read(commands, "events", "Show the audit log, newest first.", _events)
    events.add_argument("--run", metavar="RUN", type=text_argument, help=f"show only this run: {RUN_HELP}")
    what = "List undelivered webhooks and their last responses."
    deliveries = add_read(commands, "deliveries", what, _deliveries)
    deliveries.add_argument("--endpoint", metavar="NS/NAME", help="show only this endpoint")
    states = [state.value for state in RunState if state not in {RunState.UNKNOWN, RunState.QUIESCED}]
    what = "show deliveries in this state, delivered or not"
    deliveries.add_argument("--state", type=str.capitalize, choices=states, help=what)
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
    what = (
        "Show a run, or the definition of a schedule or endpoint. Definitions are printed in the format that "
        "`apply` reads."
    )
    show = add_read(commands, "show", what, _show)
    show.add_argument(
        "run",
        metavar="RUN|NS/NAME",
        type=text_argument,
        help="run ID or its last 8 digits, or a schedule or endpoint name",
    )
    unknown = add_read(
        commands, "unknown", "List attempts that are not confirmed stopped. Recovery staff can attest them.", _unknown
    )
    unknown.add_argument("--worker", metavar="W", type=text_argument, help="show only this worker")
    unknown.add_argument("--incarnation", metavar="I", type=text_argument, help="show only this worker incarnation")
    _add_why(commands)
    _add_next(commands)


def _add_why(commands: Commands) -> None:
    what = "Explain why each occurrence did or did not run. Reports it as run, blocked, skipped, missed, disabled or pruned."
    why = add_read(commands, "why", what, _why)
    why.add_argument("schedule", metavar="NS/NAME", help="schedule name")
    what = "start of the range: a duration ago (18h, 7d) or a timestamp (UTC unless it has an offset)"
    default = "default: the last 1,000 occurrences in the day before --to"
    why.add_argument("--from", dest="first", metavar="DURATION|ISO", help=f"{what}; {default}")
    why.add_argument("--to", dest="last", metavar="ISO", help="end of the range (default: now)")


def _status(arguments: Namespace, shell: Shell) -> Exit:
    return shell.show(arguments, whole_status(shell.client), status_text.status)


def whole_status(client: Client) -> Result:
    """Return what one voter says, with what only the owner hears of the workers."""
    answer = client.read("/v1/status")
    content = answer.content
    if isinstance(content, dict) and content.get("workers") is None and content.get("owner"):
        with suppress(Failure, Uncertain):  # then they stay unknown, and the answer says so
            return replace(answer, content={**content, **client.read("/v1/workers").content})
    return answer


def _schedules(arguments: Namespace, shell: Shell) -> Exit:
    return shell.show(arguments, shell.client.read_all("/v1/schedules"), schedule_text.schedules)


def _endpoints(arguments: Namespace, shell: Shell) -> Exit:
    return shell.show(arguments, shell.client.read_all("/v1/endpoints"), schedule_text.endpoints)


def _runs(arguments: Namespace, shell: Shell) -> Exit:
    query = {"limit": str(arguments.limit)}
    if arguments.schedule is not None:
        name = schedule_name(arguments.schedule)
        query["schedule"] = f"{name.namespace}/{name.name}"
    if arguments.without is not None:
        names = [schedule_name(each) for each in arguments.without]
        query["not"] = ",".join(f"{name.namespace}/{name.name}" for name in names)
    if arguments.since is not None:
        query["since"] = since(arguments.since, shell.now_ms(), "--since")
    if arguments.state is not None:
        query["state"] = arguments.state
    is_filtered = len(query) > 1 or arguments.before is not None
    return shell.show_page(arguments, "/v1/runs", query, partial(run_text.runs, is_filtered=is_filtered))


def _deliveries(arguments: Namespace, shell: Shell) -> Exit:
    query = {"limit": str(arguments.limit)}
    if arguments.endpoint is not None:
        name = schedule_name(arguments.endpoint, "endpoint")
        query["endpoint"] = f"{name.namespace}/{name.name}"
    if arguments.state is not None:
        query["state"] = arguments.state
    return shell.show_page(arguments, "/v1/deliveries", query, schedule_text.deliveries)


def _events(arguments: Namespace, shell: Shell) -> Exit:
    query = {"limit": str(arguments.limit)}
    if arguments.run is not None:
        query["run_id"] = resolve_run_id(arguments.run, shell)
    return shell.show_page(arguments, "/v1/events", query, run_text.events)


def _show(arguments: Namespace, shell: Shell) -> Exit:
    namespace, slash, name = arguments.run.partition("/")
    if slash and NAME.fullmatch(namespace) and NAME.fullmatch(name):
        try:
            whole = shell.client.read(f"/v1/schedules/{arguments.run}")
        except Forbidden as fault:
            others = "`fencepost schedules`, `next`, `why` and `runs` tell of a schedule without what it launches"
            raise Failure(f"{fault}; {others}") from fault
        done = shell.show(arguments, whole, file_text)
        if not arguments.json:
            _tell_latest_run(arguments.run, shell)
        return done
    return shell.show(
        arguments, shell.client.read(run_path(arguments.run)), partial(run_text.run, recovery=shell.recovery())
    )


def _tell_latest_run(schedule: str, shell: Shell) -> None:
    """Say how the latest run of a schedule stands: who looks at a definition may want to know why a run failed."""
    with suppress(Failure):  # there is none, or the name is that of an endpoint
        latest = shell.client.read(run_path(schedule)).content
        line = told(latest, lambda run: f"latest run: {run['state']}; `fencepost show {run['run_id']}` has the rest")
        shell.warn(line)


def since(text: str, now_ms: int, option: str) -> str:
    """Resolve an absolute or relative time option to RFC 3339; raises Mistake if it is invalid."""
    return instant_text(query_time_ms(text, now_ms, option))


def _unknown(arguments: Namespace, shell: Shell) -> Exit:
    query = {"limit": str(PAGE)}
    query |= {key: value for key in ("worker", "incarnation") if (value := getattr(arguments, key)) is not None}
    return shell.show(
        arguments, shell.client.read_all("/v1/unknown", query), partial(run_text.unknown, recovery=shell.recovery())
    )


def _why(arguments: Namespace, shell: Shell) -> Exit:
    name = schedule_name(arguments.schedule)
    now_ms = shell.now_ms()
    query = {"namespace": name.namespace, "name": name.name}
    if arguments.first is not None:
        query["from"] = since(arguments.first, now_ms, "--from")
    query["to"] = instant_text(now_ms) if arguments.last is None else since(arguments.last, now_ms, "--to")
    answer = shell.client.read("/v1/why", query)
    return shell.show(arguments, answer, schedule_text.why)


def _add_next(commands: Commands) -> None:
    what = "List the next occurrences of a schedule or cron expression. A cron expression is evaluated offline."
    upcoming = add_read(commands, "next", what, _next)
    upcoming.add_argument("schedule", metavar="NS/NAME|CRON", help="schedule name or cron expression")
    upcoming.add_argument(
        "-n", type=between(1, MAX_INSTANTS), default=5, metavar="N", help="number of occurrences (default: 5)"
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


def _next(arguments: Namespace, shell: Shell) -> Exit:
    return (_next_of_schedule if is_schedule(arguments.schedule) else _next_of_cron)(arguments, shell)


def _next_of_cron(arguments: Namespace, shell: Shell) -> Exit:
    """Ask the calendar alone; no voter is needed."""
    when = parse_timing(
        arguments.schedule,
        arguments.tz or "UTC",
        dst_gap=arguments.dst_gap or "next",
        dst_fold=arguments.dst_fold or "first",
        exclude=arguments.exclude or (),
    )
    after_ms = shell.now_ms() if arguments.after is None else query_time_ms(arguments.after, shell.now_ms(), "--after")
    rows = (explain_occurrences if arguments.explain else next_occurrences)(when, after_ms, arguments.n)
    return shell.show(arguments, Result(rows), schedule_text.planned)


def _next_of_schedule(arguments: Namespace, shell: Shell) -> Exit:
    given = [f"--{key.replace('_', '-')}" for key in _OF_CRON if getattr(arguments, key) is not None]
    if given:
        raise Mistake(f"{given[0]} goes with a cron expression; schedule {quoted(arguments.schedule)} has its own")
    if arguments.n > PAGE:
        raise Mistake(f"-n {arguments.n} is too many of a schedule; 1 to {PAGE} is right")
    name = schedule_name(arguments.schedule)
    query = {"namespace": name.namespace, "name": name.name, "n": str(arguments.n)}
    if arguments.after is not None:
        query["after"] = since(arguments.after, shell.now_ms(), "--after")
    if arguments.explain:
        query["explain"] = "true"
    answer = shell.client.read("/v1/next", query)
    done = shell.show(arguments, answer, schedule_text.planned)
    if isinstance(answer.content, list) and len(answer.content) < arguments.n:
        shell.warn(f"{'that is all' if answer.content else 'none is left'}: {_NO_MORE.format(arguments.schedule)}")
    return done
