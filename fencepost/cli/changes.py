"""Registers the mutating commands, and implements those that wait or preview. `declared` builds the simple ones."""

from argparse import Namespace
from collections.abc import Callable, Collection
from typing import Final

from fencepost.cli import change_text, schedule_text
from fencepost.cli.declared import add_declared, add_subject
from fencepost.cli.parser import Commands, Parser, add_command, text_argument
from fencepost.cli.run_lookup import RUN_HELP, resolve_run_for_change
from fencepost.cli.shell import (
    Handler,
    Shell,
    add_change,
    add_output_options,
    add_read,
    add_time_range,
    full_name,
    schedule_name,
    time_argument,
)
from fencepost.client import api
from fencepost.commands.logs import finished_attempts, wait_for_first_attempt, wait_for_run
from fencepost.config.nearest import quoted
from fencepost.errors import Exit, Failure, InputError
from fencepost.models.calls import Subject
from fencepost.models.commands import Group
from fencepost.models.deliveries import REDELIVER, RedeliverBody
from fencepost.models.params import ParamValue
from fencepost.models.runs import RERUN, RerunBody
from fencepost.models.schedules import (
    BACKFILL_SCHEDULE,
    TRIGGER_SCHEDULE,
    BackfillBody,
    ManualBody,
)

_WAIT: Final = "stream the output until the run finishes; exit with 1 if it fails"


def add_changes(commands: Commands) -> None:
    """Register the top-level mutating commands, except `apply` and `attest`."""
    trigger = _add_schedule_command(commands, "trigger", "Run a schedule once, now.", _trigger, Group.RUNS)
    trigger.add_argument(
        "--overlap",
        choices=["allow"],
        help="run concurrently with the schedule's unfinished runs, without blocking any",
    )
    trigger.add_argument(
        "--param", action="append", metavar="NAME=VALUE", help="set a declared parameter, as NAME=VALUE; repeatable"
    )
    trigger.add_argument("--wait", action="store_true", help=_WAIT)
    _add_backfill(commands)
    add_declared(commands)
    description = "Start a new attempt of a finished run. Keeps the scheduled time and idempotency key."
    rerun = add_change(commands, "rerun", description, _rerun, Group.RUNS)
    add_subject(rerun, Subject.RUN)
    rerun.add_argument("--succeeded", action="store_true", help="allow rerunning a run that succeeded")
    rerun.add_argument(
        "--force", action="store_true", help="allow rerunning a run whose result was restored from a backup"
    )
    rerun.add_argument("--wait", action="store_true", help=_WAIT)
    why = "override a last report that the work is still running; the reason goes into the audit log"
    rerun.add_argument("--despite-evidence", dest="despite", metavar="TEXT", type=text_argument, help=why)
    _add_redeliver(commands)


def add_endpoint(commands: Commands) -> None:
    """Add `endpoint enable` and `endpoint delete`."""
    endpoint = add_command(commands, "endpoint", "Enable or delete a webhook endpoint.", Group.WEBHOOKS)
    actions = endpoint.add_subparsers(dest="action", required=True, metavar="ACTION")
    add_declared(actions, "endpoint")


def add_notify(commands: Commands) -> None:
    """Add `notify list` and `notify test`."""
    notify = add_command(commands, "notify", "List or test notification rules.", Group.WEBHOOKS)
    actions = notify.add_subparsers(dest="action", required=True, metavar="ACTION")
    add_read(actions, "list", "List notification rules and undelivered notifications.", _list_rules)
    test = add_change(actions, "test", "Send a test notification.", _test_rule)
    test.add_argument("rule", metavar="NS/NAME", help="notification rule name")
    test.add_argument("--wait", action="store_true", help="print the response; exit with 1 if delivery fails")


def _list_rules(arguments: Namespace, shell: Shell) -> Exit:
    """Print all notification rules."""
    return shell.show(arguments, shell.client.read_all(api.notification_rules()), schedule_text.rules)


