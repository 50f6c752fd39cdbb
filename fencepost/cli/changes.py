"""The commands that change something: for each its arguments, and the request that they become."""

from argparse import Namespace
from collections.abc import Callable, Collection
from typing import Final

import msgspec

from fencepost.cli import schedule_text
from fencepost.cli.logs import finished_attempts, wait_for_first_attempt, wait_for_run
from fencepost.cli.parser import Commands, Parser, add_command, text_argument
from fencepost.cli.run_lookup import RUN_HELP, resolve_run_for_change
from fencepost.cli.shell import (
    Handler,
    Shell,
    add_change,
    add_output_options,
    add_read,
    add_time_range,
    schedule_name,
    time_argument,
)
from fencepost.errors import Exit, Mistake
from fencepost.models.requests import (
    BackfillBody,
    CancelBody,
    DisableBody,
    EmptyBody,
    EnableBody,
    ManualBody,
    RedeliverBody,
    ReplaceBody,
    RerunBody,
    WorkerBody,
)

_WAIT: Final = "stream the output until the run finishes; exit with 1 if it fails"


def add_changes(commands: Commands) -> None:
    """Add them all but `apply` and `attest`, which have modules of their own."""
    trigger = _of_schedule(commands, "trigger", "Run a schedule once, now.", _trigger)
    trigger.add_argument(
        "--overlap",
        choices=["allow"],
        help="run concurrently with the schedule's unfinished runs, without blocking any",
    )
    trigger.add_argument("--wait", action="store_true", help=_WAIT)
    enable = _of_schedule(commands, "enable", "Resume a paused schedule.", _enable)
    enable.add_argument(
        "--catch-up", action="store_true", help="apply the catch-up policy to occurrences missed while paused"
    )
    disable = _of_schedule(commands, "disable", "Pause a schedule. Unfinished runs continue.", _disable)
    disable.add_argument(
        "--until", metavar="TIME", help="resume at this time, without catch-up (ISO 8601; UTC unless it has an offset)"
    )
    what = "Delete a schedule. Unfinished runs continue. Applying the same name restores the schedule."
    _of_schedule(commands, "delete", what, _delete)
    _add_backfill(commands)
    cancel = add_change(
        commands, "cancel", "Cancel a run. It stays Cancelling until the work is confirmed stopped.", _cancel
    )
    cancel.add_argument("run", metavar="RUN", type=text_argument, help=RUN_HELP)
    what = "Start a new attempt of a finished run. Keeps the scheduled time and idempotency key."
    rerun = add_change(commands, "rerun", what, _rerun)
    rerun.add_argument("run", metavar="RUN", type=text_argument, help=RUN_HELP)
    rerun.add_argument("--succeeded", action="store_true", help="allow rerunning a run that succeeded")
    rerun.add_argument(
        "--force", action="store_true", help="allow rerunning a run whose result was restored from a backup"
    )
    rerun.add_argument("--wait", action="store_true", help=_WAIT)
    why = "override a last report that the work is still running; the reason goes into the audit log"
    rerun.add_argument("--despite-evidence", dest="despite", metavar="TEXT", type=text_argument, help=why)
    _add_redeliver(commands)
    what = "Stop launching work in all namespaces. Running jobs continue, report their results and can be cancelled."
    add_change(commands, "freeze", what, _freeze)
    what = "Resume launching work. The catch-up policy applies to occurrences that fell due during the freeze."
    add_change(commands, "unfreeze", what, _freeze)
    what = "Stop assigning work to a worker. Its current attempts continue; the command prints their number."
    for name, does in (("drain", what), ("undrain", "Resume assigning work to a drained worker.")):
        add_change(commands, name, does, _drain).add_argument(
            "worker", metavar="WORKER", type=text_argument, help="worker name"
        )


def add_endpoint(commands: Commands) -> None:
    """Add `endpoint enable` and `endpoint delete`."""
    endpoint = add_command(commands, "endpoint", "Enable or delete a webhook endpoint.")
    actions = endpoint.add_subparsers(dest="action", required=True, metavar="ACTION")
    sends = "Resume deliveries to an endpoint. All waiting deliveries become due immediately."
    for name, what in (
        ("enable", sends),
        ("delete", "Delete an endpoint. No schedule or unfinished delivery may be using it."),
    ):
        add_change(actions, name, what, _endpoint).add_argument("endpoint", metavar="NS/NAME", help="endpoint name")


def add_notify(commands: Commands) -> None:
    """Add `notify list` and `notify test`."""
    notify = add_command(commands, "notify", "List or test notification rules.")
    actions = notify.add_subparsers(dest="action", required=True, metavar="ACTION")
    add_read(actions, "list", "List notification rules and undelivered notifications.", _rules)
    test = add_change(actions, "test", "Send a test notification.", _test_rule)
    test.add_argument("rule", metavar="NS/NAME", help="notification rule name")
    test.add_argument("--wait", action="store_true", help="print the response; exit with 1 if delivery fails")


