"""Applies changes to webhook endpoints, and updates their circuit breakers."""

from collections.abc import Container, Sequence
from typing import Final

import msgspec

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.access import value_changes
from fencepost.runner.checkpoint.apply.alerts import notifications, rule_edits
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, DeleteEndpoint, EnableEndpoint
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Endpoint, Run
from fencepost.runner.checkpoint.states import endpoint as endpoint_states
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schema import TARGET_ENDPOINT, WILL_SEND
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers
from fencepost.runner.ids import NAME
from fencepost.runner.schedule_spec import EndpointSpec, OnEvents, ScheduleSpec

NO_SUCH_ENDPOINT: Final = "no_such_endpoint"
UNKNOWN_ENDPOINT: Final = "unknown_endpoint"

_PUT: Final = (
    "INSERT INTO endpoints (namespace, name, spec, places, revision) VALUES (?, ?, ?, ?, ?) ON CONFLICT (namespace, name)"
    " DO UPDATE SET spec = excluded.spec, places = excluded.places, revision = excluded.revision"
)
_DELIVERED_MS: Final = (
    "SELECT (SELECT ended_ms FROM runs INDEXED BY runs_of_endpoint WHERE namespace = ? AND endpoint = ?"
    " AND state = 'Succeeded' ORDER BY run_id DESC LIMIT 1)"
)
"""When the newest of an endpoint's successful deliveries finished, or NULL."""
_SCHEDULES: Final = (
    "SELECT name FROM schedules INDEXED BY schedules_by_endpoint"  # noqa: S608 -- constants
    f" WHERE {WILL_SEND} AND namespace = ? AND {TARGET_ENDPOINT} = ? AND deleted_ms IS NULL ORDER BY name LIMIT 1"
)
_RUNS: Final = "SELECT run_id FROM runs WHERE namespace = ? AND endpoint = ? AND state IN ('Pending', 'Active', 'Cancelling') LIMIT 1"

_encoder = msgspec.json.Encoder(order="deterministic")

Name = tuple[str, str]
"""Namespace and name."""


def check_names(specs: Sequence[EndpointSpec]) -> OpResult | None:
    """Return the refusal for an invalid or duplicate endpoint name, or None."""
    names: set[Name] = set()
    for spec in specs:
        name = (spec.namespace, spec.name)
        is_invalid = not all(map(NAME.fullmatch, name))
        if is_invalid or name in names:
            return OpResult("refused", "bad_name" if is_invalid else "named_twice", detail={"endpoint": "/".join(name)})
        names.add(name)
    return None


def names_unknown_endpoint(commit: Commit, spec: ScheduleSpec, applied: Container[Name]) -> bool:
    """Return whether a schedule's target names an endpoint that is neither in this apply nor stored."""
    if spec.endpoint is None:
        return False
    name = (spec.namespace, spec.endpoint)
    return name not in applied and queries.endpoint(commit.tables, *name) is None


def changed(commit: Commit, op: Apply) -> list[tuple[EndpointSpec, Endpoint | None]]:
    """Return an apply's new and changed endpoints, each with its stored row."""
    found = ((spec, queries.endpoint(commit.tables, spec.namespace, spec.name)) for spec in op.endpoints)
    return [(spec, row) for spec, row in found if row is None or (row.spec, row.places) != (spec.spec, spec.places)]


def store(commit: Commit, spec: EndpointSpec, stored: Endpoint | None, principal: str) -> str:
    """Store and audit an endpoint, and return its name. Attempts in flight keep the old settings."""
    name = f"{spec.namespace}/{spec.name}"
    commit.db.execute(_PUT, (spec.namespace, spec.name, _encoder.encode(spec.spec), spec.places, commit.revision))
    commit.mark_changed(f"endpoint:{name}")
    if stored is not None and stored.spec.url != spec.spec.url:
        rule_edits.on_endpoint_moved(commit, spec.namespace, spec.name)
    fact = _endpoint_fact(spec)
    if stored is not None and commit.has(Feature.VALUE_CHANGES):
        fact = msgspec.structs.replace(fact, changes=value_changes.of_endpoint(stored, spec))
    commit.audit(Cause(principal, "apply", fact=fact), to_state="created" if stored is None else "changed")
    return name


