"""Validates an apply request, and builds its operation or its dry-run result."""

import dataclasses
import sqlite3
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.definitions import ApplyBody, EndpointBody, NotifyBody, PreviewForm
from fencepost.runner.calendar import BadExpression, check_timing, timing_of
from fencepost.runner.checkpoint.apply import dependencies, quota
from fencepost.runner.checkpoint.apply.new_runs import first_watermark
from fencepost.runner.checkpoint.apply.schedules import ALREADY_RAN, check_repeated_one_shot
from fencepost.runner.checkpoint.apply.target_scope import OUT_OF_SCOPE, ScopeCheck
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Endpoint, Head, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.permissions import require_access
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.api.request_kinds import Change, DiagnoseTarget, NewId, Read, Steps
from fencepost.runner.management.definitions.endpoint import endpoint_spec
from fencepost.runner.management.definitions.notify import rule_spec
from fencepost.runner.management.definitions.policies import MAX_INTEGER, InvalidDefinition
from fencepost.runner.management.definitions.schedule import command_warning, spec_of
from fencepost.runner.management.definitions.triggers import BadCalendar, Calendars
from fencepost.runner.management.forms.blocked import describe_missing_worker
from fencepost.runner.management.forms.refusal_text import explain_refusal
from fencepost.runner.params import default_target, has_required_params
from fencepost.runner.schedule_spec import (
    After,
    AnyOf,
    At,
    EndpointSpec,
    Manual,
    OnNews,
    PoolSpec,
    ScheduleSpec,
    changed_keys,
    max_lateness_ms,
)


class InvalidItem(Exception):
    """An invalid definition in an apply request. Its message is `ITEM: WHY.`, for a 422."""

    def __init__(self, item: str, why: str) -> None:
        super().__init__(f"{item}: {why}.")


@dataclass(frozen=True, slots=True)
class Definitions:
    """The validated definitions of an apply. Schedules have no id yet.

    Attributes:
        bounded: as in `Apply`, and so is `force`.
    """

    pools: tuple[PoolSpec, ...]
    schedules: tuple[ScheduleSpec, ...]
    endpoints: tuple[EndpointSpec, ...]
    bounded: bool = False
    force: bool | UnsetType = UNSET

    def build_op(self, operation: Operation, new_id: NewId) -> Apply:
        """Build the `Apply` of the pools, schedules and endpoints. Each schedule gets a fresh ID, used only if new."""
        schedules = tuple(replace(each, schedule_id=new_id()) for each in self.schedules)
        return Apply(operation, self.pools, schedules, self.endpoints, self.bounded, force=self.force)


def check_request(body: ApplyBody, principal: Principal) -> None:
    """Check an apply's permissions, and reject an empty body, duplicate names and excessive pool limits.

    Raises:
        Problem: 403 or 422, naming the first invalid item.
    """
    schedules, endpoints = (
        [(each.namespace, each.name) for each in group] for group in (body.schedules, body.endpoints)
    )
    rules = [(each.storage_namespace, each.name) for each in body.notify]
    if principal.namespaces is not None and (body.pools or any(each.namespace in {None, "*"} for each in body.notify)):
        detail = 'Pools, cluster rules and rules with namespace = "*" require a credential for all namespaces.'
        raise Problem(403, "Forbidden", detail, "not_done")
    if principal.targets is not None and (body.endpoints or body.notify):
        raise refusal_problem(OUT_OF_SCOPE, {"violation": "operation"})
    for namespace, _ in (*schedules, *endpoints, *rules):
        require_access(principal, namespace)
    try:
        _require_not_empty(body)
        _require_unique("pool", [pool.name for pool in body.pools])
        _require_unique("schedule or rule", list(map("/".join, (*schedules, *rules))))
        _require_unique("endpoint", list(map("/".join, endpoints)))
        for pool in body.pools:
            _require_at_most_max(f"pool {pool.name}", "limit", pool.limit)
    except InvalidItem as invalid:
        raise _as_problem(invalid) from invalid


def preview(
    _: sqlite3.Connection, body: ApplyBody, *, bounded: bool, force: bool = False, targets: Sequence[str] | None = None
) -> Steps[Read]:
    """Validate the definitions, yielding between them; return the read that lists what an apply would change.

    `targets` are the caller's target patterns, if any. `bounded` and `force` are as in `prepare`.

    Raises:
        Problem: 422 for an invalid definition, an unknown pool or a schedule with no future run; 409 over quota. The
            real apply may refuse more, because it uses a later time.
    """
    definitions = yield from _validate(body, bounded=bounded, force=force)
    return Read(partial(_preview, definitions=definitions, targets=targets), needs_diagnosis=True, needs_clock=True)


