"""What the jobs of dkron run, as `GET /v1/jobs` lists them. Pure."""

import json
import re
import shlex
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec
from msgspec import Struct

from fencepost.models.requests import CatchUpBody, RetryBody, ScheduleBody
from fencepost.schedules.importing import go_time
from fencepost.schedules.importing.background import in_foreground
from fencepost.schedules.importing.job import Defaults, Job, Left, NoEqual
from fencepost.worker.protocol import CommandTarget

HEAD: Final = """\
# A command gets none of the variables that dkron's own process has, but PATH, HOME, LANG and TZ of its worker.
# dkron kills what runs longer than its timeout. Here it gets SIGTERM, and SIGKILL 10 s later.
# A retry waits for 1 s here, and each later one twice as long; write retry.backoff where that matters."""

_PUNCTUATION: Final = ";&|<>"
_SPREAD: Final = (60, 60, 24, 28, 12, 7)
"""Of how many values `~` picks one, for each of the six fields; a day and a month count from 1."""
_FROM_ONE: Final = frozenset({3, 4})
_REQUEST_S: Final = 30
_DIGITS: Final = re.compile(r"[0-9]+")
_TRUE: Final = frozenset({"1", "t", "T", "TRUE", "true", "True"})
_FILES: Final = {"tlsCertificateFile": "--cert", "tlsCertificateKeyFile": "--key", "tlsRootCAsFile": "--cacert"}
_EXPECTING: Final = """\
code=$(curl -o /dev/stderr -w '%{http_code}' "$@") || exit
case $code in WANTED) ;; *) echo "answered with $code" >&2; exit 1;; esac"""


class _Job(Struct):
    name: str
    schedule: str = ""
    timezone: str = ""
    executor: str = ""
    executor_config: dict[str, str] | None = None
    disabled: bool = False
    tags: dict[str, str] | None = None
    retries: int = 0
    parent_job: str = ""
    concurrency: str = ""
    processors: dict[str, Any] | None = None
    ephemeral: bool = False
    starts_at: str | None = None
    expires_at: str | None = None


def jobs(listed: list[Any], defaults: Defaults) -> Iterator[Job | Left]:
    """Yield what each job comes to; one that runs after another one comes after it."""
    parents = {each.get("name"): each.get("parent_job") for each in listed if isinstance(each, dict)}
    for each in sorted(listed, key=lambda one: _depth(one.get("name") if isinstance(one, dict) else None, parents)):
        origin = f"job {each.get('name') if isinstance(each, dict) else each}"
        try:
            yield _translated(origin, msgspec.convert(each, _Job), defaults)
        except (msgspec.ValidationError, NoEqual) as fault:
            yield Left(origin, str(fault))


def _depth(name: object, parents: Mapping[object, object]) -> int:
    """Return after how many others a job runs; of a circle, which nothing starts, that is as many as there are."""
    depth = 0
    while depth < len(parents) and (name := parents.get(name)):
        depth += 1
    return depth


def _translated(origin: str, job: _Job, defaults: Defaults) -> Job:
    off = ["it is disabled"] if job.disabled else []
    if job.ephemeral:
        off.append("it is deleted after its first success: delete it by hand, or write max_runs")
    config, notes = job.executor_config or {}, tuple(_notes(job))
    if job.executor == "shell" and config.get("shell") in _TRUE:
        line, said, why = in_foreground(config.get("command", ""), "/bin/sh")
        config, notes, off = {**config, "command": line}, (*said, *notes), [*off, *why]
    schedule = ScheduleBody(
        namespace=defaults.namespace or "dkron",
        name=job.name,
        **({"after": job.parent_job} if job.parent_job else _timing(job, defaults.clock)),
        start=job.starts_at,
        end=job.expires_at,
        overlap=None if job.concurrency == "forbid" else "allow",
        max_concurrent=None if job.concurrency == "forbid" else 1_000,
        catch_up=CatchUpBody(policy="none"),
        retry=RetryBody(job.retries + 1) if job.retries else RetryBody(),
        command=_command(job.name, job.executor, config),
    )
    return Job(origin, schedule, notes, tuple(off))


def _notes(job: _Job) -> Iterator[str]:
    if job.parent_job:
        yield f"there it also runs after a run of {job.parent_job} that somebody asked for"
    tags = job.tags or {}
    counts = [int(count) for each in tags.values() if (count := each.partition(":")[2]).isdigit()]
    if 1 not in counts:
        yield f"there it runs on {min(counts) if counts else 'all'} nodes with its tags at once, here on one worker"
    if tags:
        yield f"tags {', '.join(f'{name}={value}' for name, value in tags.items())}: name a pool that such workers serve"
    if job.processors:
        yield f"its output goes to {', '.join(job.processors)} there; `fencepost logs RUN` has it here"
    if job.timezone and job.schedule.startswith("@"):
        yield f"dkron reads {job.schedule} on the clock of its server, whatever timezone says"


