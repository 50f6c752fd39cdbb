"""The input, options and results that all importers share."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from msgspec import UNSET, UnsetType

from fencepost.config.nearest import quoted
from fencepost.config.toml_file import NAME_FORM
from fencepost.errors import InputError
from fencepost.models.common import DEFAULT_WINDOW_S
from fencepost.models.definitions import ScheduleBody
from fencepost.runner.calendar import BadExpression
from fencepost.runner.calendar.zones import canonical_name, zone
from fencepost.runner.checkpoint.limits import DEFAULT_POOL
from fencepost.runner.ids import NAME

DAY_S: Final = 86_400
MAX_CATCH_UP_S: Final = 30 * DAY_S
UNDECODED: Final = "\N{REPLACEMENT CHARACTER}"
"""Stands for bytes of the source that are invalid in its encoding."""
PLACEHOLDER: Final = "EDIT-ME"
"""Marks a value that the user must supply in a commented-out schedule."""


class Untranslatable(ValueError):
    """Part of a job is invalid or has no equivalent; the message gives the reason."""


@dataclass(frozen=True, slots=True)
class Source:
    """The text to import.

    Attributes:
        files: content by path. A single file or standard input has the path "".
        timers: the timers to import, if `files` are systemd units read from disk.
        aliases: the other names that symbolic links give each unit.
    """

    files: dict[str, str]
    timers: tuple[str, ...] = ()
    aliases: dict[str, list[str]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Defaults:
    """Command-line options and host facts that supply what the source omits.

    Raises:
        InputError: the time zone or pool name is invalid.

    Attributes:
        namespace: None for the Kubernetes namespace or the source scheduler's name.
        timezone: IANA name given with --tz.
        system: True for a system crontab or system units, False for a user's, None to detect it.
        in_etc_crontab: the file is an `etc/crontab`, which images and repositories also use for a user's crontab.
        host_timezone: IANA name of this host's zone, if known.
        is_user: whether an account exists on this host.
        is_program: whether a program is on this host's PATH.
        instances: instance names for systemd template timers.
        pods: translate CronJobs to pod targets instead of commands.
    """

    namespace: str | None = None
    timezone: str | None = None
    system: bool | None = None
    host_timezone: str | None = None
    shadow: bool = False
    pool: str = DEFAULT_POOL
    is_user: Callable[[str], bool] = lambda _: False
    is_program: Callable[[str], bool] = lambda _: False
    instances: tuple[str, ...] = ()
    pods: bool = False
    in_etc_crontab: bool = False

    def __post_init__(self) -> None:
        """Raise InputError for an invalid pool name or time zone, which would invalidate every job."""
        if NAME.fullmatch(self.pool) is None:
            raise InputError(f"--pool: invalid name {quoted(self.pool)}: {NAME_FORM}")
        try:
            if self.timezone is not None:
                zone(canonical_name(self.timezone))
        except BadExpression as error:
            raise InputError(f"--tz: {error}") from error

    @property
    def source_timezone(self) -> str:
        """The zone of times that do not specify one: --tz, else this host's, else UTC."""
        return canonical_name(self.timezone or self.host_timezone or "UTC")


@dataclass(slots=True)
class Review:
    """How a schedule differs from its source job.

    Attributes:
        notes: differences with which the schedule can run.
        blockers: material differences, for which the schedule is commented out.
    """

    notes: list[str] = field(default_factory=list)
    blockers: list[str] = field(default_factory=list)

    def note(self, text: str) -> None:
        """Record a harmless difference from the source job, which is written as a comment above the schedule."""
        self.notes.append(text)

    def block(self, reason: str) -> None:
        """Record a reason why the schedule needs review, so that it is written commented out."""
        self.blockers.append(reason)


@dataclass(frozen=True, slots=True)
class Job:
    """A translated job.

    Attributes:
        origin: its location in the source.
        schedule: still has the source's job name, which may be invalid or duplicated.
        identity: hashed to distinguish jobs with the same name; defaults to the command's argv, or a pod's origin.
        descriptive_name: replaces the name before that hash. It must follow from `identity` alone.
        ran_as_root: the source ran it as the host's root unless it named a user.
    """

    origin: str
    schedule: ScheduleBody
    review: Review
    identity: tuple[str, ...] = ()
    descriptive_name: str | None = None
    ran_as_root: bool = False


@dataclass(frozen=True, slots=True)
class Rejected:
    """A source entry from which no schedule can be drafted."""

    origin: str
    reason: str


def jitter_window_s(jitter_s: float) -> int | UnsetType:
    """Return the default hour plus any jitter, so that a delayed start does not count as missed."""
    return DEFAULT_WINDOW_S + round(jitter_s) if jitter_s else UNSET
