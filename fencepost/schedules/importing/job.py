"""What a translation of another program's file comes to, one job after the other."""

from collections.abc import Callable
from dataclasses import dataclass

from fencepost.config.nearest import quoted
from fencepost.config.toml_file import NAME_FORM
from fencepost.errors import Mistake
from fencepost.models.requests import ScheduleBody
from fencepost.runner.calendar import BadExpression
from fencepost.runner.calendar.zones import zone
from fencepost.runner.checkpoint.apply.schedules import DEFAULT_POOL
from fencepost.runner.ids import NAME


class NoEqual(ValueError):
    """Something of a job cannot be said here; the text says what, and why."""


@dataclass(frozen=True, slots=True)
class Defaults:
    """What the person and this host say of a file that does not say it itself.

    Raises:
        Mistake: what the person says is no time zone, or no name of a pool.

    Attributes:
        namespace: of the schedules; None for what the file calls one, or else `cron`.
        timezone: whose clock its times are of, an IANA name; None where the person does not say.
        system: of a crontab: a line names a user before its command, as in /etc/crontab.
        host_timezone: the IANA name of this host's zone; None where nothing tells it.
        shadow: the schedules plan and launch nothing, while their jobs still run where they ran.
        pool: of the schedules: only its workers run them.
        is_user: whether a word is a user of this host, and no program.
    """

    namespace: str | None = None
    timezone: str | None = None
    system: bool = False
    host_timezone: str | None = None
    shadow: bool = False
    pool: str = DEFAULT_POOL
    is_user: Callable[[str], bool] = lambda _: False

    def __post_init__(self) -> None:
        """Refuse what no schedule can have: it would make a comment of each job."""
        if NAME.fullmatch(self.pool) is None:
            raise Mistake(f"--pool: {quoted(self.pool)} is not a name: {NAME_FORM}")
        try:
            if self.timezone is not None:
                zone(self.timezone)
        except BadExpression as fault:
            raise Mistake(f"--tz: {fault}") from fault

    @property
    def clock(self) -> str:
        """The zone of times that name none, in a file of this host."""
        return self.timezone or self.host_timezone or "UTC"


@dataclass(frozen=True, slots=True)
class Job:
    """A job that has an equal.

    Attributes:
        origin: what it is in its file, for a person.
        schedule: its equal; the name is what it is called there, and need neither be one here nor be free.
        notes: what is otherwise here.
        off: why it must not run as it stands; the schedule file holds it as a comment then.
    """

    origin: str
    schedule: ScheduleBody
    notes: tuple[str, ...] = ()
    off: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Left:
    """A job that has no equal, and why."""

    origin: str
    why: str
