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
from fencepost.runner.checkpoint.apply import after, quota
from fencepost.runner.checkpoint.apply.new_runs import first_watermark
from fencepost.runner.checkpoint.apply.schedules import ALREADY_RAN, repeated_one_shot
from fencepost.runner.checkpoint.apply.target_scope import OUT_OF_SCOPE, ScopeCheck
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.ops.versions import OCCURRENCE_RULES
from fencepost.runner.checkpoint.records import Endpoint, Head, Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import instant_text
from fencepost.runner.management.api.permissions import require_access
from fencepost.runner.management.api.replies import refusal
from fencepost.runner.management.api.request_kinds import Calls, Change, DrawId, Read, Steps
from fencepost.runner.management.definitions.endpoint import endpoint_of
from fencepost.runner.management.definitions.notify import rule_of
from fencepost.runner.management.definitions.policies import MOST, BadPolicy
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
    window_ms,
)
from fencepost.worker.protocol import RemoteTarget, WebhookTarget


class InvalidItem(Exception):
    """An invalid item in the request body."""

    def __init__(self, thing: str, why: str) -> None:
        super().__init__(f"{thing}: {why}.")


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

    def op(self, operation: Operation, draw_id: DrawId) -> Apply:
        """Build the operation. Each schedule gets a fresh id, used only if its name is new."""
        schedules = tuple(replace(each, schedule_id=draw_id()) for each in self.schedules)
        return Apply(operation, self.pools, schedules, self.endpoints, self.bounded, force=self.force)


def check(body: ApplyBody, principal: Principal) -> None:
    """Check an apply's permissions, duplicate names and pool limits.

    Raises:
        Problem: 403 or 422, naming the first invalid item.
    """
    schedules, endpoints = (
        [(each.namespace, each.name) for each in group] for group in (body.schedules, body.endpoints)
    )
    rules = [(each.home, each.name) for each in body.notify]
    if principal.namespaces is not None and (body.pools or any(each.namespace in {None, "*"} for each in body.notify)):
        detail = 'Pools, cluster rules and rules with namespace = "*" require a credential for all namespaces.'
        raise Problem(403, "Forbidden", detail, "not_done")
    if principal.targets is not None and (body.endpoints or body.notify):
        raise refusal(OUT_OF_SCOPE, {"violation": "operation"})
    for namespace, _ in (*schedules, *endpoints, *rules):
        require_access(principal, namespace)
    try:
        _require_not_empty(body)
        _require_unique("pool", [pool.name for pool in body.pools])
        _require_unique("schedule or rule", list(map("/".join, (*schedules, *rules))))
        _require_unique("endpoint", list(map("/".join, endpoints)))
        for pool in body.pools:
            _require_in_range(f"pool {pool.name}", "limit", pool.limit)
    except InvalidItem as unusable:
        raise _problem(unusable) from unusable


def preview(
    _: sqlite3.Connection, body: ApplyBody, *, bounded: bool, force: bool = False, targets: Sequence[str] | None = None
) -> Steps[Read]:
    """Compute the `PreviewForm` of a dry run, in steps. `targets` are the caller's target patterns, if any.

    Raises:
        Problem: 422 for an invalid definition, an unknown pool or a schedule with no future run; 409 over quota. The
            real apply may refuse more, because it uses a later time.
    """
    what = yield from _validate(body, bounded=bounded, force=force)
    return Read(partial(_preview, what=what, targets=targets), of_calls=True, of_clock=True)


def prepare(_: sqlite3.Connection, body: ApplyBody, *, bounded: bool, force: bool = False) -> Steps[Read]:
    """Validate each definition and build the `Change`, in steps.

    Args:
        bounded: as in `Apply`.

    Raises:
        Problem: 422 for the first schedule that is invalid or has no future run.
    """
    what = yield from _validate(body, bounded=bounded, force=force)
    return Read(partial(_prepare, what=what), of_calls=True, of_clock=True)


def empty_op(operation: Operation, _: DrawId) -> Apply:
    """Return an empty operation for a retry, which gets the stored result of its key."""
    return Apply(operation, (), ())


