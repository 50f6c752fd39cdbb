"""Translates dkron jobs, as returned by `GET /v1/jobs`. Pure."""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

import msgspec
from msgspec import Struct

from fencepost.models.definitions import CatchUpBody, RetryBody, ScheduleBody
from fencepost.schedules.importing import go_time
from fencepost.schedules.importing.background import in_foreground, review_detaching
from fencepost.schedules.importing.inherited_variables import review_variables
from fencepost.schedules.importing.job import PLACEHOLDER, Defaults, Job, Rejected, Review, Untranslatable
from fencepost.schedules.importing.limits import MAX_JOBS, MAX_LINE_CHARS, check_limit
from fencepost.schedules.importing.pipelines import pipefail_for
from fencepost.worker.protocol import CommandTarget

HEADER: Final = """\
# Commands do not inherit the dkron agent's environment; they get the worker's PATH, HOME, LANG and TZ.
# On timeout, dkron sends SIGKILL. Fencepost sends SIGTERM, then SIGKILL 10 s later.
# Retries wait 1 s, doubling each time; retry.backoff changes that."""

_HARMLESS: Final = frozenset(
    {"id", "displayname", "owner", "metadata", "status", "next"}
    | {"success_count", "error_count", "last_success", "last_error"}
    | {"shell"}  # replaced by executor_config.shell, and ignored by dkron
)
_TOKEN: Final = re.compile(
    r"""'(?P<single>[^']*)'|"(?P<double>(?:[^"\\]|\\.)*+)"|(?P<bare>(?:[^ \t\r\n'"\\;&|<>()`]|\\.)++)"""
    r"|(?P<space>[ \t\r\n]+)|.",
    re.DOTALL,
)
_HASH_RANGES: Final = (60, 60, 24, 28, 12, 7)
"""The number of values that `~` chooses from in each field."""
_ONE_BASED_FIELDS: Final = frozenset({3, 4})
_HTTP_TIMEOUT_S: Final = 30
_TRUE: Final = frozenset({"1", "t", "T", "TRUE", "true", "True"})
_TLS_OPTIONS: Final = {"tlsCertificateFile": "--cert", "tlsCertificateKeyFile": "--key", "tlsRootCAsFile": "--cacert"}
_CONFIG_KEYS: Final = {
    "shell": {"command", "shell", "env", "cwd", "timeout", "su"},
    "http": {"method", "url", "headers", "body", "timeout", "expectCode", "tlsNoVerifyPeer", "debug", *_TLS_OPTIONS},
}
_CHECK_STATUS: Final = """\
code=$(curl -o /dev/stderr -w '%{http_code}' "$@") || exit
case $code in WANTED) ;; *) echo "unexpected HTTP status $code" >&2; exit 1;; esac"""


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
    dependent_jobs: list[str] | None = None
    owner_email: str | None = None
    concurrency: str = ""
    processors: dict[str, Any] | None = None
    ephemeral: bool = False
    starts_at: str | None = None
    expires_at: str | None = None


def jobs(raw_jobs: list[Any], defaults: Defaults) -> Iterator[Job | Rejected]:
    """Yield a schedule for each dkron job, parents before their dependents, or `Rejected` for an invalid one.

    An untranslated field flags its job for review. Raises InputError beyond `MAX_JOBS`.
    """
    check_limit(len(raw_jobs), MAX_JOBS, "jobs")
    by_parent: dict[str, list[Job]] = {}
    names = {str(raw.get("name")) for raw in raw_jobs if isinstance(raw, dict)}
    for number, raw in enumerate(raw_jobs, 1):
        try:
            job = msgspec.convert(raw, _Job)
        except (msgspec.ValidationError, UnicodeEncodeError) as error:
            name = raw.get("name") if isinstance(raw, dict) else None
            yield Rejected(f"job {name if isinstance(name, str) else number}", f"invalid dkron job: {error}")
            continue
        for missing in (name for name in job.dependent_jobs or () if name not in names):
            yield Rejected(f"job {missing}", f"it runs after {job.name}, but is not in this file; export both together")
        review = Review()
        for key, value in raw.items():
            if value and key not in _HARMLESS and key not in _Job.__struct_fields__:
                review.block(f"the field {key} is not translated; check whether the job needs it")
        by_parent.setdefault(job.parent_job, []).append(_translate(job, defaults, review))
    level = by_parent.pop("", [])
    while level:
        yield from level
        level = [child for parent in level for child in by_parent.pop(parent.schedule.name, ())]
    for orphans in by_parent.values():
        yield from orphans