def _rules(arguments: Namespace, shell: Shell) -> Exit:
    return shell.show(arguments, shell.client.read_all("/v1/notify"), schedule_text.rules)


def _test_rule(arguments: Namespace, shell: Shell) -> Exit:
    """Have a rule send a test."""
    name = schedule_name(arguments.rule, "rule")
    body = msgspec.json.encode(ManualBody(name.namespace, name.name))
    pause = _pause(arguments, shell)
    done, answer = shell.changed(arguments, "/v1/trigger", body)
    return done if pause is None or done is not Exit.DONE else wait_for_first_attempt(answer["run_id"], shell, pause)


def _endpoint(arguments: Namespace, shell: Shell) -> Exit:
    """Enable or delete an endpoint."""
    body = msgspec.json.encode(schedule_name(arguments.endpoint, "endpoint"))
    return shell.change(arguments, f"/v1/endpoints/{arguments.action}", body)


def _of_schedule(commands: Commands, name: str, what: str, do: Handler) -> Parser:
    command = add_change(commands, name, what, do)
    command.add_argument("schedule", metavar="NS/NAME", help="schedule name")
    return command


def _trigger(arguments: Namespace, shell: Shell) -> Exit:
    name = schedule_name(arguments.schedule)
    body = ManualBody(name.namespace, name.name, arguments.overlap)
    pause = _pause(arguments, shell)
    done, answer = shell.changed(arguments, "/v1/trigger", msgspec.json.encode(body), aside=arguments.wait)
    return done if pause is None or done is not Exit.DONE else _awaited(answer["run_id"], shell, pause)


def _pause(arguments: Namespace, shell: Shell) -> Callable[[float], None] | None:
    """Return what waits between two looks at a run; None if the person does not want to wait for its end.

    Raises:
        Mistake: nothing can be waited for here. Call it before the change, which is not made then.
    """
    if arguments.wait and shell.sleep is None:
        raise Mistake("--wait is for a shell")
    return shell.sleep if arguments.wait else None


def _awaited(run_id: str, shell: Shell, pause: Callable[[float], None], shown: Collection[int] = ()) -> Exit:
    try:
        return wait_for_run(run_id, shell, pause, shown)
    except KeyboardInterrupt:
        shell.warn(f"the run goes on; `fencepost cancel {run_id}` stops it")
        raise


def _enable(arguments: Namespace, shell: Shell) -> Exit:
    name = schedule_name(arguments.schedule)
    body = EnableBody(name.namespace, name.name, arguments.catch_up)
    return shell.change(arguments, "/v1/enable", msgspec.json.encode(body))


def _disable(arguments: Namespace, shell: Shell) -> Exit:
    name = schedule_name(arguments.schedule)
    until = None if arguments.until is None else time_argument(arguments.until, "--until")
    return shell.change(arguments, "/v1/disable", msgspec.json.encode(DisableBody(name.namespace, name.name, until)))


def _delete(arguments: Namespace, shell: Shell) -> Exit:
    body = msgspec.json.encode(schedule_name(arguments.schedule))
    return shell.change(arguments, "/v1/delete", body)


def _add_backfill(commands: Commands) -> None:
    backfill = _of_schedule(
        commands,
        "backfill",
        "Run past occurrences that never launched. Keeps their scheduled times and idempotency keys.",
        _backfill,
    )
    add_time_range(backfill)
    what = "also run skipped occurrences; excluded and shadow ones are left alone"
    backfill.add_argument("--include-skipped", action="store_true", help=what)
    what = "also run occurrences that MAY ALREADY HAVE RUN: pruned, before a restore, or served by an earlier trigger"
    backfill.add_argument("--force", action="store_true", help=what)
    backfill.add_argument(
        "--dry-run", action="store_true", help="show the effect on each occurrence without changing anything"
    )
    add_output_options(backfill, " (with --dry-run)")


def _backfill(arguments: Namespace, shell: Shell) -> Exit:
    name = schedule_name(arguments.schedule)
    body = msgspec.json.encode(
        BackfillBody(
            namespace=name.namespace,
            name=name.name,
            first=time_argument(arguments.first, "--from"),
            last=time_argument(arguments.last, "--to"),
            dry_run=arguments.dry_run,
            include_skipped=arguments.include_skipped,
            force=arguments.force,
        )
    )
    if not arguments.dry_run:
        return shell.change(arguments, "/v1/backfill", body)
    return shell.show(arguments, shell.client.ask("/v1/backfill", body), schedule_text.backfill)


