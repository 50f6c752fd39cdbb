"""Which run a person means: a voter finds it by its last digits, or as the latest run of `NS/NAME`."""

import re
from typing import Any, Final
from urllib.parse import quote

from fencepost.cli.shell import OTHER_FORM, Shell
from fencepost.client.failover import Result
from fencepost.errors import Failure, Mistake

RUN_HELP: Final = "run ID, its last 8 digits, or NS/NAME for a schedule's latest run"
_SHORT: Final = re.compile(r"[0-9A-Fa-f-]{8,35}|.*/.*")


def run_path(named: str) -> str:
    """Return the path of one run."""
    return f"/v1/runs/{quote(named, safe='')}"


def resolve_run_id(named: str, shell: Shell) -> str:
    """Return the whole id of the run that is meant.

    Raises:
        Failure: there is none, or several are meant.
    """
    return named if _SHORT.fullmatch(named) is None else _id(_found(named, shell))


def resolve_run_for_change(named: str, key: str | None, shell: Shell) -> str:
    """Return the whole id of the run that a change is to concern, so that the change can concern no other one.

    A schedule may have another latest run by the time the change arrives: a person says yes to the one that was found,
    and a script has to name it.

    Args:
        named: the run, as the person named it.
        key: of a change that is repeated: it was about one certain run.
        shell: asks the voter and the person.

    Raises:
        Mistake: it has to be named by its id.
        Failure: there is none, several are meant, the answer is no, or only one voter's own checkpoint was there to ask.
    """
    if _SHORT.fullmatch(named) is None:
        return named
    if key is not None:
        raise Mistake("--key repeats a change of one certain run: name it by its whole id, as the first try printed it")
    answer = _found(named, shell)
    if answer.stale_index is not None:
        raise Failure(f"no owner was reached, and one voter alone may not know every run; name {named} by its whole id")
    found, run = _id(answer), answer.content
    which = f"run {found} of {run['namespace']}/{run['schedule']}, {run['state']}"
    if "/" in named:
        if shell.confirm is None:
            raise Mistake(f"the latest is {which}; name it by its id, since another one may follow")
        if not shell.confirm(f"The latest is {which}.\nDo you mean that one? [y/N]"):
            raise Failure("nothing was changed")
    shell.warn(which)
    return found


def _found(named: str, shell: Shell) -> Result:
    return shell.client.read(run_path(named))


def _id(answer: Result) -> str:
    content: Any = answer.content
    if not (isinstance(content, dict) and {"run_id", "namespace", "schedule", "state"} <= content.keys()):
        raise Failure(OTHER_FORM)
    return str(content["run_id"])
