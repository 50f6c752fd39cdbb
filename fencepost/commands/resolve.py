"""`fencepost resolve`."""

from argparse import Namespace
from typing import Final

from fencepost.cli import selection
from fencepost.cli.arguments import add_time_range, bound_argument, schedule_name
from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.run_lookup import RUN_HELP, resolve_run_for_change
from fencepost.cli.shell import Shell, add_change
from fencepost.cli.text import resolution_text
from fencepost.client import api
from fencepost.errors import Exit, InputError
from fencepost.models.outstanding.resolutions import (
    DONE,
    NOT_NEEDED,
    RESOLVE,
    RESOLVE_PERIOD,
    RESOLVE_RANGE,
    UNDO,
    Decision,
    ResolveBody,
    ResolvePeriodBody,
    ResolveRangeBody,
)

_DECISIONS: Final[dict[Decision, str]] = {
    DONE: "the work was done, by the job or by other means; repeating it then needs --succeeded",
    NOT_NEEDED: "the work need not be done",
    UNDO: "remove a mistaken resolution",
}
_REASON_HINT: Final = "say how you know, such as --because 'paid by hand, ticket 4711'"


def register(commands: Commands) -> None:
    description = (
        "Record that unsuccessful work was done, or is not needed. Its alert ends; nothing is launched, and no run "
        "changes state. Requires --because."
    )
    resolve = add_change(commands, "resolve", description, _resolve)
    description = f"{RUN_HELP}; with --period, or --from and --to, the schedule's NS/NAME"
    resolve.add_argument("run", nargs="?", metavar="RUN", type=text_argument, help=description)
    for decision, description in _DECISIONS.items():
        resolve.add_argument(f"--{decision.replace('_', '-')}", action="store_true", help=description)
    description = "under `once`, resolve this whole period, such as 2027-05; a coming occurrence is then skipped"
    resolve.add_argument("--period", type=text_argument, help=description)
    add_time_range(resolve, " of occurrences that have no run", required=False)
    selection.add_bulk_options(resolve, "resolve")


def _resolve(arguments: Namespace, shell: Shell) -> Exit:
    """Resolve one run, the runs that match filters, a named period, or a schedule's occurrences without a run."""
    decisions = [each for each in _DECISIONS if getattr(arguments, each)]
    if len(decisions) != 1:
        raise InputError("give exactly one of --done, --not-needed and --undo")
    if arguments.because is None and not arguments.dry_run:
        raise InputError(f"--because is required; {_REASON_HINT}")
    if arguments.because == "TEXT":
        # The printed commands end in it, and one that is pasted unread would record unpaid work as done.
        raise InputError(f"TEXT is a placeholder; {_REASON_HINT}")
    (decision,) = decisions
    if arguments.period is not None:
        return _resolve_period(decision, arguments, shell)
    if (arguments.first, arguments.last) != (None, None):
        return _resolve_range(decision, arguments, shell)
    if selection.is_bulk(arguments):
        may_want_skips = arguments.outstanding or "Skipped" in (arguments.state or ())
        if may_want_skips and not (arguments.one_off or arguments.prefix):  # a skipped job has a run
            shell.warn("filters select only runs; for skipped occurrences without one, give NS/NAME, --from and --to")
        return selection.run_bulk_action("resolve", arguments.state, arguments, shell, decision=decision)
    run_id = resolve_run_for_change(arguments, shell, lambda name: RESOLVE.call(ResolveBody(name, decision)))
    return shell.change(arguments, RESOLVE.call(ResolveBody(run_id, decision)))


def _resolve_period(decision: Decision, arguments: Namespace, shell: Shell) -> Exit:
    if arguments.run is None:
        raise InputError("--period needs the schedule's NS/NAME")
    options = {
        "--from": arguments.first,
        "--to": arguments.last,
        "--dry-run": arguments.dry_run,
        "--as-of": arguments.as_of,
    }
    if given := [*selection.given_filters(arguments), *(name for name, value in options.items() if value)]:
        raise InputError(f"{given[0]} is not allowed with --period")
    name = schedule_name(arguments.run)
    body = ResolvePeriodBody(name.namespace, name.name, arguments.period, decision)
    return shell.change(arguments, RESOLVE_PERIOD.call(body))


def _resolve_range(decision: Decision, arguments: Namespace, shell: Shell) -> Exit:
    """Resolve a range, or preview that. Exits with 1 if nothing was changed."""
    if None in {arguments.run, arguments.first, arguments.last}:
        raise InputError("a range needs NS/NAME, --from and --to; to select runs by time, use --since and --until")
    if given := selection.given_filters(arguments):
        raise InputError(f"{given[0]} selects runs, and is not allowed with --from and --to")
    name = schedule_name(arguments.run)
    body = ResolveRangeBody(
        namespace=name.namespace,
        name=name.name,
        first=bound_argument(arguments.first, "--from"),
        last=bound_argument(arguments.last, "--to"),
        outcome=decision,
    )
    if arguments.dry_run:
        return shell.show(arguments, shell.client.read(api.preview_resolution(body)), resolution_text.range_preview)
    code, result = shell.submit(arguments, RESOLVE_RANGE.call(body))
    resolved = result.value_or_none
    return Exit.REFUSED if resolved is not None and not resolved.changed else code