def delete(commit: Commit, op: DeleteEndpoint) -> OpResult:
    """Delete an endpoint and audit that; refuse if it is missing or a schedule, job or open delivery uses it."""
    name = (op.namespace, op.name)
    if queries.endpoint(commit.tables, *name) is None:
        return OpResult("refused", NO_SUCH_ENDPOINT)
    schedule = commit.tables.execute(_SCHEDULES, name).fetchone()
    if schedule is not None:
        return OpResult("refused", "endpoint_used", detail={"schedule": f"{op.namespace}/{schedule[0]}"})
    run = commit.tables.execute(_RUNS, name).fetchone()
    if run is not None:
        return OpResult("refused", "endpoint_used", detail={"run_id": run[0]})
    commit.db.execute("DELETE FROM endpoints WHERE namespace = ? AND name = ?", name)
    commit.mark_changed(f"endpoint:{'/'.join(name)}")
    commit.audit(Cause(op.operation.principal, "delete", fact=_endpoint_fact(op)), to_state="deleted")
    return OpResult("done", detail={"endpoint": "/".join(name)})


def enable(commit: Commit, op: EnableEndpoint) -> OpResult:
    """Enable an endpoint, reset its circuit breaker, audit it and notify of recovery. Deliveries become due now."""
    endpoint = commit.cache.endpoint(op.namespace, op.name)
    if endpoint is None:
        return OpResult("refused", NO_SUCH_ENDPOINT)
    commit.cache.put_endpoint(endpoint_states.after_enable(endpoint, commit.revision))
    name = f"{op.namespace}/{op.name}"
    commit.mark_changed(f"endpoint:{name}")
    commit.audit(Cause(op.operation.principal, "enable", fact=_endpoint_fact(op)), to_state="enabled")
    if endpoint_states.health_of(endpoint) != "well":
        notifications.on_endpoint_state_changed(commit, endpoint_states.after_enable(endpoint, commit.revision))
    return OpResult("done", detail={"endpoint": name, "was_off": endpoint.off})


def record_delivery_result(commit: Commit, run: Run, attempt: Attempt) -> None:
    """Update the endpoint's circuit breaker after a delivery attempt; audit and notify any change of state."""
    assert run.endpoint is not None, "only a delivery has an endpoint"
    before = commit.cache.endpoint(run.namespace, run.endpoint)
    if before is None:
        return
    after = _after_result(commit, before, run, attempt)
    if after == before:
        return
    commit.cache.put_endpoint(after)
    state_of = endpoint_states.health_of if commit.has(Feature.ENDPOINT_ALERTS) else endpoint_states.breaker_state
    from_state, to_state = state_of(before), state_of(after)
    if from_state != to_state:
        reason = "failed" if attempt.state is AttemptState.FAILED else "delivered"
        fact = Fact("endpoint_state", reason, run.namespace, run.endpoint, run_id=run.run_id, count=after.failures)
        commit.audit(Cause(commit.voter, "endpoint", fact=fact), from_state=from_state, to_state=to_state)
        notifications.on_endpoint_state_changed(commit, after)


def _after_result(commit: Commit, endpoint: Endpoint, run: Run, attempt: Attempt) -> Endpoint:
    """Return the endpoint after a reported result, by the rules of the commit's version."""
    if not commit.has(Feature.DELIVERY_FAULTS):
        return endpoint_states.after_attempt(endpoint, attempt, commit.now_ms, commit.revision)
    if endpoint_states.is_delivery_fault(attempt.reason, attempt.http_status):
        (delivered_ms,) = commit.tables.execute(_DELIVERED_MS, (endpoint.namespace, endpoint.name)).fetchone()
        return endpoint_states.after_delivery_fault(endpoint, attempt, commit.now_ms, delivered_ms)
    rule = commit.cache.schedule(run.schedule_id) if run.is_notification else None
    is_discord = rule is not None and isinstance(rule.spec.trigger, OnEvents) and rule.spec.trigger.service == "discord"
    return endpoint_states.after_attempt(endpoint, attempt, commit.now_ms, commit.revision, is_discord=is_discord)


def _endpoint_fact(endpoint: EndpointSpec | DeleteEndpoint | EnableEndpoint) -> Fact:
    """Return the audit log fact that names an endpoint."""
    return Fact("endpoint", namespace=endpoint.namespace, name=endpoint.name)


CHANGES: Final[Handlers] = {DeleteEndpoint: delete, EnableEndpoint: enable}
