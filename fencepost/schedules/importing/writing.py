"""Validates and names translated jobs, and renders them as files that `fencepost apply` accepts. Pure."""

import re
import unicodedata
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from hashlib import sha256
from typing import Final

import msgspec

from fencepost.config.toml_file import MAX_BYTES
from fencepost.errors import InputError
from fencepost.models.common import MAX_SCHEDULES
from fencepost.models.definitions import ScheduleBody
from fencepost.models.file_keys import FILE_KEYS
from fencepost.runner.calendar import BadExpression, check_timing, next_run, timing_of
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.schedules.file_text import entry_text
from fencepost.schedules.importing.job import PLACEHOLDER, UNDECODED, Defaults, Job, Rejected
from fencepost.schedules.importing.limits import MAX_JOBS, MAX_OUTPUT_BYTES, check_limit
from fencepost.schedules.importing.placeholders import review_placeholders
from fencepost.schedules.importing.secret_variables import SecretVariables, without_assigned_secrets
from fencepost.worker.protocol.login_sessions import login_session_warning
from fencepost.worker.protocol.targets import UNPRIVILEGED

MAX_NAME_CHARS: Final = 60
"""Leaves space for a numeric suffix."""
DIGEST_CHARS: Final = 6
_INVALID_BYTES: Final = (
    "the job or one of its variables has bytes that are not UTF-8, and converting them would change the command;"
    " move them into a script, and import again"
)


@dataclass(frozen=True, slots=True)
class Output:
    """The schedule files and job counts of an import.

    Attributes:
        active: schedules that `apply` will create.
        noted: active schedules with a comment on how they differ from the source.
        commented: jobs that appear only as comments.
        secret_files: the files that workers need for the variables that look like secrets.
    """

    files: list[str]
    active: int
    noted: int
    commented: int
    secret_files: list[str]

    @property
    def summary(self) -> str:
        """One line with the numbers of jobs imported, imported with notes, and commented out."""
        total = self.active + self.commented
        return f"imported {self.active} of {total} jobs ({self.noted} with notes); {self.commented} commented out"


def render(header: str, translated: Iterable[Job | Rejected], now_ms: int, defaults: Defaults) -> Output:
    """Render one schedule file, or several if the jobs exceed the limits of one `apply`.

    Args:
        header: the start of every file.
        now_ms: a job with no occurrence after this time is commented out.

    Raises:
        InputError: there are no jobs, or they exceed a limit.
    """
    jobs = _collect_within_limits(translated)
    _note_repeats(jobs)
    names = _Names(jobs)
    secrets = SecretVariables(job for job in jobs if isinstance(job, Job))
    capacity = MAX_BYTES - len(header.encode()) - 1
    files, slots, space = [[header]], MAX_SCHEDULES, capacity
    active = noted = 0
    for job in jobs:
        is_active = False
        if isinstance(job, Rejected):
            text = _comment(job.origin, f"Not imported: {job.reason}")
        else:
            text = _render_job(job, names, secrets, now_ms, defaults)
            is_active = not job.review.blockers
            active, noted = active + is_active, noted + bool(is_active and job.review.notes)
        size = len(text.encode()) + 2
        check_limit(size, capacity, "bytes per job")
        if slots < is_active or space < size:
            files, slots, space = [*files, [header]], MAX_SCHEDULES, capacity
        files[-1].append(text)
        slots, space = slots - is_active, space - size
    return Output(["\n\n".join(each) for each in files], active, noted, len(jobs) - active, sorted(secrets.files))


def _collect_within_limits(translated: Iterable[Job | Rejected]) -> list[Job | Rejected]:
    """Return the jobs as a list, replacing each one that contains invalid Unicode with `Rejected`.

    Raises InputError if there are none or they exceed a limit.
    """
    jobs: list[Job | Rejected] = []
    total = 0
    for job in translated:
        try:
            size = len(msgspec.json.encode(job))
        except UnicodeEncodeError:
            jobs.append(Rejected(job.origin, "the job or its file name contains invalid Unicode"))
            continue
        if isinstance(job, Job) and UNDECODED.encode() in msgspec.json.encode(job.schedule):
            jobs.append(Rejected(job.origin, _INVALID_BYTES))
        else:
            jobs.append(job)
        total += size
        check_limit(size, MAX_BYTES, "bytes per job")
        check_limit(total, MAX_OUTPUT_BYTES, "bytes of translated jobs")
        check_limit(len(jobs), MAX_JOBS, "jobs")
    if not jobs:
        raise InputError("no jobs found")
    return jobs


def _note_repeats(jobs: Iterable[Job | Rejected]) -> None:
    """Mark each job that equals an earlier one. The source ran both, so both stay active."""
    first_origins: dict[bytes, str] = {}
    for job in jobs:
        if isinstance(job, Rejected):
            continue
        definition = msgspec.json.encode(job.schedule)
        if definition in first_origins:
            job.review.note(
                f"repeats {first_origins[definition].strip()}; both run, so remove one if that is a mistake"
            )
        first_origins.setdefault(definition, job.origin)


