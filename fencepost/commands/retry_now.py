"""`fencepost rerun --state Pending`, which ends the wait of retries and reopens nothing."""

from argparse import Namespace
from typing import Final

from fencepost.cli import selection
from fencepost.cli.run_lookup import resolve_run_for_change
from fencepost.cli.shell import Shell
from fencepost.client import bulk
from fencepost.commands.logs import finished_attempts, follow_run, sleep_for_wait
from fencepost.errors import Exit, InputError
from fencepost.models.bulk import STATES
from fencepost.models.runs import RETRY_NOW, RetryNowBody

_RERUN_ONLY: Final = {
    **{name: f"--{name.replace('_', '-')}" for name in bulk.RERUN_OPTIONS},
    "restored": "--restored",
    "despite": "--despite-evidence",
    "run_timeout": "--run-timeout",
}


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