def _test_rule(arguments: Namespace, shell: Shell) -> Exit:
    """Trigger a test notification; with --wait, follow its first attempt.

    Raises Failure unless the name is a rule's: rules share the trigger route with schedules, which would run their job.
    """
    name = schedule_name(arguments.rule, "rule")
    body, rule = ManualBody(name.namespace, name.name), f"{name.namespace}/{name.name}"
    sleep = _sleep_for_wait(arguments, shell)
    if not shell.client.read(api.definition(rule)).value.notify:
        raise Failure(f"{rule} is not a notification rule, so nothing was sent or run; see `fencepost notify list`")
    code, result = shell.submit(arguments, TRIGGER_SCHEDULE.call(body))
    return code if sleep is None or code is not Exit.DONE else wait_for_first_attempt(result.value.run_id, shell, sleep)


def _add_schedule_command(commands: Commands, name: str, description: str, handler: Handler, group: Group) -> Parser:
    """Add a mutating subcommand that takes a schedule's NS/NAME, and return its parser."""
    command = add_change(commands, name, description, handler, group)
    add_subject(command, Subject.SCHEDULE)
    return command


def _trigger(arguments: Namespace, shell: Shell) -> Exit:
    """Request a manual run and print the response; with --wait, follow the run until it finishes."""
    name = schedule_name(arguments.schedule)
    body = ManualBody(name.namespace, name.name, arguments.overlap, _parse_params(arguments.param or []))
    sleep = _sleep_for_wait(arguments, shell)
    code, result = shell.submit(arguments, TRIGGER_SCHEDULE.call(body), to_stderr=arguments.wait)
    return code if sleep is None or code is not Exit.DONE else _follow_run(result.value.run_id, shell, sleep)


def _parse_params(assignments: list[str]) -> dict[str, ParamValue]:
    """Split `--param` values at the first `=` and sort them.

    Raises InputError if one is malformed or repeats a name.
    """
    values: dict[str, ParamValue] = {}
    for name, equals, value in sorted(each.partition("=") for each in assignments):
        if not (name and equals):
            raise InputError("invalid --param: expected NAME=VALUE, such as --param region=eu")
        if any("\ud800" <= char <= "\udfff" for char in name + value):
            raise InputError("invalid --param: it contains bytes that are not UTF-8; encode the value as UTF-8")
        if name in values:
            raise InputError(f"--param {quoted(name)} is given twice; remove one")
        values[name] = value
    return values


def _sleep_for_wait(arguments: Namespace, shell: Shell) -> Callable[[float], None] | None:
    """Return the shell's sleep function, without calling it, if `--wait` is set; otherwise None.

    Raises:
        InputError: waiting is not possible here. Call this before sending the change.
    """
    if arguments.wait and shell.sleep is None:
        raise InputError("--wait is available only in a shell")
    return shell.sleep if arguments.wait else None


def _follow_run(run_id: str, shell: Shell, sleep: Callable[[float], None], shown: Collection[int] = ()) -> Exit:
    """Follow a run with `wait_for_run`; on Ctrl-C, warn that the run continues and re-raise."""
    try:
        return wait_for_run(run_id, shell, sleep, shown)
    except KeyboardInterrupt:
        shell.warn(f"the run continues; stop it with `fencepost cancel {run_id}`")
        raise


def _add_backfill(commands: Commands) -> None:
    backfill = _add_schedule_command(
        commands,
        "backfill",
        "Run past occurrences that never launched. Keeps their scheduled times and idempotency keys.",
        _backfill,
        Group.RUNS,
    )
    add_time_range(backfill)
    description = "also run skipped occurrences; excluded and shadow ones are never run"
    backfill.add_argument("--include-skipped", action="store_true", help=description)
    description = (
        "also run occurrences that MAY ALREADY HAVE RUN: pruned, before a restore, or served by an earlier trigger"
    )
    backfill.add_argument("--force", action="store_true", help=description)
    backfill.add_argument(
        "--dry-run", action="store_true", help="show the effect on each occurrence without changing anything"
    )
    add_output_options(backfill, " (with --dry-run)")