def _validate(body: ApplyBody, *, bounded: bool, force: bool = False) -> Steps[Definitions]:
    """Validate and convert each definition, in steps; raise a 422 for the first invalid one."""
    calendars = Calendars()
    found: list[ScheduleSpec] = []
    for i, calendar in enumerate(body.calendars):
        try:
            calendars.add(i, calendar)
        except BadCalendar as fault:
            raise _problem(InvalidItem(f"calendar {calendar.name}", _with_key_path(fault.keys, str(fault)))) from fault
        yield
    for each in body.schedules:
        try:
            found.append(spec_of(each, calendars, ""))
        except BadPolicy as fault:
            title = f"schedule {each.namespace}/{each.name}"
            raise _problem(InvalidItem(title, _with_key_path(fault.keys, str(fault)))) from fault
        yield
    found += map(_rule, body.notify)
    endpoints = tuple(map(_endpoint, body.endpoints))
    return Definitions(
        tuple(PoolSpec(each.name, each.limit) for each in body.pools), tuple(found), endpoints, bounded, force or UNSET
    )


def _endpoint(body: EndpointBody) -> EndpointSpec:
    """Convert an endpoint body to its spec, raising a `Problem` that names the invalid key."""
    try:
        return endpoint_of(body)
    except BadPolicy as fault:
        raise _problem(
            InvalidItem(f"endpoint {body.namespace}/{body.name}", _with_key_path(fault.keys, str(fault)))
        ) from fault


def _rule(body: NotifyBody) -> ScheduleSpec:
    """Convert a notification rule body to its spec, raising a `Problem` that names the invalid key."""
    try:
        return rule_of(body)
    except BadPolicy as fault:
        raise _problem(
            InvalidItem(f"notify {body.home}/{body.name}", _with_key_path(fault.keys, str(fault)))
        ) from fault


def _preview(
    db: sqlite3.Connection, what: Definitions, targets: Sequence[str] | None, calls: Calls, now_ms: int
) -> Steps[PreviewForm]:
    """Check scope, dependencies, quotas and repeated occurrences, raising `Problem`; return the dry run's steps."""
    if targets is not None and (forbidden := ScopeCheck(db, targets).check_definitions(what.schedules)):
        raise refusal(OUT_OF_SCOPE, forbidden.detail)
    rows = _stored_schedules(db, what)
    fault = after.find_invalid_dependency(db, zip(what.schedules, rows, strict=True))
    if fault is not None:
        raise _problem(InvalidItem(f"schedule {fault[1]}", str(explain_refusal(fault[0], {}))))
    limits, head = queries.pool_limits(db), queries.head(db)
    sent_to = {(each.namespace, each.name): each for each in queries.endpoints(db)}
    if what.bounded:
        growths = [quota.schedule_growth(spec, row) for spec, row in zip(what.schedules, rows, strict=True)]
        growths += [quota.endpoint_growth(each, sent_to.get((each.namespace, each.name))) for each in what.endpoints]
        full = quota.refusal(db, growths)
        if full is not None:
            raise refusal(quota.NAMESPACE_FULL, full.detail)
    past, repeated = _check_past(db, what, rows, now_ms)
    if repeated is not None:
        raise refusal(ALREADY_RAN, repeated.detail)
    return _build_preview(what, limits, head, rows, sent_to, _warnings(what, rows, calls) + past)


def _prepare(db: sqlite3.Connection, what: Definitions, calls: Calls, now_ms: int) -> Steps[Change]:
    """Read the stored schedules and return steps that build the apply change with its warnings.

    If a past `at` would repeat a run, `force` is set to False so that the state machine refuses the change.
    """
    rows = _stored_schedules(db, what)
    past, repeated = _check_past(db, what, rows, now_ms)
    if repeated is not None:
        # The state machine refuses it. Setting the field keeps it from cluster version 1, which would not.
        what = dataclasses.replace(what, force=False)
    return _build_change(what, queries.head(db), rows, _warnings(what, rows, calls) + past)


