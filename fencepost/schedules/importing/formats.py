"""Whose file a text is, and its jobs as schedule files. Pure."""

import re
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, Final, Literal, get_args

import msgspec

from fencepost.errors import Mistake
from fencepost.models.requests import PoolBody
from fencepost.runner.checkpoint.apply.schedules import DEFAULT_POOL, DEFAULT_POOL_LIMIT
from fencepost.schedules.file_text import entry_text
from fencepost.schedules.importing import crontab, dkron, kubernetes, systemd
from fencepost.schedules.importing.job import Defaults, Job, Left
from fencepost.schedules.importing.writing import Written, write

Format = Literal["crontab", "systemd", "kubernetes", "dkron"]
FORMATS: Final[tuple[Format, ...]] = get_args(Format)
_MADE_FROM: Final[dict[Format, tuple[str, str]]] = {
    "crontab": ("a crontab", "cron"),
    "systemd": ("systemd timers", "systemd"),
    "kubernetes": ("Kubernetes CronJobs", "Kubernetes"),
    "dkron": ("the jobs of dkron", "dkron"),
}
"""What a file is made from, and who runs its jobs until somebody ends that."""
_AGAIN: Final = "\n# When you import again, apply --prune ends what the new file has no longer, or under another name."
_HANGING: Final = """
# A job that hangs can stop its schedule: write command.timeout = "1h" where it has no timeout,
# and write expect = "26h" where a [[notify]] has to tell you that none has succeeded for so long."""

_UNIT: Final = re.compile(r"^\[(Unit|Timer|Service)\]\s*$", re.MULTILINE)
_KIND: Final = re.compile(r"^(- )?\s*kind:\s*[\"']?(CronJob|List)", re.MULTILINE)
_CRONTAB: Final = re.compile(r"^\s*(@[a-z]+\s+|([\d*]\S*\s+){2}(\S+\s+){3})\S", re.MULTILINE)


def schedule_files(text: str, form: Format | None, defaults: Defaults, now_ms: int) -> Written:
    """Return the schedule files of what another program runs.

    Args:
        form: whose the text is; None to tell by what it holds.
        now_ms: milliseconds since the epoch, UTC.

    Raises:
        Mistake: it is not of that form, or holds no job.
    """
    form = form or _form(text)
    if form == "kubernetes":
        defaults = replace(defaults, host_timezone=None)  # its controller runs elsewhere
    head, found = _jobs(text, form, defaults)
    head = (
        _next_steps(form, defaults)
        + head
        + _HANGING
        + _clock(defaults)
        + _AGAIN
        + _namespace(defaults)
        + _pool(defaults)
    )
    return write(head, found, now_ms, defaults)


def _jobs(text: str, form: Format, defaults: Defaults) -> tuple[str, Iterator[Job | Left]]:
    """Return the head of the schedule files, and what each job comes to."""
    match form:
        case "crontab":
            return crontab.head(text), crontab.jobs(text, defaults)
        case "systemd":
            return systemd.HEAD, systemd.jobs(text, defaults)
        case "kubernetes":
            return kubernetes.HEAD, kubernetes.jobs(_documents(text), defaults)
        case "dkron":
            found = _json(text)
            return dkron.HEAD, dkron.jobs(found if isinstance(found, list) else [found], defaults)


def _next_steps(form: Format, defaults: Defaults) -> str:
    """Return the lines that lead from the file to schedules, without a job that runs there and here."""
    source, runner = _MADE_FROM[form]
    if defaults.shadow:
        both = f"""\
# {runner} still runs these jobs, and the schedules launch nothing. Switch a job off there before you take its
# shadow = true out here."""
    else:
        both = f"""\
# {runner} still runs these jobs: switch them off there before you apply this file, or each runs twice.
# To look at both first: fencepost import --shadow writes schedules that launch nothing."""
    return f"# Made from {source}. Look at it, then: fencepost apply --dry-run -f FILE\n{both}\n"


def _clock(defaults: Defaults) -> str:
    """Return the line that says whose clock the times are of, and what to do where that is wrong."""
    if defaults.timezone:
        whose = f"{defaults.timezone}, as --tz says"
    elif defaults.host_timezone:
        whose = f"{defaults.host_timezone}, the clock of the host that made this file"
    else:
        whose = "UTC, since nothing told whose clock it is"
    return f"\n# Times that named no zone are in {whose}. For another one: fencepost import --tz ZONE"


def _namespace(defaults: Defaults) -> str:
    """Return the line that keeps the jobs of a second host from taking the place of the first one's."""
    if defaults.namespace:
        return ""
    return "\n# An apply replaces what has the same name. For the jobs of another host or user: fencepost import --namespace NS"


def _pool(defaults: Defaults) -> str:
    """Return the line that says which workers run the jobs, and their pool where --pool names one."""
    if defaults.pool == DEFAULT_POOL:
        return "\n# Any worker may run them. For jobs that need their own host: fencepost import --pool POOL"
    who = f"# Only workers of the pool {defaults.pool} run them: fencepost worker add NAME --pools {defaults.pool}"
    return f"\n{who}\n\n{entry_text('pool', PoolBody(defaults.pool, DEFAULT_POOL_LIMIT))}"


def _form(text: str) -> Format:
    if _UNIT.search(text):
        return "systemd"
    if _is_json(text):
        found = _json(text)
        return "kubernetes" if isinstance(found, dict) and "apiVersion" in found else "dkron"
    if _KIND.search(text):
        return "kubernetes"
    if _CRONTAB.search(text):
        return "crontab"
    raise Mistake(f"it holds no job, or none that looks like one; --format says whose it is: {', '.join(FORMATS)}")


def _is_json(text: str) -> bool:
    return text.lstrip().startswith(("{", "["))


def _json(text: str) -> Any:  # noqa: ANN401  # whatever JSON can hold
    try:
        return msgspec.json.decode(text)
    except msgspec.DecodeError as fault:
        raise Mistake(f"it is no JSON: {fault}") from fault


def _documents(text: str) -> list[Any]:
    """Return the documents of a YAML or JSON text."""
    if _is_json(text):
        return [_json(text)]
    import yaml  # noqa: PLC0415 - no other command needs it

    try:
        return list(yaml.load_all(text, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader)))
    except yaml.MarkedYAMLError as fault:
        where = f"line {fault.problem_mark.line + 1}: " if fault.problem_mark else ""
        raise Mistake(f"{where}it is no YAML: {fault.problem}") from fault
    except yaml.YAMLError as fault:
        raise Mistake(f"it is no YAML: {' '.join(str(fault).split())}") from fault