def _backfill(arguments: Namespace, shell: Shell) -> Exit:
    """Submit a backfill and print the result, or only its preview with --dry-run."""
    name = schedule_name(arguments.schedule)
    body = BackfillBody(
        namespace=name.namespace,
        name=name.name,
        first=time_argument(arguments.first, "--from"),
        last=time_argument(arguments.last, "--to"),
        include_skipped=arguments.include_skipped,
        force=arguments.force,
    )
    if not arguments.dry_run:
        return shell.change(arguments, BACKFILL_SCHEDULE.call(body))
    return shell.show(arguments, shell.client.read(api.preview_backfill(body)), change_text.backfill_preview)


def _rerun(arguments: Namespace, shell: Shell) -> Exit:
    """Request another attempt of a run; with --wait, follow it without repeating earlier attempts' output."""
    run_id = resolve_run_for_change(arguments.run, arguments.key, shell)
    body = RerunBody(run_id, arguments.succeeded, arguments.despite, arguments.force)
    sleep = _sleep_for_wait(arguments, shell)
    before = () if sleep is None else finished_attempts(run_id, shell)
    code, _ = shell.submit(arguments, RERUN.call(body), to_stderr=arguments.wait)
    return code if sleep is None else _follow_run(run_id, shell, sleep, before)


def _add_redeliver(commands: Commands) -> None:
    description = "Send webhooks again. Keeps their scheduled times and idempotency keys, and restarts the deadline."
    redeliver = add_change(commands, "redeliver", description, _redeliver, Group.WEBHOOKS)
    redeliver.add_argument("run", metavar="RUN", nargs="?", type=text_argument, help=f"a finished delivery: {RUN_HELP}")
    redeliver.add_argument(
        "--endpoint", metavar="NS/NAME", help="redeliver this endpoint's failed and missed deliveries; requires --since"
    )
    redeliver.add_argument("--since", metavar="ISO", help="earliest scheduled time (UTC unless it has an offset)")
    redeliver.add_argument("--after", metavar="CURSOR", help="continue from the cursor that the previous batch printed")
    redeliver.add_argument("--delivered", action="store_true", help="include successful deliveries")
    redeliver.add_argument("--dry-run", action="store_true", help="count the deliveries without sending them")
    add_output_options(redeliver, " (with --dry-run)")


def _redeliver(arguments: Namespace, shell: Shell) -> Exit:
    """Request redelivery of one run, or of an endpoint's deliveries since a time; --dry-run only previews."""
    by_endpoint = arguments.endpoint is not None and arguments.since is not None and arguments.run is None
    if not by_endpoint and (arguments.run is None or (arguments.endpoint, arguments.since) != (None, None)):
        raise InputError("specify RUN, or --endpoint NS/NAME and --since ISO")
    if arguments.dry_run and not by_endpoint:
        raise InputError("--dry-run requires --endpoint and --since")
    endpoint = None if arguments.endpoint is None else full_name(arguments.endpoint, "endpoint")
    body = RedeliverBody(
        run_id=None if arguments.run is None else resolve_run_for_change(arguments.run, arguments.key, shell),
        endpoint=endpoint,
        since=None if arguments.since is None else time_argument(arguments.since, "--since"),
        delivered=arguments.delivered,
        after=arguments.after,
    )
    if not arguments.dry_run:
        return shell.change(arguments, REDELIVER.call(body))
    return shell.show(arguments, shell.client.read(api.preview_redelivery(body)), change_text.redelivery_preview)


def add_clock(commands: Commands) -> None:
    """Add `clock accept`."""
    clock = add_command(commands, "clock", "Resume scheduling after a clock step.", Group.RECOVERY)
    actions = clock.add_subparsers(dest="action", required=True, metavar="ACTION")
    add_declared(actions, "clock")