def _check_past(
    db: sqlite3.Connection, what: Definitions, rows: Sequence[Schedule | None], now_ms: int
) -> tuple[list[str], OpResult | None]:
    """Return a warning for each schedule with a new past `at`, and the refusal if one repeats a run."""
    head, warnings, repeated = queries.head(db), list[str](), None
    head = replace(head, now_ms=max(head.now_ms, now_ms))
    for spec, row in zip(what.schedules, rows, strict=True):
        if past := first_watermark.past_instants(spec, row, head):
            times = instant_text(past[0]) + (f" (and {len(past) - 1} more)" if past[1:] else "")
            effect = "so it is due immediately"
            if row is not None and row.deleted_ms is None and not row.enabled:
                effect = "and the schedule is disabled; to run it, use `enable --catch-up`"
            warnings.append(f"{spec.namespace}/{spec.name}: at {times} is in the past, {effect}")
            if repeated is None and not what.force:
                repeated = repeated_one_shot(db, head, spec, row, bounded=what.bounded)
    return warnings, repeated


def _warnings(what: Definitions, rows: Sequence[Schedule | None], calls: Calls) -> list[str]:
    """Return warnings about targets that workers cannot run now, and about shell syntax in `command.argv`.

    Raises:
        Problem: 422 if every worker with the task rejects the arguments of a new or changed schedule.
    """
    heard = (
        (spec, None if has_required_params(spec) else calls(default_target(spec), spec.pool, spec.namespace))
        for spec in what.schedules
    )
    found = [(spec, row, trouble) for row, (spec, trouble) in zip(rows, heard, strict=True) if trouble is not None]
    for spec, row, trouble in found:
        if trouble.refused and _outcome(spec, row) != "unchanged":
            words = f"call: {trouble.words}; first deploy a worker that accepts these arguments"
            raise _problem(InvalidItem(_title(spec), words))
    return [
        f"{spec.namespace}/{spec.name}: {describe_missing_worker(trouble) if trouble.waits else trouble.words}"
        for spec, _, trouble in found
    ] + [*filter(None, map(command_warning, what.schedules))]


def _build_preview(
    what: Definitions,
    limits: dict[str, int],
    head: Head,
    rows: Sequence[Schedule | None],
    sent_to: Mapping[tuple[str, str], Endpoint],
    warnings: list[str],
) -> Steps[PreviewForm]:
    """Classify what an apply would change; raise `Problem` for an unknown pool or endpoint, or no future run."""
    known = limits.keys() | {pool.name for pool in what.pools}
    named: dict[str, list[str]] = {"creates": [], "changes": [], "revives": [], "unchanged": []}
    differences: dict[str, list[str]] = {}
    for spec, row in zip(what.schedules, rows, strict=True):
        title = _title(spec)
        if spec.pool not in known:
            right = f"add a [[pool]] or use one of: {', '.join(sorted(known))}"
            raise _problem(InvalidItem(title, f"pool {spec.pool!r} is unknown; {right}"))
        _require_endpoint(spec, {*sent_to, *((each.namespace, each.name) for each in what.endpoints)})
        if first_watermark.all_times_passed(spec, row, head):
            raise _problem(InvalidItem(title, str(explain_refusal(first_watermark.AT_HAS_PASSED, {}))))
        _require_future_run(spec, row, head)
        outcome, name = _outcome(spec, row), f"{spec.namespace}/{spec.name}"
        named[outcome].append(name)
        if row is not None and outcome == "changes":
            differences[name] = changed_keys(row.spec, spec)
        yield
    pools = [pool.name for pool in what.pools if limits.get(pool.name) != pool.limit]
    new = [f"{each.namespace}/{each.name}" for each in what.endpoints if (each.namespace, each.name) not in sent_to]
    return PreviewForm(
        creates=named["creates"],
        changes=named["changes"],
        differences=differences,
        revives=named["revives"],
        unchanged=named["unchanged"],
        pools=pools,
        new_pools=[name for name in pools if name not in limits],
        endpoints=[f"{each.namespace}/{each.name}" for each in what.endpoints if _differs(each, sent_to)],
        new_endpoints=new,
        warnings=warnings,
    )


def _differs(spec: EndpointSpec, sent_to: Mapping[tuple[str, str], Endpoint]) -> bool:
    """Return whether an endpoint is new, or its settings or concurrency limit differ from the stored ones."""
    row = sent_to.get((spec.namespace, spec.name))
    return row is None or (row.spec, row.places) != (spec.spec, spec.places)