def prepare(_: sqlite3.Connection, body: ApplyBody, *, bounded: bool, force: bool = False) -> Steps[Read]:
    """Validate the definitions, yielding between them; return the read that builds the apply's `Change`.

    Args:
        bounded: enforce namespace quotas.
        force: allow a past `at` that would repeat a run.

    Raises:
        Problem: 422 for the first schedule that is invalid or has no future run.
    """
    definitions = yield from _validate(body, bounded=bounded, force=force)
    return Read(partial(_prepare, definitions=definitions), needs_diagnosis=True, needs_clock=True)


def empty_op(operation: Operation, _: NewId) -> Apply:
    """Return an empty operation for a retry, which gets the stored result of its key."""
    return Apply(operation, (), ())


def _validate(body: ApplyBody, *, bounded: bool, force: bool = False) -> Steps[Definitions]:
    """Validate and convert each definition, yielding regularly; raise a 422 for the first invalid one.

    Notification rules become schedules. `bounded` and `force` are only copied into the result.
    """
    calendars = Calendars()
    found: list[ScheduleSpec] = []
    for i, calendar in enumerate(body.calendars):
        try:
            calendars.add(i, calendar)
        except BadCalendar as error:
            raise _as_problem(
                InvalidItem(f"calendar {calendar.name}", _with_key_path(error.keys, str(error)))
            ) from error
        yield
    for each in body.schedules:
        try:
            found.append(spec_of(each, calendars, ""))
        except InvalidDefinition as error:
            title = f"schedule {each.namespace}/{each.name}"
            raise _as_problem(InvalidItem(title, _with_key_path(error.keys, str(error)))) from error
        yield
    found += map(_rule_spec, body.notify)
    endpoints = tuple(map(_endpoint_spec, body.endpoints))
    return Definitions(
        tuple(PoolSpec(each.name, each.limit) for each in body.pools), tuple(found), endpoints, bounded, force or UNSET
    )


def _endpoint_spec(body: EndpointBody) -> EndpointSpec:
    """Convert an endpoint body to its spec, raising a `Problem` that names the invalid key."""
    try:
        return endpoint_spec(body)
    except InvalidDefinition as error:
        raise _as_problem(
            InvalidItem(f"endpoint {body.namespace}/{body.name}", _with_key_path(error.keys, str(error)))
        ) from error


def _rule_spec(body: NotifyBody) -> ScheduleSpec:
    """Convert a notification rule body to its spec, raising a `Problem` that names the invalid key."""
    try:
        return rule_spec(body)
    except InvalidDefinition as error:
        raise _as_problem(
            InvalidItem(f"notify {body.storage_namespace}/{body.name}", _with_key_path(error.keys, str(error)))
        ) from error


def _preview(
    db: sqlite3.Connection,
    definitions: Definitions,
    targets: Sequence[str] | None,
    diagnose: DiagnoseTarget,
    now_ms: int,
) -> Steps[PreviewForm]:
    """Check scope, dependencies, quotas and repeated occurrences, raising `Problem`; return the dry run's steps."""
    if targets is not None and (forbidden := ScopeCheck(db, targets).check_definitions(definitions.schedules)):
        raise refusal_problem(OUT_OF_SCOPE, forbidden.detail)
    rows = _stored_schedules(db, definitions)
    error = dependencies.find_invalid_dependency(db, zip(definitions.schedules, rows, strict=True))
    if error is not None:
        raise _as_problem(InvalidItem(f"schedule {error[1]}", str(explain_refusal(error[0], {}))))
    limits, head = queries.pool_limits(db), queries.head(db)
    stored_endpoints = {(each.namespace, each.name): each for each in queries.endpoints(db)}
    if definitions.bounded:
        deltas = [quota.schedule_usage_delta(spec, row) for spec, row in zip(definitions.schedules, rows, strict=True)]
        deltas += [
            quota.endpoint_usage_delta(each, stored_endpoints.get((each.namespace, each.name)))
            for each in definitions.endpoints
        ]
        over_quota = quota.check_quota(db, deltas)
        if over_quota is not None:
            raise refusal_problem(quota.NAMESPACE_FULL, over_quota.detail)
    past, repeated = _check_past_times(db, definitions, rows, now_ms)
    if repeated is not None:
        raise refusal_problem(ALREADY_RAN, repeated.detail)
    return _build_preview(
        definitions, limits, head, rows, stored_endpoints, _check_targets(definitions, rows, diagnose) + past
    )


