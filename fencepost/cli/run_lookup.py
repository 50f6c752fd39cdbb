"""Resolves abbreviated run references: an ID's last digits, or `NS/NAME` for a schedule's latest run."""

import re
from typing import Final

from fencepost.cli.shell import Shell
from fencepost.client import api
from fencepost.client.records import schedule_of
from fencepost.errors import Failure, InputError

RUN_HELP: Final = "run ID, its last 8 digits, or NS/NAME for a schedule's latest run"
_SHORT: Final = re.compile(r"[0-9A-Fa-f-]{8,35}|.*/.*")


def resolve_run_id(reference: str, shell: Shell) -> str:
    """Look up a short ID or NS/NAME in the cluster and return the full run ID; return other text unchecked.

    Raises Failure if the lookup matches no run or several.
    """
    return reference if _SHORT.fullmatch(reference) is None else shell.client.read(api.run(reference)).value.run_id


def resolve_run_for_change(reference: str, key: str | None, shell: Shell) -> str:
    """Return the full ID of the run to change. A short reference is looked up, and the match printed on stderr.

    A schedule's latest run can change at any time, so `NS/NAME` needs confirmation at a terminal. A retry with `key`
    must target the same run as before, so it needs the full ID.

    Raises:
        InputError: the full ID is required.
        Failure: there is no unique match, the response is stale, or the user declined.
    """
    if _SHORT.fullmatch(reference) is None:
        return reference
    if key is not None:
        raise InputError("--key requires the full run ID, as printed by the first try")
    run = shell.read(api.run(reference))
    description = f"run {run.run_id} of {schedule_of(run)}, {run.state}"
    if "/" in reference:
        if shell.confirm is None:
            raise InputError(f"the latest is {description}; use its ID, because a newer run may start")
        if not shell.confirm(f"The latest is {description}.\nUse this run? [y/N]"):
            raise Failure("nothing was changed")
    shell.warn(description)
    return run.run_id