def _require_endpoint(spec: ScheduleSpec, known: Collection[tuple[str, str]]) -> None:
    """Raise a 422 if a schedule's target names an unknown endpoint."""
    if isinstance(spec.target, WebhookTarget | RemoteTarget) and (spec.namespace, spec.target.endpoint) not in known:
        right = ", ".join(sorted(name for namespace, name in known if namespace == spec.namespace)) or "none yet"
        words = (
            f"endpoint {spec.target.endpoint!r} is unknown; add an [[endpoint]] or use one of {spec.namespace}: {right}"
        )
        raise _problem(InvalidItem(_title(spec), words))


def _build_change(
    what: Definitions, head: Head, rows: Sequence[Schedule | None], warnings: Sequence[str]
) -> Steps[Change]:
    """Require a future run of each schedule, yielding between them, and return the change to submit."""
    for spec, row in zip(what.schedules, rows, strict=True):
        _require_future_run(spec, row, head)
        yield
    return Change(what.op, {"warnings": warnings} if warnings else {})


def _require_future_run(spec: ScheduleSpec, row: Schedule | None, head: Head) -> None:
    """Raise a 422 if a new or changed time-based schedule has no occurrence left to run."""
    if _outcome(spec, row) == "unchanged" or isinstance(spec.trigger, After | Manual | OnNews):
        return
    # Past `at` times still run within the catch-up window.
    parts = spec.trigger.triggers if isinstance(spec.trigger, AnyOf) else (spec.trigger,)
    after_ms = head.now_ms - (window_ms(spec) + 1 if any(isinstance(part, At) for part in parts) else 0)
    anchor_ms = first_watermark.planning_of(spec, row, head, OCCURRENCE_RULES).anchor_ms
    try:
        check_timing(timing_of(spec, anchor_ms, head.now_ms), after_ms)
    except BadExpression as fault:
        raise _problem(InvalidItem(_title(spec), str(fault))) from fault


def _outcome(spec: ScheduleSpec, row: Schedule | None) -> str:
    """Return the preview category of `spec`: "creates", "revives", "changes" or "unchanged"."""
    if row is None:
        return "creates"
    if row.deleted_ms is not None:
        return "revives"
    return "unchanged" if replace(spec, schedule_id=row.schedule_id) == row.spec else "changes"


def _stored_schedules(db: sqlite3.Connection, what: Definitions) -> list[Schedule | None]:
    """Return the stored row, or None, for each schedule in `what`, in order."""
    return [queries.schedule_named(db, each.namespace, each.name) for each in what.schedules]


def _title(spec: ScheduleSpec) -> str:
    """Return `schedule NAMESPACE/NAME`, for error messages."""
    return f"schedule {spec.namespace}/{spec.name}"


def _problem(unusable: InvalidItem) -> Problem:
    """Convert an invalid definition to a 422 Problem."""
    return Problem(422, "Unprocessable Content", str(unusable), "not_done")


def _require_not_empty(body: ApplyBody) -> None:
    """Raise InvalidItem unless the body has a pool, schedule, endpoint or notification rule."""
    if not (body.pools or body.schedules or body.endpoints or body.notify):
        raise InvalidItem("the body", "is empty; add at least one schedule, notify, endpoint or pool")


def _require_unique(kind: str, names: Sequence[str]) -> None:
    seen: set[str] = set()
    for name in names:
        if name in seen:
            raise InvalidItem(f"{kind} {name}", "is defined twice in one apply; remove or rename one")
        seen.add(name)


def _require_in_range(thing: str, key: str, value: int) -> None:
    """Raise InvalidItem if `value` exceeds MOST. No lower bound is checked."""
    if value > MOST:
        raise InvalidItem(thing, f"{key} {value} is too large; the maximum is {MOST}")


def _with_key_path(keys: Sequence[str | int], words: str) -> str:
    """Prefix a message with its key path, unless it already starts with it."""
    path = "".join(f"[{key}]" if isinstance(key, int) else f".{key}" for key in keys).removeprefix(".")
    return words if not path or words.startswith(f"{path} ") else f"{path}: {words}"