def _prepare(db: sqlite3.Connection, definitions: Definitions, diagnose: DiagnoseTarget, now_ms: int) -> Steps[Change]:
    """Read the stored schedules and return a generator to build the apply change with its warnings.

    If a past `at` would repeat a run, `force` is set to False so that the state machine refuses the change.
    """
    rows = _stored_schedules(db, definitions)
    past, repeated = _check_past_times(db, definitions, rows, now_ms)
    if repeated is not None:
        # The state machine refuses it. Setting the field keeps it from cluster version 1, which would not.
        definitions = dataclasses.replace(definitions, force=False)
    return _build_change(definitions, queries.head(db), rows, _check_targets(definitions, rows, diagnose) + past)


def _check_past_times(
    db: sqlite3.Connection, definitions: Definitions, rows: Sequence[Schedule | None], now_ms: int
) -> tuple[list[str], OpResult | None]:
    """Return a warning for each schedule with a new past `at`, and the refusal if one repeats a run.

    The refusal is for the first such schedule, and is None if `definitions.force` is set.
    """
    head, warnings, repeated = queries.head(db), list[str](), None
    head = replace(head, now_ms=max(head.now_ms, now_ms))
    for spec, row in zip(definitions.schedules, rows, strict=True):
        if past := first_watermark.new_past_times(spec, row, head):
            times = format_timestamp(past[0]) + (f" (and {len(past) - 1} more)" if past[1:] else "")
            effect = "so it is due immediately"
            if row is not None and row.deleted_ms is None and not row.enabled:
                effect = "and the schedule is disabled; to run it, use `enable --catch-up`"
            warnings.append(f"{spec.namespace}/{spec.name}: at {times} is in the past, {effect}")
            if repeated is None and not definitions.force:
                repeated = check_repeated_one_shot(db, head, spec, row, bounded=definitions.bounded)
    return warnings, repeated


def _check_targets(definitions: Definitions, rows: Sequence[Schedule | None], diagnose: DiagnoseTarget) -> list[str]:
    """Return warnings about targets that workers cannot run now, and about shell syntax in `command.argv`.

    Raises:
        Problem: 422 if every worker with the task rejects the arguments of a new or changed schedule.
    """
    diagnoses = (
        (spec, None if has_required_params(spec) else diagnose(default_target(spec), spec.pool, spec.namespace))
        for spec in definitions.schedules
    )
    found = [(spec, row, problem) for row, (spec, problem) in zip(rows, diagnoses, strict=True) if problem is not None]
    for spec, row, problem in found:
        if problem.refused and _preview_category(spec, row) != "unchanged":
            message = f"call: {problem.message}; first deploy a worker that accepts these arguments"
            raise _as_problem(InvalidItem(_schedule_label(spec), message))
    return [
        f"{spec.namespace}/{spec.name}: {describe_missing_worker(problem) if problem.waits else problem.message}"
        for spec, _, problem in found
    ] + [*filter(None, map(command_warning, definitions.schedules))]


def _build_preview(
    definitions: Definitions,
    limits: dict[str, int],
    head: Head,
    rows: Sequence[Schedule | None],
    stored_endpoints: Mapping[tuple[str, str], Endpoint],
    warnings: list[str],
) -> Steps[PreviewForm]:
    """Classify what an apply would change; raise `Problem` for an unknown pool or endpoint, or no future run."""
    known = limits.keys() | {pool.name for pool in definitions.pools}
    by_category: dict[str, list[str]] = {"creates": [], "changes": [], "revives": [], "unchanged": []}
    differences: dict[str, list[str]] = {}
    for spec, row in zip(definitions.schedules, rows, strict=True):
        title = _schedule_label(spec)
        if spec.pool not in known:
            hint = f"add a [[pool]] or use one of: {', '.join(sorted(known))}"
            raise _as_problem(InvalidItem(title, f"pool {spec.pool!r} is unknown; {hint}"))
        _require_endpoint(spec, {*stored_endpoints, *((each.namespace, each.name) for each in definitions.endpoints)})
        if first_watermark.all_times_passed(spec, row, head):
            raise _as_problem(InvalidItem(title, str(explain_refusal(first_watermark.AT_HAS_PASSED, {}))))
        _require_future_run(spec, row, head)
        outcome, name = _preview_category(spec, row), f"{spec.namespace}/{spec.name}"
        by_category[outcome].append(name)
        if row is not None and outcome == "changes":
            differences[name] = changed_keys(row.spec, spec)
        yield
    pools = [pool.name for pool in definitions.pools if limits.get(pool.name) != pool.limit]
    new = [
        f"{each.namespace}/{each.name}"
        for each in definitions.endpoints
        if (each.namespace, each.name) not in stored_endpoints
    ]
    return PreviewForm(
        creates=by_category["creates"],
        changes=by_category["changes"],
        differences=differences,
        revives=by_category["revives"],
        unchanged=by_category["unchanged"],
        pools=pools,
        new_pools=[name for name in pools if name not in limits],
        endpoints=[
            f"{each.namespace}/{each.name}"
            for each in definitions.endpoints
            if _endpoint_changed(each, stored_endpoints)
        ],
        new_endpoints=new,
        warnings=warnings,
    )


