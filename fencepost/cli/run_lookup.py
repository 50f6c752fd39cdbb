"""Resolves abbreviated run references: an ID's last digits, or `NS/NAME` for a one-off job or a schedule's latest run."""

import re
from argparse import Namespace
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from fencepost.cli.arguments import parse_job_name
from fencepost.cli.shell import Shell
from fencepost.client import api
from fencepost.client.bulk import NO_SUCH_SCHEDULE
from fencepost.client.records import is_of_job, printed_name
from fencepost.client.results import Result
from fencepost.errors import Failure, InputError
from fencepost.models.calls import Change
from fencepost.models.jobs import JobForm
from fencepost.runner.ids import is_job, job_id, job_ids_meant_by

RUN_HELP: Final = "run ID, its last 8 digits, or NS/NAME for a one-off job or a schedule's latest run"
NO_RUN: Final = "none"
"""No run has this ID, so the only effect of a request for it is the refusal that its key stores."""
_KEY_NEEDS_ID: Final = "--key requires the full run ID, as printed by the first try"
_MAX_RUN_ID_CHARS: Final = 64
_SHORT: Final = re.compile(r"[0-9A-Fa-f-]{8,35}|.*/.*")


def resolve_run_id(reference: str, shell: Shell) -> str:
    """Look up a short ID or NS/NAME in the cluster and return the full run ID; return other text unchecked.

    Raises Failure if the lookup matches no run or several.
    """
    return reference if _SHORT.fullmatch(reference) is None else shell.client.read(api.run(reference)).value.run_id


def resolve_run_for_change(
    arguments: Namespace, shell: Shell, request_for: Callable[[str], Change[object]] | None = None
) -> str:
    """Return the full ID of the run to change. A short reference is looked up, and the match printed on stderr.

    A schedule's latest run can change at any time, so its name needs confirmation at a terminal. A retry with `--key`
    must target the same run as before, so it needs the full ID or a job's name.

    Args:
        request_for: builds the command's request for a run. An unknown name is sent as one, for the owner to refuse.

    Raises:
        InputError: the full ID is required.
        Failure: there is no unique match, the response is stale, or the user declined.
    """
    reference: str = arguments.run
    key = arguments.key
    if _SHORT.fullmatch(reference) is None:
        return reference
    if key is not None and "/" not in reference:
        raise InputError(_KEY_NEEDS_ID)
    try:
        run = shell.read(api.run(reference))
    except Failure as error:
        if error.code != NO_SUCH_SCHEDULE or request_for is None:
            raise
        shell.settle_lookup(error, request_for(reference[:_MAX_RUN_ID_CHARS]), arguments)
    description = f"run {run.run_id} of {printed_name(run)}, {run.state}"
    if "/" in reference and not is_of_job(run):
        if key is not None:
            raise InputError(_KEY_NEEDS_ID)
        if shell.confirm is None:
            others = f"`fencepost runs --schedule {printed_name(run)}` lists the others"
            raise InputError(f"the latest is {description}; use its ID, because a newer run may start; {others}")
        if not shell.confirm(f"The latest is {description}.\nUse this run? [y/N]"):
            raise Failure("nothing was changed")
    shell.warn(description)
    return run.run_id


def read_job(reference: str, shell: Shell) -> Result[JobForm]:
    """Fetch the one-off job that a name refers to. Raises InputError if it is malformed, and Failure if there is none."""
    name = parse_job_name(reference)
    *others, last = (api.job(namespace=name.namespace, id=each) for each in job_ids_meant_by(name.id))
    for call in others:
        with suppress(Failure):
            return shell.client.read(call)
    return shell.client.read(last)


def read_job_by_printed_name(reference: str, shell: Shell) -> Result[JobForm]:
    """Fetch the job that `NS/ID` names, or that `NS/job:ID` does as tables of runs print it.

    An ID may itself begin with `job:`, so the printed form applies only if no job has the literal ID. That is a guess,
    because such a job may have been pruned: commands that change a job accept only the literal ID.

    Raises:
        InputError: the name is malformed.
        Failure: there is no such job.
    """
    name = parse_job_name(reference)
    try:
        return shell.client.read(api.job(namespace=name.namespace, id=name.id))
    except Failure as error:
        if error.code == "no_such_job" and is_job(name.id):
            with suppress(Failure):
                return shell.client.read(api.job(namespace=name.namespace, id=job_id(name.id)))
        raise
