"""What a schedule is, as it stands in the checkpoint: trigger, time zone, policies, target."""

from types import MappingProxyType
from typing import Annotated, Final, Literal, TypeAlias

from msgspec import Meta, Struct

from fencepost.models.common import DEFAULT_RETENTION_S, NewsKind, Overlap
from fencepost.runner.ids import LATEST_INSTANT_MS
from fencepost.worker.protocol import CommandTarget, Endpoint, RemoteTarget, Target, TaskTarget, WebhookTarget
from fencepost.worker.protocol.slots import Kind

DEFAULT_DEADLINE_S: Final = 86_400
"""Until when a webhook's delivery is tried."""

REMOTE: Final = "@remote"  # no task can have this name
LATENESS_MS: Final = 60_000
"""Up to here an occurrence is late, and no policy of catching up keeps it from running."""


_CALLED: Final = MappingProxyType(
    {
        "calendars": "calendar",
        "deadline_s": "deadline",
        "end_ms": "end",
        "expect_s": "expect",
        "jitter_ms": "jitter",
        "retention_s": "retention",
        "start_ms": "start",
        "target": "command, webhook, call or remote",
    }
)


class Cron(Struct, frozen=True, tag="cron"):
    """Five cron fields, or six with the seconds first, read in the schedule's time zone."""

    expression: str


class Every(Struct, frozen=True, tag="every"):
    """Elapsed time from an anchor; first fire anchor + interval."""

    interval_s: Annotated[int, Meta(ge=1)]


class At(Struct, frozen=True, tag="at"):
    """Named instants, each once; ascending, no two alike."""

    instants_ms: Annotated[tuple[Annotated[int, Meta(ge=0, le=LATEST_INSTANT_MS)], ...], Meta(min_length=1)]


class AnyOf(Struct, frozen=True, tag="any_of"):
    """What any of several triggers plans; an instant of two of them is one occurrence."""

    triggers: Annotated[tuple[Cron | Every | At, ...], Meta(min_length=2)]


class After(Struct, frozen=True, tag="after"):
    """The planned runs of another schedule of the namespace: once one has succeeded, its instant is due here."""

    schedule: str


CLUSTER_NEWS: Final = frozenset[NewsKind](("no_worker", "voter_away"))


class OnNews(Struct, frozen=True, tag="news"):
    """What happens to other schedules of the namespace: the trigger of a rule, whose runs are its notices.

    Attributes:
        kinds: of which news it is told.
        schedules: whose: a pattern of names with `*` and `?`.
        body: `text` for people in a chat, `events` for programs.
    """

    kinds: Annotated[tuple[NewsKind, ...], Meta(min_length=1)]
    schedules: str = "*"
    body: Literal["text", "events"] = "text"

    @property
    def is_of_cluster(self) -> bool:
        """Whether it is told of the cluster's own troubles, instead of what happens to schedules."""
        return CLUSTER_NEWS.issuperset(self.kinds)


TriggerSpec: TypeAlias = Cron | Every | At | AnyOf | After | OnNews


class Retry(Struct, frozen=True):
    """How many launches in all when failures are confirmed, and how long to wait between them; no floats in apply.

    Attributes:
        attempts: None for no limit, which only a delivery may have.
        backoff_ms: pause after the first confirmed failure, milliseconds.
        factor_milli: by how much each later pause is longer, in thousandths.
        max_ms: the longest pause, milliseconds.
        on_exit_codes: if given, only an attempt that exited with one of them is tried again.
    """

    attempts: Annotated[int, Meta(ge=1)] | None = 1
    backoff_ms: Annotated[int, Meta(ge=0)] = 1_000
    factor_milli: Annotated[int, Meta(ge=1_000)] = 2_000
    max_ms: Annotated[int, Meta(ge=0)] = 300_000
    on_exit_codes: tuple[int, ...] | None = None


class CatchUp(Struct, frozen=True):
    """What becomes of an occurrence that is more than a minute late when the owner gets to it.

    Attributes:
        window_s: how late it may still run, seconds; exactly as late as this is not too late.
        policy: of those that may, `latest` runs the newest unless a newer one is due in time, `all` runs them oldest
            first, `none` runs none.
        limit: for `all`: the newest so many run.
    """

    window_s: Annotated[int, Meta(ge=1)] = 3_600
    policy: Literal["latest", "all", "none"] = "latest"
    limit: Annotated[int, Meta(ge=1)] = 100


class NamedDates(Struct, frozen=True):
    """A calendar that several schedules share, as it stood when this one was applied.

    Attributes:
        dates: `2026-12-25` and `2026-12-24..2027-01-01`, as written.
    """

    name: str
    dates: tuple[str, ...]