def _endpoint_changed(spec: EndpointSpec, stored_endpoints: Mapping[tuple[str, str], Endpoint]) -> bool:
    """Return whether an endpoint is new, or its settings or concurrency limit differ from the stored ones."""
    row = stored_endpoints.get((spec.namespace, spec.name))
    return row is None or (row.spec, row.places) != (spec.spec, spec.places)


def _require_endpoint(spec: ScheduleSpec, known: Collection[tuple[str, str]]) -> None:
    """Raise a 422 if a schedule's target names an unknown endpoint."""
    if spec.endpoint is not None and (spec.namespace, spec.endpoint) not in known:
        hint = ", ".join(sorted(name for namespace, name in known if namespace == spec.namespace)) or "none yet"
        message = f"endpoint {spec.endpoint!r} is unknown; add an [[endpoint]] or use one of {spec.namespace}: {hint}"
        raise _as_problem(InvalidItem(_schedule_label(spec), message))


def _build_change(
    definitions: Definitions, head: Head, rows: Sequence[Schedule | None], warnings: Sequence[str]
) -> Steps[Change]:
    """Require a future run of each schedule, yielding between them, and return the change to submit."""
    for spec, row in zip(definitions.schedules, rows, strict=True):
        _require_future_run(spec, row, head)
        yield
    return Change(definitions.build_op, {"warnings": warnings} if warnings else {})


def _require_future_run(spec: ScheduleSpec, row: Schedule | None, head: Head) -> None:
    """Raise a 422 if a new or changed time-based schedule has no occurrence left to run."""
    if _preview_category(spec, row) == "unchanged" or isinstance(spec.trigger, After | Manual | OnNews):
        return
    # Past `at` times still run within the catch-up window.
    parts = spec.trigger.triggers if isinstance(spec.trigger, AnyOf) else (spec.trigger,)
    after_ms = head.now_ms - (max_lateness_ms(spec) + 1 if any(isinstance(part, At) for part in parts) else 0)
    anchor_ms = first_watermark.planning_start(spec, row, head, Feature.EDIT_KEEPS_PLANNING.since).anchor_ms
    try:
        check_timing(timing_of(spec, anchor_ms, head.now_ms), after_ms)
    except BadExpression as error:
        raise _as_problem(InvalidItem(_schedule_label(spec), str(error))) from error


def _preview_category(spec: ScheduleSpec, row: Schedule | None) -> str:
    """Return the preview category of `spec`: "creates", "revives", "changes" or "unchanged"."""
    if row is None:
        return "creates"
    if row.deleted_ms is not None:
        return "revives"
    return "changes" if changed_keys(row.spec, spec) else "unchanged"


def _stored_schedules(db: sqlite3.Connection, definitions: Definitions) -> list[Schedule | None]:
    """Return the stored row, or None, for each schedule in `definitions`, in order."""
    return [queries.schedule_named(db, each.namespace, each.name) for each in definitions.schedules]


def _schedule_label(spec: ScheduleSpec) -> str:
    """Return `schedule NAMESPACE/NAME`, for error messages."""
    return f"schedule {spec.namespace}/{spec.name}"


def _as_problem(invalid: InvalidItem) -> Problem:
    """Convert an invalid definition to a 422 Problem."""
    return Problem(422, "Unprocessable Content", str(invalid), "not_done")


def _require_not_empty(body: ApplyBody) -> None:
    """Raise InvalidItem unless the body has a pool, schedule, endpoint or notification rule."""
    if not (body.pools or body.schedules or body.endpoints or body.notify):
        raise InvalidItem("the body", "is empty; add at least one schedule, notify, endpoint or pool")


def _require_unique(kind: str, names: Sequence[str]) -> None:
    """Raise `InvalidItem` for the first duplicate name; `kind` labels it in the message."""
    seen: set[str] = set()
    for name in names:
        if name in seen:
            raise InvalidItem(f"{kind} {name}", "is defined twice in one apply; remove or rename one")
        seen.add(name)


def _require_at_most_max(item: str, key: str, value: int) -> None:
    """Raise `InvalidItem` if `value` exceeds `MAX_INTEGER`."""
    if value > MAX_INTEGER:
        raise InvalidItem(item, f"{key} {value} is too large; the maximum is {MAX_INTEGER}")


def _with_key_path(keys: Sequence[str | int], message: str) -> str:
    """Prefix a message with its key path, unless it already starts with it."""
    path = "".join(f"[{key}]" if isinstance(key, int) else f".{key}" for key in keys).removeprefix(".")
    return message if not path or message.startswith(f"{path} ") else f"{path}: {message}"
