"""Detects the source format and converts its jobs to schedule files. Pure."""

import re
from collections.abc import Iterator
from dataclasses import replace
from typing import Final, Literal, get_args

from fencepost.errors import InputError
from fencepost.models.definitions import PoolBody
from fencepost.runner.checkpoint.limits import DEFAULT_POOL, DEFAULT_POOL_LIMIT
from fencepost.schedules.file_text import entry_text
from fencepost.schedules.importing import crontab, dkron, kubernetes, pod_template
from fencepost.schedules.importing.documents import is_json, parse_documents
from fencepost.schedules.importing.job import Defaults, Job, Rejected, Source
from fencepost.schedules.importing.limits import MAX_LINES, check_limit
from fencepost.schedules.importing.systemd import timers
from fencepost.schedules.importing.writing import Output, render
from fencepost.worker.protocol.targets import UNPRIVILEGED

Format = Literal["crontab", "supercronic", "anacrontab", "systemd", "kubernetes", "dkron"]
FORMATS: Final[tuple[Format, ...]] = get_args(Format)
_SCHEDULERS: Final = {"crontab": "cron", "anacrontab": "anacron", "kubernetes": "Kubernetes"}
_ADVICE: Final = """\
# A hung job can block its schedule; set {target}.timeout = "1h" to limit it.
# If a schedule is due more than once a day, set required = true to be alerted of each lost occurrence.
# After importing again, use apply --prune to delete schedules that were removed or renamed."""

_UNIT: Final = re.compile(r"^[ \t]*+\[(Unit|Timer|Service)\][ \t]*+$", re.MULTILINE)
_KIND: Final = re.compile(r"^[ \t-]*+[\"']?kind[\"']?:\s*+[\"']?(CronJob|List)", re.MULTILINE)
_CRONTAB: Final = re.compile(r"^[ \t]*+-?(@[a-z]++[ \t]++|([\d*~]\S*+[ \t]++){2}\S++[ \t]++)\S", re.MULTILINE)


def schedule_files(source: Source, source_format: Format | None, defaults: Defaults, now_ms: int) -> Output:
    """Convert another scheduler's jobs to the text of schedule files, with advice as comments. Writes nothing.

    Args:
        source_format: the source format, or None to detect it.
        now_ms: milliseconds since the epoch, UTC.

    Raises:
        InputError: the input is invalid, exceeds a limit or contains no jobs.
    """
    text = "\n".join(source.files.values())
    check_limit(text.count("\n"), MAX_LINES, "lines")
    source_format = source_format or ("systemd" if source.timers else _detect_format(text))
    if source_format == "kubernetes":
        defaults = replace(defaults, host_timezone=None)  # the controller runs on another host
    elif defaults.pods:
        raise InputError(
            f"--pods applies only to Kubernetes CronJobs, but the format is {source_format}; remove the option"
        )
    jobs: Iterator[Job | Rejected]
    match source_format:
        case "crontab" | "supercronic" | "anacrontab":
            differences, jobs = crontab.HEADER, crontab.jobs(source, source_format, defaults)
        case "systemd":
            differences, jobs = timers.HEADER, timers.jobs(source, defaults)
        case "kubernetes":
            differences = pod_template.HEADER if defaults.pods else kubernetes.HEADER
            jobs = kubernetes.jobs(parse_documents(text), defaults)
        case "dkron":
            differences, jobs = dkron.HEADER, dkron.jobs(parse_documents(text), defaults)
    advice = _ADVICE.format(target="pod" if defaults.pods else "command")
    header = [
        *_next_steps(_SCHEDULERS.get(source_format, source_format), defaults),
        differences,
        advice,
        *_describe_options(defaults),
    ]
    return render("\n".join(header), jobs, now_ms, defaults)


def _detect_format(text: str) -> Format:
    """Infer the source scheduler from the content; raise InputError if it is not recognized."""
    if _KIND.search(text):
        return "kubernetes"
    if _UNIT.search(text):
        return "systemd"
    if is_json(text):
        is_manifest = any(isinstance(each, dict) and "apiVersion" in each for each in parse_documents(text))
        return "kubernetes" if is_manifest else "dkron"
    if _CRONTAB.search(text):
        return "crontab"
    raise InputError(f"no jobs found in a recognized format; specify --format: {', '.join(FORMATS)}")


def _next_steps(scheduler: str, defaults: Defaults) -> Iterator[str]:
    """Yield the output's header comments, which explain how to apply it without running jobs twice."""
    yield f"# Imported from {scheduler}. Review this file, then run: fencepost apply --dry-run -f FILE"
    if defaults.shadow:
        yield f"# These schedules launch nothing. Disable each job in {scheduler} before removing its shadow = true."
    else:
        yield f"# {scheduler} still runs these jobs. Disable them there before applying this file, or they run twice."
        yield "# To compare both first, fencepost import --shadow writes schedules that launch nothing."


def _describe_options(defaults: Defaults) -> Iterator[str]:
    """Yield header lines on the time zone, user, namespace and pool, and the pool's definition if one was given."""
    zone_origin = (
        "from --tz" if defaults.timezone else "the importing host's zone" if defaults.host_timezone else "the default"
    )
    yield f"# Times without a zone are in {defaults.source_timezone}, {zone_origin}. To change it: fencepost import --tz ZONE"
    if not defaults.pods:
        yield f"# command.user = \"{UNPRIVILEGED}\" means the worker's own or default user, but never root. Name the job's user there."
    if not defaults.namespace:
        yield "# Applying replaces schedules of the same name. Give each host or user its own file name, and: fencepost import --namespace NS"
    if defaults.pool == DEFAULT_POOL:
        yield "# Any worker may run these jobs. To pin them to a host: fencepost import --pool POOL"
    else:
        yield f"# Only workers in this pool run the jobs: fencepost worker pools NAME default,{defaults.pool}\n"
        yield entry_text("pool", PoolBody(defaults.pool, DEFAULT_POOL_LIMIT))