def _translate(job: _Job, defaults: Defaults, review: Review) -> Job:
    """Convert a dkron job to a schedule, recording differences in behaviour in `review`.

    A parent job becomes `after` and replaces the timing. Catch-up is off, and runs may overlap unless forbidden.
    """
    _review_settings(job, review)
    _review_tags(job.tags or {}, review)
    schedule = ScheduleBody(
        namespace=defaults.namespace or "dkron",
        name=job.name,
        **({"after": job.parent_job} if job.parent_job else _translate_timing(job, defaults.source_timezone, review)),
        start=job.starts_at,
        end=job.expires_at,
        overlap=None if job.concurrency == "forbid" else "allow",
        max_concurrent=None if job.concurrency == "forbid" else 1_000,
        catch_up=CatchUpBody(policy="none"),
        retry=RetryBody(job.retries + 1) if job.retries else RetryBody(),
        command=_translate_executor(job, review),
    )
    return Job(f"job {job.name}", schedule, review)


def _review_settings(job: _Job, review: Review) -> None:
    """Add a note or a blocker to `review` for each job setting without an exact equivalent."""
    if job.disabled:
        review.block("the job is disabled")
    if job.ephemeral:
        review.block("an ephemeral job is deleted after its first success; set max_runs or delete it yourself")
    if job.concurrency not in {"", "allow", "forbid"}:
        review.block(f"unknown concurrency {job.concurrency!r}; set `overlap`")
    if job.parent_job:
        review.note(f"runs only after scheduled runs of {job.parent_job}; dkron also ran it after manual ones")
    if job.parent_job and job.schedule:
        review.note(f"the schedule {job.schedule} is ignored because the job has a parent")
    if job.owner_email:
        review.note(f"owner_email {job.owner_email} is not mailed; add a [[notify]] rule")
    if job.processors:
        review.note(f"processors are not applied ({', '.join(job.processors)}); read output with `fencepost logs RUN`")


def _review_tags(tags: Mapping[str, str], review: Review) -> None:
    """Note how node selection changes, and flag for review a job whose tags give a node count other than one."""
    counts = [int(match[1]) for each in tags.values() if (match := re.search(r":([0-9]{1,9})\Z", each))]
    if not counts:
        review.note("dkron ran this on all nodes that match; it now runs on one worker")
    elif min(counts) != 1:
        review.block(f"dkron ran this on {min(counts)} nodes; a schedule runs on one worker")
    if tags:
        review.note(f"tags {', '.join(f'{name}={value}' for name, value in tags.items())}: select workers with `pool`")


def _translate_timing(job: _Job, timezone: str, review: Review) -> dict[str, Any]:
    """Return the trigger fields for `@manually`, `@at`, `@every` or a cron expression, adding caveats to `review`.

    Resolves `~` from the job's name. The job's own zone overrides `timezone`, except in `@` expressions.
    """
    text = "0 * * * * *" if job.schedule == "@minutely" else job.schedule
    if text == "@manually":
        return {"manual": True}
    if text.startswith("@at "):
        return {"at": text.removeprefix("@at ").strip()}
    if not text.startswith("@"):
        timezone, text = job.timezone or timezone, _resolve_hashes(job.name, text)
    elif job.timezone:
        review.note(f"dkron evaluates {text} in its server's time zone, not in {job.timezone}")
    return go_time.translate_timing(text, timezone, len(_HASH_RANGES), review)


def _resolve_hashes(name: str, text: str) -> str:
    """Replace each `~` with the value that dkron derives from the job's name."""
    total = sum(map(ord, name))
    zone, fields = [], text.split()
    if fields and "TZ=" in fields[0]:
        zone = [fields.pop(0)]
    for i, size in enumerate(_HASH_RANGES[: len(fields)]):
        fields[i] = fields[i].replace("~", str(total % size + (i in _ONE_BASED_FIELDS)))
    return " ".join([*zone, *fields])


def _translate_executor(job: _Job, review: Review) -> CommandTarget:
    """Return the command for a shell executor, or a curl command for an HTTP executor.

    An untranslated setting flags the job for review. So does another or invalid executor, which gives a placeholder.
    """
    config = job.executor_config or {}
    if job.executor not in _CONFIG_KEYS:
        review.block(f"executor {job.executor!r} has no equivalent; use a command or a webhook")
        return CommandTarget((PLACEHOLDER,))
    for key, value in config.items():
        check_limit(len(value), MAX_LINE_CHARS, "characters per executor_config value")
        if value and key not in _CONFIG_KEYS[job.executor]:
            review.block(f"executor_config.{key} is not translated; handle it in the command")
    try:
        return (
            _translate_shell_executor(job.name, config, review)
            if job.executor == "shell"
            else CommandTarget(_curl_argv(config))
        )
    except Untranslatable as error:
        review.block(str(error))
        return CommandTarget((PLACEHOLDER,))


