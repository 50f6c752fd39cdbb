"""The checks of `fencepost validate` that follow loading: dependencies, references and next occurrences."""

from collections.abc import Generator, Iterator, Mapping, Sequence
from datetime import datetime
from functools import cache
from graphlib import CycleError, TopologicalSorter
from typing import Final, cast

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from fencepost.errors import InputError
from fencepost.models.definitions import ApplyBody
from fencepost.models.once import Per
from fencepost.models.schedules import ShiftFields
from fencepost.runner.calendar import BadExpression, Occurrence, Timing, check_timing, next_run, occurrences, timing_of
from fencepost.runner.calendar.cron.wall import DAY_S
from fencepost.runner.calendar.due_twice import DueTwice, find_due_twice
from fencepost.runner.calendar.local_clock import format_local_time
from fencepost.runner.calendar.shifting import moved_ms
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.definitions.notes.schedule import collect_notes
from fencepost.runner.management.definitions.notify import rule_spec
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.required import is_required_by_default
from fencepost.runner.management.definitions.schedule import calendar_warnings, spec_of, target_warning
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.runner.management.forms.due_times import without_skips
from fencepost.runner.planning.shift.moves import Placed, place
from fencepost.runner.schedule_spec import After, Every, FullName, Manual, Moves, ScheduleSpec, counts_from_apply
from fencepost.schedules.frequency import describe_frequency
from fencepost.worker.protocol.kinds import endpoint_of

_SHORTEST_DAYS: Final[Mapping[Per, int]] = {"day": 1, "week": 7, "month": 28, "quarter": 90, "year": 365}


class NextOccurrence(ShiftFields, frozen=True):
    """When a schedule would first be due if it were created now, before jitter.

    Attributes:
        at: in UTC; None if the schedule has no future occurrence, or runs `after` another.
        local: the same time in the schedule's time zone.
        frequency: how often it runs from then on, such as "5 times a week".
        required: whether it is; None if that depends on an upstream schedule that these files do not define.
        required_is_declared: False if the default applies.
    """

    schedule: str
    at: str | None = None
    local: str | None = None
    after: str | None = None
    manual: bool | UnsetType = UNSET
    frequency: str | UnsetType = UNSET
    required: bool | None = None
    required_is_declared: bool = False


class Report(Struct, frozen=True):
    """The result for valid files. Warnings cover likely mistakes and conditions that only a cluster can check."""

    schedules: list[NextOccurrence]
    warnings: list[str]


def validate(body: ApplyBody, now_ms: int) -> tuple[Report, list[str]]:
    """Check loaded files without a cluster; return the report, and the notes on the definitions.

    Raises:
        InputError: dependencies form a cycle, a schedule could never run, `once` is misused, or the files are too large together.
    """
    calendars = Calendars.of(body.calendars)
    try:
        specs = [spec_of(each, calendars, "") for each in body.schedules]
    except InvalidDefinition as error:
        raise InputError(str(error)) from error
    by_name = {spec.full_name: spec for spec in specs}
    rows = [_with_required(_next_occurrence(spec, now_ms), spec, by_name) for spec in specs]
    _check_cycles(rows)
    check_once(specs, now_ms)
    expired = [f"{row.schedule} has no future occurrence" for row in rows if not (row.at or row.after or row.manual)]
    undefined = [
        f"{name} is not defined in these files; it must exist in the cluster" for name in _undefined_references(body)
    ]
    warnings = [*expired, *calendar_warnings(specs, now_ms), *filter(None, map(target_warning, specs)), *undefined]
    return Report(rows, warnings), _definition_notes(body, specs, now_ms)


def _definition_notes(body: ApplyBody, specs: Sequence[ScheduleSpec], now_ms: int) -> list[str]:
    """Return the notes that a cluster without schedules would give on valid definitions."""
    steps = collect_notes([*specs, *map(rule_spec, body.notify)], {}, now_ms, [each.name for each in body.calendars])
    return _finish(steps)


