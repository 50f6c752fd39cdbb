"""Factories for records and messages, with defaults that tests override."""

import dataclasses
from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from fencepost.models.common import EventType
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Pool, Run, RunState, Schedule
from fencepost.runner.checkpoint.tables.runs.open_attempts import AttemptsByWorker, WorkerAttempts
from fencepost.runner.schedule_spec import Cron, EndpointSpec, Every, OnEvents, Retry, ScheduleSpec
from fencepost.runner.workers.assignment import most_free_first, worker_capacity
from fencepost.runner.workers.contact import AttemptKey, Contact
from fencepost.worker.protocol import CommandTarget, Endpoint, Held, Phase, WebhookTarget
from fencepost.worker.protocol.targets import IDEMPOTENT_EXTENSION

MINUTE_MS = 60_000
NOON_MS = 1_774_785_600_000  # 2026-03-29T12:00:00Z


def spec(name: str = "tick", trigger: Cron | Every | None = None, **changes: Any) -> ScheduleSpec:
    """Return a schedule definition, by default running `true` every second in the namespace `demo`."""
    values: dict[str, Any] = {
        "namespace": "demo",
        "name": name,
        "schedule_id": f"01900000-0000-7000-8000-{abs(hash(name)) % 10**12:012d}",
        "trigger": trigger or Every(1),
        "timezone": "UTC",
        "overlap": "skip",
        "pool": "default",
        "on_unknown": "hold",
        "retry": Retry(),
        "target": CommandTarget(argv=("true",)),
    }
    return ScheduleSpec(**(values | changes))


def endpoint(name: str = "ledger", *, places: int = 10, namespace: str = "demo", **changes: Any) -> EndpointSpec:
    """Return an endpoint with a one-second timeout."""
    values: dict[str, Any] = {"url": "https://ledger.example/hook", "timeout_ms": 1_000, **changes}
    return EndpointSpec(namespace, name, Endpoint(**values), places)


def webhook(name: str = "tick", to: str = "ledger", body: str = "{}", **changes: Any) -> ScheduleSpec:
    """Return a webhook schedule, by default with unlimited retries."""
    values: dict[str, Any] = {"target": WebhookTarget(to, body), "retry": Retry(attempts=None), "overlap": "allow"}
    return spec(name, **(values | changes))


def schedule(schedule_id: str = "s1", trigger: Cron | Every | None = None, **changes: Any) -> Schedule:
    """Return an enabled schedule's record, planned up to `NOON_MS`."""
    row = Schedule(
        spec=spec(schedule_id, trigger, timezone=changes.pop("timezone", "UTC")),
        schedule_id=schedule_id,
        enabled=True,
        definition_revision=5,
        watermark_ms=NOON_MS,
        anchor_ms=NOON_MS,
        slot_run_id=None,
        revision=5,
        digest="d" * 64,
    )
    return replace(row, **changes)


def attempt(run_id: str = "r1", n: int = 1, state: AttemptState = AttemptState.ACCEPTED, **changes: Any) -> Attempt:
    """Return the record of an attempt claimed for worker `w1` at `NOON_MS`."""
    row = Attempt(
        run_id=run_id,
        n=n,
        state=state,
        reason=None,
        unresolved=False,
        outran_cancel=False,
        worker="w1",
        incarnation="i1",
        ledger="l1",
        owner="node1",
        epoch=3,
        generation=1,
        authority="default",
        digest="d" * 64,
        reservation=None,
        token=None,
        fenced=False,
        execution_id=None,
        exit_code=None,
        claimed_ms=NOON_MS,
        admitted_ms=None,
        started_ms=None,
        ended_ms=None,
        cancelling_ms=None,
        tail="",
        evidence="",
        revision=7,
    )
    return replace(row, **changes)


def run(run_id: str = "r1", **changes: Any) -> Run:
    """Return the record of a Pending run of `demo/tick`, scheduled for `NOON_MS`."""
    row = Run(
        run_id=run_id,
        schedule_id="s1",
        namespace="demo",
        schedule="tick",
        schedule_revision=5,
        scheduled_for_ms=NOON_MS,
        trigger_id=None,
        triggered_ms=None,
        occurrence="2026-03-29T12:00:00Z",
        state=RunState.PENDING,
        reason=None,
        pool="default",
        digest="d" * 64,
        endpoint=None,
        attempts_allowed=1,
        backoff_ms=1_000,
        factor_milli=2_000,
        max_backoff_ms=300_000,
        on_exit_codes=None,
        on_unknown="hold",
        not_before_ms=NOON_MS,
        start_deadline_ms=NOON_MS + 60 * MINUTE_MS,
        reopened_after=0,
        cancelled=False,
        given_up=False,
        concurrent=False,
        caught_up=None,
        holds_slot=True,
        created_ms=NOON_MS,
        ended_ms=None,
        revision=6,
    )
    return replace(row, **changes)


def pool(name: str = "default", limit: int = 64, held: int = 0) -> Pool:
    return Pool(name, limit, held)


def contact(worker: str = "w1", **changes: Any) -> Contact:
    """Return the owner's record of a worker's last poll: four free slots and no attempts."""
    row = Contact(
        worker=worker,
        pools=None,
        namespaces=None,
        incarnation="i1",
        ledger="l1",
        start_count=1,
        number=10,
        epoch=3,
        slots=4,
        held={},
        complete=True,
        served_s=0.0,
        mono_s=0.0,
        extensions=frozenset({IDEMPOTENT_EXTENSION}),
    )
    return dataclasses.replace(row, **changes)


def by_worker(attempts: Iterable[Attempt]) -> AttemptsByWorker:
    """Index attempts by worker name and then by (run ID, attempt number)."""
    found: dict[str, WorkerAttempts] = {}
    for each in attempts:
        found.setdefault(each.worker, WorkerAttempts()).put(each)
    return found


def held(
    run_id: str = "r1", n: int = 1, phase: Phase = "accepted", *, observable: bool = True
) -> dict[AttemptKey, Held]:
    """Return a value for `Contact.held` that lists one attempt."""
    return {(run_id, n): Held(run_id, n, phase, observable)}


def rule(name: str = "on-call", *kinds: EventType, **changes: Any) -> ScheduleSpec:
    """Return a notification rule that sends events of `kinds` to the endpoint `ledger`."""
    event_types = kinds or ("failed", "recovered", "unknown", "missed", "endpoint_off")
    about = {key: changes.pop(key) for key in ("schedules", "body") if key in changes}
    values = {"schedule_id": "0190a0a0-0000-7000-8000-0000000000cc", **changes}
    return webhook(name, trigger=OnEvents(event_types, **about), **values)


def worker_capacities(contacts, attempts, **timing):
    """Return the capacities of these workers, most free slots first."""
    return most_free_first(filter(None, (worker_capacity(each, attempts, **timing) for each in contacts)))