class ScheduleSpec(Struct, frozen=True):
    """A schedule as its file states it.

    Attributes:
        schedule_id: UUIDv7 drawn by the owner's shell; used only if the name was never seen.
        overlap: what becomes of an instant while a run of an earlier batch holds the slot.
        on_unknown: of no account for a webhook; neither are `overlap`, `catch_up` and what goes with them.
        retention_s: for how long terminal runs are kept, seconds.
        keep: how many terminal planned runs are kept, the newest ones; None for as many as `retention_s` keeps.
        deadline_s: until when a webhook's delivery is tried, seconds after its instant.
        start_ms: nothing is planned before this instant.
        end_ms: nothing is planned after this instant.
        max_runs: planned occurrences that become runs, since the schedule was created or revived; None for no limit.
        exclude: when it does not run, as written (`fencepost.runner.calendar.exclusions.entry`).
        calendars: the calendars that `exclude` names.
        jitter_ms: by how much a start may be delayed, milliseconds.
        max_concurrent: for overlap `allow`: more runs than this are never open at once.
        queue_limit: for overlap `queue_all`: how many runs may wait in line.
        expect_s: how long after a success the next one is overdue, seconds; None for never.
        shadow: what it plans is put on record and never runs: another scheduler runs it.
    """

    namespace: str
    name: str
    schedule_id: str
    trigger: TriggerSpec
    timezone: str
    overlap: Overlap
    pool: str
    on_unknown: Literal["hold", "prove", "release"]
    retry: Retry
    target: Target
    retention_s: Annotated[int, Meta(ge=1)] = DEFAULT_RETENTION_S
    keep: Annotated[int, Meta(ge=1)] | None = None
    deadline_s: Annotated[int, Meta(ge=1)] = DEFAULT_DEADLINE_S
    start_ms: int | None = None
    end_ms: int | None = None
    max_runs: Annotated[int, Meta(ge=1)] | None = None
    dst_gap: Literal["next", "skip"] = "next"
    dst_fold: Literal["first", "last", "both"] = "first"
    exclude: tuple[str, ...] = ()
    calendars: tuple[NamedDates, ...] = ()
    catch_up: CatchUp = CatchUp()
    jitter_ms: Annotated[int, Meta(ge=0)] = 0
    max_concurrent: Annotated[int, Meta(ge=1)] | None = None
    queue_limit: Annotated[int, Meta(ge=1)] = 100
    expect_s: Annotated[int, Meta(ge=1)] | None = None
    shadow: bool = False


class PoolSpec(Struct, frozen=True):
    """A pool's name and its limit on concurrent attempts."""

    name: str
    limit: Annotated[int, Meta(ge=0)]


class EndpointSpec(Struct, frozen=True):
    """An endpoint as its file states it.

    Attributes:
        spec: what a claim tells its worker.
        places: how many tries of it may be under way at once.
    """

    namespace: str
    name: str
    spec: Endpoint
    places: Annotated[int, Meta(ge=1)]


class Missed(Struct, frozen=True):
    """Neighbouring planned instants that policy decided not to run, as one range (first == last for one)."""

    first_ms: int
    last_ms: int
    count: int
    reason: Literal["missed_window", "restored", "frozen", "dst_gap", "excluded", "shadow"]


def needs_of(target: Target) -> str | None:
    """Return what a worker must have to launch a target: the task of that name, `REMOTE`, or None for a command.

    What a webhook takes its endpoint says.
    """
    match target:
        case CommandTarget():
            return None
        case TaskTarget():
            return target.task
        case RemoteTarget():
            return REMOTE
        case WebhookTarget():
            return None


def kind_needed(needs: str | None, endpoint: str | None) -> Kind:
    """Return the kind of work of a run, from what its worker must have (`needs_of`) and where a delivery goes."""
    if endpoint is not None:
        return "webhook"
    if needs is None:
        return "command"
    return "remote" if needs == REMOTE else "task"


def window_ms(spec: ScheduleSpec) -> int:
    """Return how late an occurrence may still be launched for the first time, milliseconds; exactly as late still may.

    It is the catch-up window, or a delivery's deadline, but never less than the lateness that is no catch-up.
    """
    window_s = spec.deadline_s if isinstance(spec.target, WebhookTarget) else spec.catch_up.window_s
    return max(window_s * 1000, LATENESS_MS)


def changed_keys(old: ScheduleSpec, new: ScheduleSpec) -> list[str]:
    """Return the keys of which two definitions differ, in the words of a schedule file."""
    keys = [key for key in new.__struct_fields__ if getattr(new, key) != getattr(old, key)]
    return [_CALLED.get(key, key) for key in keys if key != "schedule_id"]