def _translate_shell_executor(name: str, config: Mapping[str, str], review: Review) -> CommandTarget:
    """Convert a shell executor's settings, adding caveats to `review`; raise Untranslatable for an empty command."""
    command = config.get("command", "")
    if not command.strip():
        raise Untranslatable("executor_config.command is empty")
    variables = [each.partition("=") for each in config.get("env", "").split(",") if each]
    if not all(equals for _, equals, _ in variables):
        review.note("env is split at every comma, as in dkron; parts without = are dropped")
    user, _, group = config.get("su", "").partition(":")
    if group:
        review.block(f"the group {group} is not applied; the command runs with its user's groups")
    if config.get("shell") in _TRUE:
        argv: tuple[str, ...] = ("/bin/sh", "-c", in_foreground(command, "/bin/sh", review))
    else:
        argv = _split_shell_words(command, review)
        review_detaching(argv, review)
    env = {**{variable: value for variable, equals, value in variables if equals}, "ENV_JOB_NAME": name}
    review_variables(argv, env, "the dkron agent's environment", review)
    return CommandTarget(
        argv=argv,
        env={**env},
        cwd=config.get("cwd") or None,
        timeout_ms=round(go_time.parse_duration_s(config.get("timeout") or "0") * 1000) or None,
        user=user or None,
        pipefail=pipefail_for(argv, review),
    )


def _split_shell_words(command: str, review: Review) -> tuple[str, ...]:
    """Split a command as go-shellwords does.

    Shell syntax flags the job for review and yields a `/bin/sh -c` command.
    """
    words: list[list[str]] = [[]]
    for token in _TOKEN.finditer(command):
        match token.lastgroup:
            case None:
                review.block(
                    f"without a shell, dkron truncates, rejects or does not interpret a command at {token[0]}; "
                    "the version below uses a shell"
                )
                return ("/bin/sh", "-c", command)
            case "space":
                words.append([])
            case "single":
                words[-1].append(token["single"])
            case kind:
                parts = re.split(r"(?s)\\(.)", token[kind])
                if {"n", "t"}.intersection(parts[1::2]):
                    review.block(
                        r"\n and \t are letters or control characters, depending on the dkron build; check argv"
                    )
                words[-1] += parts
    return tuple("".join(parts) for parts in words if parts)


def _curl_argv(config: Mapping[str, str]) -> tuple[str, ...]:
    """Return a curl command that sends the HTTP executor's request.

    With `expectCode`, a shell wrapper also checks the status. Raises Untranslatable for an invalid setting.
    """
    url, timeout = config.get("url", ""), config.get("timeout") or str(_HTTP_TIMEOUT_S)
    if not url.lower().startswith(("http://", "https://")):
        raise Untranslatable(f"invalid URL {url!r}; expected http:// or https://")
    if not re.fullmatch(r"[0-9]+", timeout):
        raise Untranslatable(f"invalid timeout {timeout!r}; expected a number of seconds")
    try:
        headers = [each for each in msgspec.json.decode(config.get("headers") or "[]", type=list[str]) if each]
    except (msgspec.DecodeError, UnicodeError) as error:
        raise Untranslatable("invalid headers; expected a JSON array of strings") from error
    if any(each.startswith("@") for each in headers):
        raise Untranslatable("a header begins with @, which curl would read as a file name")
    method, body = config.get("method") or "GET", config.get("body", "")
    options = ["-sSL", "--globoff", "--max-time", timeout]
    if method != ("POST" if body else "GET"):
        options += ["--head"] if method == "HEAD" else ["-X", method]
    if body:
        headers += [] if any(each.lower().startswith("content-type:") for each in headers) else ["Content-Type:"]
        options += ["--data-raw", body]
    options += [word for each in headers for word in ("-H", each)]
    options += ["--insecure"] if config.get("tlsNoVerifyPeer") in _TRUE else []
    options += [word for key, option in _TLS_OPTIONS.items() if config.get(key) for word in (option, config[key])]
    request = (*options, "--url", url)
    expected_codes = [code.strip() for code in config.get("expectCode", "").split(",") if code.strip()]
    if not expected_codes:
        return ("curl", *request)
    if not all(re.fullmatch(r"[0-9]+", code) for code in expected_codes):  # they become part of a script
        raise Untranslatable("invalid expectCode; expected comma-separated status codes")
    return ("/bin/sh", "-c", _CHECK_STATUS.replace("WANTED", "|".join(expected_codes)), "curl", *request)
