"""`fencepost deliveries` and `fencepost redeliver`."""

from argparse import Namespace
from collections.abc import Iterator
from functools import partial

from fencepost.cli import whole_days
from fencepost.cli.arguments import MARK_HELP, full_name, mark_argument, time_argument
from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.run_lookup import RUN_HELP, resolve_run_for_change
from fencepost.cli.shell import PAGE, Shell, add_change, add_output_options, add_paging_options, add_read
from fencepost.cli.text import change_text, schedule_text
from fencepost.cli.whole_days import Work
from fencepost.client import api
from fencepost.errors import Exit, Failure, InputError
from fencepost.models.common import RUN_STATES
from fencepost.models.deliveries import REDELIVER, RedeliverBody
from fencepost.models.runs import RangeForm
from fencepost.runner.ids import format_timestamp


def register(commands: Commands) -> None:
    description = "List undelivered webhooks and their last responses."
    deliveries = add_read(commands, "deliveries", description, _list_deliveries)
    deliveries.add_argument("--endpoint", metavar="NS/NAME", help="show only this endpoint")
    states = [state for state in RUN_STATES if state not in {"Unknown", "Quiesced"}]
    description = "show deliveries in this state, delivered or not"
    deliveries.add_argument("--state", type=str.capitalize, choices=states, help=description)
    add_paging_options(deliveries)

    description = "Send webhooks again. Keeps their scheduled times and idempotency keys, and restarts the deadline."
    redeliver = add_change(commands, "redeliver", description, _redeliver)
    redeliver.add_argument("run", metavar="RUN", nargs="?", type=text_argument, help=f"a finished delivery: {RUN_HELP}")
    redeliver.add_argument(
        "--endpoint", metavar="NS/NAME", help="redeliver this endpoint's failed and missed deliveries; requires --since"
    )
    redeliver.add_argument("--since", metavar="ISO", help="earliest scheduled time (UTC unless it has an offset)")
    redeliver.add_argument("--after", metavar="CURSOR", help="continue from the cursor that the previous batch printed")
    redeliver.add_argument(
        "--delivered", action="store_true", help="include successful deliveries, or a RUN that is resolved as done"
    )
    redeliver.add_argument("--dry-run", action="store_true", help="count the deliveries without sending them")
    redeliver.add_argument("--as-of", metavar="MARK", help=f"with RUN, {MARK_HELP}")
    add_output_options(redeliver, " (with --dry-run)")


def _list_deliveries(arguments: Namespace, shell: Shell) -> Exit:
    endpoint = None if arguments.endpoint is None else full_name(arguments.endpoint, "endpoint")
    return shell.show_page(
        arguments, api.deliveries(endpoint=endpoint, state=arguments.state), schedule_text.deliveries
    )


def _redeliver(arguments: Namespace, shell: Shell) -> Exit:
    """Request redelivery of one run, or of an endpoint's deliveries since a time; --dry-run only previews."""
    by_endpoint = arguments.endpoint is not None and arguments.since is not None and arguments.run is None
    if not by_endpoint and (arguments.run is None or (arguments.endpoint, arguments.since) != (None, None)):
        raise InputError("specify RUN, or --endpoint NS/NAME and --since ISO")
    if arguments.dry_run and not by_endpoint:
        raise InputError("--dry-run requires --endpoint and --since")
    mark = mark_argument(arguments.as_of)
    if mark is not None and by_endpoint:
        raise InputError("--as-of requires RUN; the redelivery of an endpoint has no mark")
    endpoint = None if arguments.endpoint is None else full_name(arguments.endpoint, "endpoint")
    run_id = None
    if arguments.run is not None:
        run_id = resolve_run_for_change(arguments, shell, lambda name: REDELIVER.call(RedeliverBody(run_id=name)))
    body = RedeliverBody(
        run_id=run_id,
        endpoint=endpoint,
        since=None if arguments.since is None else time_argument(arguments.since, "--since"),
        delivered=arguments.delivered,
        after=arguments.after,
        mark=mark,
    )
    if endpoint is not None:
        bounds = whole_days.parse_bound("--since", arguments.since), whole_days.parse_bound("--until", None)
        whole_days.warn_of_selection(shell, *bounds, partial(_find_deliveries, shell, endpoint, body))
    if not arguments.dry_run:
        return shell.change(arguments, REDELIVER.call(body))
    return shell.show(arguments, shell.client.read(api.preview_redelivery(body)), change_text.redelivery_preview)


def _find_deliveries(shell: Shell, endpoint: str, body: RedeliverBody, first_ms: int, last_ms: int) -> Iterator[Work]:
    """Yield the deliveries of a span that a request would send. Its dry run has neither an end nor time zones."""
    namespace, _, endpoint_name = endpoint.partition("/")
    since, until = format_timestamp(first_ms), format_timestamp(last_ms)
    zone_of = whole_days.zone_finder(shell)
    for state in ("Failed", "Skipped", "Succeeded") if body.delivered else ("Failed", "Skipped"):
        call = api.runs(namespace=namespace, state=state, since=since, until=until, limit=PAGE)
        for row in shell.client.read_history(call):
            name = f"{namespace}/{row.schedule}"
            if isinstance(row, RangeForm):
                yield from _find_missed(shell, name, endpoint_name, since, until)
            elif row.endpoint == endpoint_name and not row.resolution:
                yield whole_days.run_work(row, zone_of)


def _find_missed(shell: Shell, name: str, endpoint: str, first: str, last: str) -> Iterator[Work]:
    """Yield a schedule's missed occurrences in a span, if it sends to this endpoint."""
    try:
        (schedule,) = shell.client.read(api.schedules(schedule=name)).value
    except Failure as error:
        if error.code == whole_days.SCHEDULE_DELETED:
            return
        raise
    if schedule.endpoint != endpoint:
        return
    outcomes = shell.client.read(api.why(namespace=schedule.namespace, name=schedule.name, first=first, last=last))
    for each in outcomes.value:
        if each.what == "missed_window" and not each.resolution:
            yield whole_days.occurrence(name, each.at, schedule.timezone)