def _finish[T](steps: Generator[None, object, T]) -> T:
    """Run at once a search that the owner runs in steps."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        return cast("T", end.value)


def _with_required(row: NextOccurrence, spec: ScheduleSpec, by_name: Mapping[FullName, ScheduleSpec]) -> NextOccurrence:
    if spec.required is UNSET:
        return replace(row, required=is_required_by_default(spec, by_name.get))
    return replace(row, required=spec.required, required_is_declared=True)


def _next_occurrence(spec: ScheduleSpec, now_ms: int) -> NextOccurrence:
    """Return a schedule's next time or its dependency, if any; raise `InputError` if its trigger can never match."""
    name = f"{spec.namespace}/{spec.name}"
    if isinstance(spec.trigger, Manual):
        return NextOccurrence(name, manual=True)
    if isinstance(spec.trigger, After):
        return NextOccurrence(name, after=f"{spec.namespace}/{spec.trigger.schedule}")
    timing = timing_of(spec, now_ms // 1000 * 1000)
    if upcoming := _first_run(timing, now_ms):
        local = format_local_time(upcoming.at_ms, timing.zone)
        since = datetime.fromtimestamp(max(now_ms, spec.start_ms or 0) // 1000, timing.zone).date()
        row = NextOccurrence(name, format_timestamp(upcoming.at_ms), local, frequency=describe_frequency(spec, since))
        if upcoming.due_ms == upcoming.at_ms:
            return row
        shifted_local = format_local_time(upcoming.due_ms, timing.zone)
        return replace(row, shifted_to=format_timestamp(upcoming.due_ms), shifted_local=shifted_local)
    if timing.is_within_end(now_ms):  # a finished schedule stays valid, or files would start to fail as they age
        try:
            check_timing(timing, now_ms)
        except BadExpression as error:
            if next_run(timing_of(spec, 0), 0) is None:
                raise InputError(f"schedule {name}: {error}") from error
    return NextOccurrence(name)


def _first_run(timing: Timing, now_ms: int) -> Placed | None:
    """Return the first occurrence that a schedule runs if it is created now."""
    if timing.shift is None:
        found = next_run(timing, now_ms)
        return None if found is None else Placed(found.at_ms, found.at_ms)

    def place_new(occurrence: Occurrence) -> Placed:
        # A new schedule moves nothing into the past.
        is_unmoved = (moved_ms(timing, occurrence.at_ms) or occurrence.at_ms) <= now_ms
        return place(timing, Moves(unmoved_until_ms=occurrence.at_ms if is_unmoved else 0), occurrence)

    return next(without_skips(map(place_new, occurrences(timing, now_ms))), None)


def _check_cycles(rows: Sequence[NextOccurrence]) -> None:
    """Raise InputError if the schedules' `after` dependencies form a cycle."""
    try:
        TopologicalSorter({row.schedule: [row.after] for row in rows if row.after}).prepare()
    except CycleError as error:
        cycle = " after ".join(reversed(error.args[1]))
        raise InputError(f"dependency cycle: {cycle}; give one of them a cron, every or at instead") from error


def _undefined_references(body: ApplyBody) -> list[str]:
    """Return the pools, schedules and endpoints that `body` refers to but does not define."""
    defined = {
        "pool default",
        *(f"pool {each.name}" for each in body.pools),
        *(f"schedule {each.namespace}/{each.name}" for each in body.schedules),
        *(f"endpoint {each.namespace}/{each.name}" for each in body.endpoints),
    }
    return sorted(set(_references(body)) - defined)


def _references(body: ApplyBody) -> Iterator[str]:
    """Yield "KIND NAME" for each pool, schedule and endpoint that a schedule or rule refers to."""
    for schedule in body.schedules:
        yield f"pool {schedule.pool}"
        if schedule.after:
            yield f"schedule {schedule.namespace}/{schedule.after}"
        for endpoint in filter(None, map(endpoint_of, schedule.targets)):
            yield f"endpoint {schedule.namespace}/{endpoint}"
    for rule in body.notify:
        yield f"pool {rule.pool}"
        if rule.endpoint:
            yield f"endpoint {rule.storage_namespace}/{rule.endpoint.rpartition('/')[2]}"


def check_once(specs: Sequence[ScheduleSpec], now_ms: int) -> None:
    """Raise `InputError` for a shared `id`, or a schedule that is due twice in a period. `after` must have no cycle."""
    declared = {spec.full_name: spec for spec in specs}
    owners: dict[tuple[str, str], ScheduleSpec] = {}
    search = cache(_find_due_twice)  # for this call only
    for spec in specs:
        if not spec.once:
            continue
        owner = owners.setdefault((spec.namespace, spec.once.id), spec)
        if owner is not spec:
            raise InputError(
                f'schedule {spec.qualified_name}: {owner.qualified_name} has the same `once` id, "{spec.once.id}";'
                " give each its own id"
            )
        root = _root_of(spec, declared)
        if root is not None and (found := search(timing_of(root, now_ms // 1000 * 1000), spec.once.per, now_ms)):
            upstream = None if root is spec else root.qualified_name
            raise InputError(f"schedule {spec.qualified_name}: {found.describe(upstream)}")


def _root_of(spec: ScheduleSpec, declared: Mapping[FullName, ScheduleSpec]) -> ScheduleSpec | None:
    if not isinstance(spec.trigger, After):
        return spec
    upstream = declared.get((spec.namespace, spec.trigger.schedule))
    return None if upstream is None else _root_of(upstream, declared)


def _find_due_twice(timing: Timing, per: Per, now_ms: int) -> DueTwice | None:
    is_too_short = isinstance(timing.trigger, Every) and timing.trigger.interval_s < _SHORTEST_DAYS[per] * DAY_S
    if counts_from_apply(timing.trigger) and not is_too_short:
        return None  # the answer depends on when it was applied
    return _finish(find_due_twice(timing, per, now_ms))