def _timing(job: _Job, timezone: str) -> dict[str, Any]:
    text = job.schedule
    if text == "@manually":
        raise NoEqual("it runs only when somebody asks for it; a schedule has a time")
    if text.startswith("@at "):
        return {"at": text.removeprefix("@at ").strip()}
    if text == "@minutely":
        text = "0 * * * * *"
    if not text.startswith("@"):
        timezone = job.timezone or timezone
        text = _spread(job.name, text)
    return {"timezone": timezone, **go_time.timing(text, timezone)}


def _spread(name: str, text: str) -> str:
    """Return an expression in which each `~` is the number that dkron takes for it, which follows from the job's name."""
    total = sum(map(ord, name))
    zone, fields = [], text.split()
    if fields and "TZ=" in fields[0]:
        zone = [fields.pop(0)]
    for i, size in enumerate(_SPREAD[: len(fields)]):
        fields[i] = fields[i].replace("~", str(total % size + (i in _FROM_ONE)))
    return " ".join([*zone, *fields])


def _command(name: str, executor: str, config: Mapping[str, str]) -> CommandTarget:
    match executor:
        case "shell":
            return _shell(name, config)
        case "http":
            return CommandTarget(_request(config))
        case _:
            raise NoEqual(f"executor {executor!r} has no equal; a command or a webhook has to do its work")


def _shell(name: str, config: Mapping[str, str]) -> CommandTarget:
    for key in ("payload", "mem_limit"):
        if config.get(key):
            raise NoEqual(f"{key} has no equal: the command has to see to that itself")
    command = config.get("command", "")
    variables = [each.partition("=") for each in config.get("env", "").split(",") if "=" in each]
    user, _, group = config.get("su", "").partition(":")
    if group:
        raise NoEqual(f"it runs in the group {group}; a command here has the groups of its user")
    limit = config.get("timeout")
    return CommandTarget(
        argv=("/bin/sh", "-c", command) if config.get("shell") in _TRUE else _words(command),
        env={**{variable: value for variable, _, value in variables}, "ENV_JOB_NAME": name},
        cwd=config.get("cwd") or None,
        timeout_ms=round(go_time.seconds(limit) * 1000) if limit else None,
        user=user or None,
    )


def _words(command: str) -> tuple[str, ...]:
    """Return the words of a command that no shell reads; dkron drops what follows the first `;`, `&`, `|`, `<` or `>`."""
    split = shlex.shlex(command, posix=True, punctuation_chars=_PUNCTUATION)
    split.commenters = ""
    try:
        words = tuple(split)
    except ValueError as fault:
        raise NoEqual(f"its command cannot be split into words: {fault}") from fault
    if any(set(word) <= set(_PUNCTUATION) for word in words):
        raise NoEqual("without a shell dkron runs its command only up to the first of ; & | < >; say what is meant")
    return words


def _request(config: Mapping[str, str]) -> tuple[str, ...]:
    """Return the same request as a command."""
    if config.get("expectBody"):
        raise NoEqual("expectBody has no equal: a command has to look at the answer")
    url = config.get("url", "")
    if not url.lower().startswith(("http://", "https://")):
        raise NoEqual(f"{url!r} is no address of HTTP, and curl would take it for something else")
    try:
        headers = [str(each) for each in json.loads(config.get("headers") or "[]") if each]
    except (ValueError, TypeError) as fault:
        raise NoEqual("its headers are no list") from fault
    if any(each.startswith("@") for each in headers):
        raise NoEqual("a header begins with @, which for curl names a file of headers")
    method, body = config.get("method", "GET"), config.get("body", "")
    options = ["-sSL", "--globoff", "--max-time", config.get("timeout") or str(_REQUEST_S)]
    options += [] if method == ("POST" if body else "GET") else ["-X", method]
    if body:
        headers += [] if any(each.lower().startswith("content-type:") for each in headers) else ["Content-Type:"]
        options += ["--data-raw", body]
    options += [word for each in headers for word in ("-H", each)]
    options += ["--insecure"] if config.get("tlsNoVerifyPeer") in _TRUE else []
    options += [word for key, option in _FILES.items() if config.get(key) for word in (option, config[key])]
    request = (*options, "--url", url)
    wanted = [code.strip() for code in config.get("expectCode", "").split(",") if code.strip()]
    if not wanted:
        return ("curl", *request)
    if any(_DIGITS.fullmatch(code) is None for code in wanted):  # they become part of a script
        raise NoEqual("its expectCode is no list of numbers")
    return ("/bin/sh", "-c", _EXPECTING.replace("WANTED", "|".join(wanted)), "curl", *request)
