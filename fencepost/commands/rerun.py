"""`fencepost rerun`."""

from argparse import Namespace
from typing import Final

from fencepost.cli import selection
from fencepost.cli.arguments import mark_argument
from fencepost.cli.parser import Commands, text_argument
from fencepost.cli.restore_wait import send_after_reports
from fencepost.cli.run_lookup import RUN_HELP, resolve_run_for_change
from fencepost.cli.shell import Shell, add_change
from fencepost.client import bulk
from fencepost.commands.logs import WAIT_HELP, finished_attempts, follow_run, sleep_for_wait
from fencepost.duration import BadDuration, parse_duration_ms
from fencepost.errors import Exit, InputError
from fencepost.models.bulk import STATES
from fencepost.models.runs import MAX_RUN_TIMEOUT_MS, RERUN, RETRY_NOW, RerunBody, RetryNowBody

_RERUN_ONLY: Final = {
    **{name: f"--{name.replace('_', '-')}" for name in bulk.RERUN_OPTIONS},
    "restored": "--restored",
    "despite": "--despite-evidence",
    "run_timeout": "--run-timeout",
}


def register(commands: Commands) -> None:
    description = "Start a finished run again, or all that match filters. Keeps the scheduled time and idempotency key."
    rerun = add_change(commands, "rerun", description, _rerun)
    rerun.add_argument("run", nargs="?", metavar="RUN", type=text_argument, help=RUN_HELP)
    rerun.add_argument(
        "--succeeded",
        action="store_true",
        help="allow rerunning work that reported success or is partly done, or a RUN that is resolved as done"
        " or that a manual run has made up for",
    )
    rerun.add_argument(
        "--force", action="store_true", help="allow rerunning a run whose result was restored from a backup"
    )
    current = "use the schedule's current definition, in place of the one that the run was created with"
    rerun.add_argument("--current", action="store_true", help=current)
    rerun.add_argument("--wait", action="store_true", help=WAIT_HELP)
    why = "override a last report that the work is still running; the reason goes into the audit log"
    rerun.add_argument("--despite-evidence", dest="despite", metavar="TEXT", type=text_argument, help=why)
    timeout = "let each later attempt take this long, such as 10m, in place of the run's timeout"
    rerun.add_argument("--run-timeout", metavar="DURATION", type=text_argument, help=timeout)
    selection.add_bulk_options(rerun, "rerun")
    description = "only the attested, idempotent runs of a restore that were not cancelled or resolved; implies --force"
    rerun.add_argument("--restored", action="store_true", help=description)
    rerun.add_argument(
        "--permanent", action="store_true", help="with filters, include tasks that raised PermanentError"
    )
    description = "with filters, include work that is not idempotent and may have had an effect"
    rerun.add_argument("--may-have-run", action="store_true", help=description)


def _rerun(arguments: Namespace, shell: Shell) -> Exit:
    """Request another attempt of a run; with --wait, follow it without repeating earlier attempts' output."""
    if is_requested(arguments):
        return retry_now(arguments, shell)
    timeout_ms = None if arguments.run_timeout is None else _parse_timeout_ms(arguments.run_timeout)
    if selection.is_bulk(arguments, takes_mark=True):
        if arguments.wait or arguments.despite is not None:
            raise InputError("--wait and --despite-evidence apply to one run; give RUN in place of the filters")
        options = {name: getattr(arguments, name) for name in bulk.RERUN_OPTIONS}
        if arguments.restored:
            options |= {"restored": True, "force": True}
        return selection.run_bulk_action("rerun", arguments.state, arguments, shell, timeout_ms, **options)
    mark = mark_argument(arguments.as_of)
    run_id = resolve_run_for_change(arguments, shell, lambda name: RERUN.call(RerunBody(name)))
    body = RerunBody(
        run_id, arguments.succeeded, arguments.despite, arguments.force, timeout_ms, arguments.current, mark
    )
    sleep = sleep_for_wait(arguments, shell)
    before = () if sleep is None else finished_attempts(run_id, shell)
    code, _ = send_after_reports(shell, lambda: shell.submit(arguments, RERUN.call(body), to_stderr=arguments.wait))
    return code if sleep is None else follow_run(run_id, shell, sleep, before)


def _parse_timeout_ms(text: str) -> int:
    try:
        timeout_ms = parse_duration_ms(text)
    except BadDuration as error:
        raise InputError(f"--run-timeout: {error}") from error
    if not 0 < timeout_ms <= MAX_RUN_TIMEOUT_MS:
        raise InputError(f"--run-timeout is {text!r}; give a duration between 1ms and 24d")
    return timeout_ms


def is_requested(arguments: Namespace) -> bool:
    """Return whether a `rerun` selects Pending runs. Raises InputError if it also has options of a real rerun."""
    states = set(arguments.state or ())
    if states.isdisjoint(STATES["retry_now"]):
        return False
    if others := sorted(states.difference(STATES["retry_now"])):
        raise InputError(f"--state Pending only ends the wait of retries; rerun {others[0]} runs in a separate command")
    for name, option in _RERUN_ONLY.items():
        if getattr(arguments, name) not in (None, False):
            raise InputError(f"{option} applies to finished runs, and --state Pending only ends a wait; remove it")
    return True


def retry_now(arguments: Namespace, shell: Shell) -> Exit:
    """End the wait of one run, or of every match; with --wait, follow the run."""
    # Beside RUN, the state names the operation, and is not a filter.
    selectors = arguments if arguments.run is None else Namespace(**{**vars(arguments), "state": None})
    if selection.is_bulk(selectors):
        if arguments.wait:
            raise InputError("--wait applies to one run; give RUN in place of the filters")
        return selection.run_bulk_action("retry_now", None, arguments, shell)
    run_id = resolve_run_for_change(arguments, shell, lambda name: RETRY_NOW.call(RetryNowBody(name)))
    sleep = sleep_for_wait(arguments, shell)
    before = () if sleep is None else finished_attempts(run_id, shell)
    code, _ = shell.submit(arguments, RETRY_NOW.call(RetryNowBody(run_id)), to_stderr=arguments.wait)
    return code if sleep is None else follow_run(run_id, shell, sleep, before)