def _render_job(job: Job, names: _Names, secrets: SecretVariables, now_ms: int, defaults: Defaults) -> str:
    """Name and validate a job, and return its TOML below its review notes, commented out if it has blockers.

    Applies the default pool, user and shadow mode. A validation error or an inactive `after` job adds a blocker.
    An unblocked job is added to `names.active`, so that later jobs can depend on it.
    """
    source, review = job.schedule, job.review
    after = source.after and names.active.get((source.namespace, source.after))
    if source.after and not after:
        review.block(f"this job runs after {source.after}, which is missing or commented out")
        after = _valid_name(source.after)
    name = names.assign(job)
    schedule = msgspec.structs.replace(source, name=name, after=after, shadow=defaults.shadow, pool=defaults.pool)
    schedule = secrets.convert(schedule, review)
    awaits_timing = review.blockers and schedule.cron == PLACEHOLDER
    if not awaits_timing and (error := _validation_error(schedule, now_ms)):
        review.block(error)
    if schedule.command is not None and schedule.command.user is not None:
        review.note(f"workers must list {schedule.command.user} in `users`")
    elif schedule.command is not None and not job.ran_as_root:
        schedule = msgspec.structs.replace(
            schedule, command=msgspec.structs.replace(schedule.command, user=UNPRIVILEGED)
        )
    if schedule.command is not None and (warning := login_session_warning(schedule.command.argv)):
        review.note(warning)
    text = entry_text("schedule", schedule)
    # The origin is included because cron splits a command at the % of a placeholder.
    review_placeholders(f"{without_assigned_secrets(job.origin)}\n{text}", review)
    if review.blockers:
        reasons = [f"Needs review: {each}" for each in review.blockers]
        comment = _comment(job.origin, *reasons, *review.notes, "Resolve the above, then uncomment:")
        return "\n".join([comment, *(f"# {line}" for line in text.splitlines())])
    names.active[source.namespace, source.name] = name
    return "\n".join([_comment(job.origin, *review.notes), text])


def _validation_error(schedule: ScheduleBody, now_ms: int) -> str | None:
    """Return why a voter would reject a schedule, or that it has no future occurrence; None if it is usable."""
    try:
        spec = spec_of(msgspec.convert(msgspec.to_builtins(schedule), ScheduleBody), Calendars(), "")
        if schedule.after is not None or schedule.manual:
            return None
        timing = timing_of(spec, now_ms, now_ms)
        check_timing(timing, now_ms)
    except (msgspec.ValidationError, BadExpression) as error:
        return str(error)
    except InvalidDefinition as error:
        key = ".".join(FILE_KEYS.get(str(each), str(each)) for each in error.keys if isinstance(each, str))
        return str(error) if str(error).startswith(key) else f"{key}: {error}"
    return None if next_run(timing, now_ms) else "the schedule has no future occurrence"


def _comment(*lines: str) -> str:
    """Return distinct lines as TOML comments, without secrets or characters that end one or control a terminal."""
    return "\n".join(
        "# " + "".join(each if each.isprintable() else " " for each in line).strip()
        for line in dict.fromkeys(map(without_assigned_secrets, lines))
    )


def _valid_name(name: str) -> str:
    """Lower-case and truncate a name, dropping accents and replacing invalid text with `-`; "job" if empty."""
    bare = "".join(each for each in unicodedata.normalize("NFKD", name) if not unicodedata.combining(each))
    return re.sub(r"[^a-z0-9._-]+", "-", bare.lower())[:MAX_NAME_CHARS].strip("._-") or "job"


def _with_digest(name: str, digest: str) -> str:
    return f"{name[: MAX_NAME_CHARS - DIGEST_CHARS - 1]}-{digest[:DIGEST_CHARS]}"


class _Names:
    """Assigns unique names. Collisions get a hash of the command, so names survive reordering the source.

    Attributes:
        active: the name of each active schedule, by namespace and source name.
    """

    def __init__(self, jobs: Iterable[Job | Rejected]) -> None:
        """Count the jobs that want each name, in order to detect collisions."""
        self._uses = Counter(
            (job.schedule.namespace, _valid_name(job.schedule.name))
            for job in jobs
            if isinstance(job, Job) and job.schedule.cron != PLACEHOLDER
        )
        self._assigned = Counter[tuple[str, str]]()
        self.active: dict[tuple[str, str], str] = {}

    def assign(self, job: Job) -> str:
        """Reserve a name unique in the job's namespace, noting a hash or number suffix in its review.

        A job with placeholder timing gets the suffix `-draft` if a job with real timing has the same name.
        Only a name with a hash describes the command. A plain name must survive any edit of the command, or the job
        would get a second schedule.
        """
        namespace, base = job.schedule.namespace, _valid_name(job.schedule.name)
        if job.schedule.cron == PLACEHOLDER and self._uses[namespace, base]:
            base = f"{base[: MAX_NAME_CHARS - DIGEST_CHARS]}-draft"  # an @reboot twin must not rename the active job
        elif self._uses[namespace, base] > 1:
            hashed, default = (
                ("command", job.schedule.command.argv) if job.schedule.command else ("source", [job.origin])
            )
            job.review.note(f"the name includes a hash of the {hashed} because several jobs are named {base}")
            digest = sha256("\0".join(job.identity or default).encode()).hexdigest()
            base = _with_digest(_valid_name(job.descriptive_name or base), digest)
        return self._reserve(job, base)

    def _reserve(self, job: Job, base: str) -> str:
        """Reserve and return `base`, with a number if it is taken."""
        namespace = job.schedule.namespace
        name = base
        while (namespace, name) in self._assigned:
            self._assigned[namespace, base] += 1
            name = f"{base}-{self._assigned[namespace, base]}"
        if name != base:
            job.review.note(f"numbered by position because {base} is taken; check the number when importing again")
        self._assigned[namespace, name] = 1
        return name
