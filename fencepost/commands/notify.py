"""`fencepost notify`."""

from argparse import Namespace

from fencepost.cli.arguments import schedule_name
from fencepost.cli.parser import Commands, add_command
from fencepost.cli.run_lookup import NO_RUN
from fencepost.cli.shell import Shell, add_change, add_read
from fencepost.cli.text import schedule_text
from fencepost.client import api
from fencepost.commands.logs import sleep_for_wait, wait_for_first_attempt
from fencepost.errors import Exit, Failure
from fencepost.models.runs import CANCEL_RUN, CancelBody
from fencepost.models.schedules import TRIGGER_SCHEDULE, ManualBody


def register(commands: Commands) -> None:
    notify = add_command(commands, "notify", "List or test notification rules.")
    actions = notify.add_subparsers(dest="action", required=True, metavar="ACTION")
    add_read(actions, "list", "List notification rules and undelivered notifications.", _list_rules)
    test = add_change(actions, "test", "Send a test notification.", _test_rule)
    test.add_argument("rule", metavar="NS/NAME", help="notification rule name")
    test.add_argument("--wait", action="store_true", help="print the response; exit with 1 if delivery fails")


def _list_rules(arguments: Namespace, shell: Shell) -> Exit:
    return shell.show(arguments, shell.client.read_all(api.notification_rules()), schedule_text.rules)


def _test_rule(arguments: Namespace, shell: Shell) -> Exit:
    """Trigger a test notification; with --wait, follow its first attempt.

    Raises Failure unless the name is a rule's: rules share the trigger route with schedules, which would run their job.
    """
    name = schedule_name(arguments.rule, "rule")
    body, rule = ManualBody(name.namespace, name.name), f"{name.namespace}/{name.name}"
    sleep = sleep_for_wait(arguments, shell)
    if (error := _check_rule(rule, shell)) is not None:
        # A trigger cannot settle the key: it would run a schedule that has this name by the time it arrives.
        shell.settle_lookup(error, CANCEL_RUN.call(CancelBody(NO_RUN)), arguments)
    code, result = shell.submit(arguments, TRIGGER_SCHEDULE.call(body))
    return code if sleep is None or code is not Exit.DONE else wait_for_first_attempt(result.value.run_id, shell, sleep)


def _check_rule(rule: str, shell: Shell) -> Failure | None:
    """Return the error for a name that is not a rule's. Raises Failure if the cluster gives no such answer."""
    try:
        definition = shell.client.read(api.definition(rule)).value
    except Failure as error:
        if error.code not in {"no_such_schedule", "schedule_deleted"}:
            raise
        return error
    if definition.notify:
        return None
    return Failure(f"{rule} is not a notification rule, so nothing was sent or run; see `fencepost notify list`")