def _cancel(arguments: Namespace, shell: Shell) -> Exit:
    run_id = resolve_run_for_change(arguments.run, arguments.key, shell)
    return shell.change(arguments, "/v1/cancel", msgspec.json.encode(CancelBody(run_id)))


def _rerun(arguments: Namespace, shell: Shell) -> Exit:
    run_id = resolve_run_for_change(arguments.run, arguments.key, shell)
    body = RerunBody(run_id, arguments.succeeded, arguments.despite, arguments.force)
    pause = _pause(arguments, shell)
    before = () if pause is None else finished_attempts(run_id, shell)
    done, _ = shell.changed(arguments, "/v1/rerun", msgspec.json.encode(body), aside=arguments.wait)
    return done if pause is None else _awaited(run_id, shell, pause, before)


def _add_redeliver(commands: Commands) -> None:
    what = "Send webhooks again. Keeps their scheduled times and idempotency keys, and restarts the deadline."
    redeliver = add_change(commands, "redeliver", what, _redeliver)
    redeliver.add_argument("run", metavar="RUN", nargs="?", type=text_argument, help=f"a finished delivery: {RUN_HELP}")
    redeliver.add_argument(
        "--endpoint", metavar="NS/NAME", help="redeliver this endpoint's failed and missed deliveries; requires --since"
    )
    redeliver.add_argument("--since", metavar="ISO", help="earliest scheduled time (UTC unless it has an offset)")
    redeliver.add_argument("--delivered", action="store_true", help="include successful deliveries")
    redeliver.add_argument("--dry-run", action="store_true", help="count the deliveries without sending them")
    add_output_options(redeliver, " (with --dry-run)")


def _redeliver(arguments: Namespace, shell: Shell) -> Exit:
    of_endpoint = arguments.endpoint is not None and arguments.since is not None and arguments.run is None
    if not of_endpoint and (arguments.run is None or (arguments.endpoint, arguments.since) != (None, None)):
        raise Mistake("name one RUN, or --endpoint NS/NAME and --since ISO")
    if arguments.dry_run and not of_endpoint:
        raise Mistake("--dry-run goes with --endpoint and --since")
    endpoint = None if arguments.endpoint is None else schedule_name(arguments.endpoint, "endpoint")
    body = msgspec.json.encode(
        RedeliverBody(
            run_id=None if arguments.run is None else resolve_run_for_change(arguments.run, arguments.key, shell),
            endpoint=None if endpoint is None else f"{endpoint.namespace}/{endpoint.name}",
            since=None if arguments.since is None else time_argument(arguments.since, "--since"),
            delivered=arguments.delivered,
            dry_run=arguments.dry_run,
        )
    )
    if not arguments.dry_run:
        return shell.change(arguments, "/v1/redeliver", body)
    return shell.show(arguments, shell.client.ask("/v1/redeliver", body), schedule_text.redelivery)


def _freeze(arguments: Namespace, shell: Shell) -> Exit:
    """Freeze or unfreeze."""
    return shell.change(arguments, f"/v1/{arguments.command}", msgspec.json.encode(EmptyBody()))


def _drain(arguments: Namespace, shell: Shell) -> Exit:
    """Drain a worker or end that."""
    return shell.change(arguments, f"/v1/{arguments.command}", msgspec.json.encode(WorkerBody(arguments.worker)))


def add_clock(commands: Commands) -> None:
    """Add `clock accept`."""
    clock = add_command(commands, "clock", "Resume scheduling after a clock step.")
    actions = clock.add_subparsers(dest="action", required=True, metavar="ACTION")
    what = (
        "Accept the voters' current time. Use when `status` reports `clock_stepped`. Check the clocks first: "
        "this cannot be undone."
    )
    add_change(actions, "accept", what, _accept_clock)


def _accept_clock(arguments: Namespace, shell: Shell) -> Exit:
    return shell.change(arguments, "/v1/clock/accept", msgspec.json.encode(EmptyBody()))


def add_replace(actions: Commands) -> None:
    """Add `replace` to the actions of `voter`."""
    what = "Admit a voter's new disk. The lost disk is rejected permanently."
    replace = add_change(actions, "replace", what, _replace)
    replace.add_argument("name", metavar="NAME", type=text_argument, help="voter name")
    replace.add_argument(
        "--disk",
        metavar="ID",
        type=text_argument,
        help="disk ID printed by `voter prepare` (default: the connected disk)",
    )


def _replace(arguments: Namespace, shell: Shell) -> Exit:
    body = msgspec.json.encode(ReplaceBody(arguments.name, arguments.disk))
    return shell.change(arguments, "/v1/voters/replace", body)
