"""Requests and responses for webhook endpoints, deliveries and notification rules."""

from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from fencepost.models.calls import Mutation, Subject
from fencepost.models.common import Decided, RunId, ScheduleName
from fencepost.models.outstanding.resolutions import ResolutionForm
from fencepost.models.rerun.marks import MarkText
from fencepost.worker.protocol.targets import Value


class EndpointForm(Struct, frozen=True, kw_only=True):
    """An endpoint and its health. Secrets and headers appear by name only.

    Attributes:
        url: the host only, because URLs often contain secrets; `show NS/NAME` prints the full URL.
        state: `well`, `failing` (five or more consecutive failures) or `off` (disabled after 410 Gone).
        failures: consecutive failed attempts, excluding lost ones.
        http_status: status of the last failed attempt; null without a response.
        under_way: requests in flight. `places` is the most that may be in flight at once.
        waiting: deliveries waiting for their next attempt.
        next_try: while deliveries are held back after repeated failures, the earliest time of the next trial request.
        says: suggested fix; null while healthy.
        used: at least one delivery is recorded; otherwise the endpoint's health is unknown.
    """

    namespace: str
    name: str
    url: Value
    headers: list[str]
    sign_with: tuple[str, ...]
    timeout_ms: int
    places: int
    state: Literal["well", "failing", "off"]
    failures: int
    http_status: int | None
    under_way: int
    waiting: int
    next_try: str | None
    says: str | None
    used: bool
    row_revision: int


class NotifyForm(Struct, frozen=True, kw_only=True):
    """A notification rule.

    Attributes:
        on: event types that trigger it.
        all_namespaces: it covers every namespace; `namespace` is where it is stored.
        schedules: pattern of schedule names.
        program: notification command, if there is no endpoint; arguments are omitted because they may hold secrets.
        waiting: notifications waiting for an attempt.
        says: why notifications may not have arrived, with a suggested fix; null if all of them did.
    """

    namespace: str
    name: str
    on: tuple[str, ...]
    all_namespaces: bool = False
    schedules: str
    endpoint: str | None
    program: str | None
    body: str
    enabled: bool
    waiting: int
    says: str | None
    row_revision: int


class DeliveryForm(Struct, frozen=True, kw_only=True):
    """A webhook delivery.

    Attributes:
        scheduled_for: when it was due. For a manual run, when it was triggered, unless it named a period of `once`.
        tries: number of requests that were or may have been sent.
        last_answer: the last response, such as `HTTP 503`, or why there was none; null until a request finishes.
        next_try: earliest time of the next request, while waiting; null if `held` is true, the endpoint is disabled or
            the deadline comes first.
        held: its schedule was paused with `hold`, so it waits until that is enabled.
        deadline: when retries stop.
        resolution: present if a person has resolved it.
    """

    namespace: str
    schedule: str
    endpoint: str | None
    scheduled_for: str
    scheduled_until: None = None
    count: Literal[1] = 1
    run_id: str
    state: str
    reason: str | None
    tries: int
    last_answer: str | None
    next_try: str | None
    deadline: str
    held: bool | UnsetType = UNSET
    resolution: ResolutionForm | UnsetType = UNSET


class MissedRangeForm(Struct, frozen=True, kw_only=True):
    """Consecutive occurrences that were never sent because their deadline passed before they were planned."""

    namespace: str
    schedule: str
    endpoint: None = None
    scheduled_for: str
    scheduled_until: str
    count: int
    run_id: None = None
    state: Literal["Skipped"] = "Skipped"
    reason: str
    tries: Literal[0] = 0
    last_answer: None = None
    next_try: None = None
    deadline: None = None
    resolution: ResolutionForm | UnsetType = UNSET


class MissedForm(Struct, frozen=True):
    """Missed occurrences that a redelivery sends: first, last and count."""

    schedule_id: str
    first: str
    last: str
    count: int


class RedeliveryForm(Struct, frozen=True, kw_only=True):
    """The result of a redelivery dry run. Nothing is written.

    Attributes:
        count: total number of deliveries.
        cursor: if more remain, the `after` for the next request. Unlike `more_from`, it resumes at the exact delivery.
        more_from: if more deliveries remain than one request sends, the `since` for the next request; otherwise null.
        unclear: missed occurrences that would not be sent, because they do not match the schedule's current definition.
        resolved: how many deliveries are passed over because a person has resolved them; omitted if none is.
    """

    dry_run: Literal[True] = True
    runs: list[str]
    missed: list[MissedForm]
    count: int
    more_from: str | None
    cursor: str | None = None
    unclear: list[MissedRangeForm]
    resolved: int | UnsetType = UNSET


class EndpointDeleted(Decided):
    """The endpoint is deleted."""

    endpoint: str


class EndpointEnabled(Decided):
    """Deliveries to the endpoint resume.

    Attributes:
        was_off: it had been disabled after 410 Gone.
    """

    endpoint: str
    was_off: bool


class RedeliverBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/redeliver: one run, or an endpoint's failed and missed deliveries since a given time.

    Attributes:
        endpoint: `NAMESPACE/NAME`; requires `since` (RFC 3339, UTC unless it has an offset).
        delivered: include successful deliveries or, with `run_id`, one that is resolved as done.
        dry_run: report the deliveries without sending them; requires `endpoint`.
        after: the `cursor` of the previous response, to continue exactly where it stopped.
        mark: from the suggested action; the request is refused if the delivery has changed since. Requires `run_id`.
    """

    run_id: RunId | None = None
    endpoint: str | None = None
    since: str | None = None
    delivered: bool = False
    dry_run: bool = False
    after: Annotated[str, Meta(pattern=r"^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\Z")] | None = None
    mark: MarkText | None = None


class NotSent(Struct):
    """An omitted delivery, or a schedule whose missed occurrences were omitted."""

    why: str
    run_id: str | UnsetType = UNSET
    state: str | UnsetType = UNSET
    schedule_id: str | UnsetType = UNSET


class Redelivered(Decided):
    """The runs queued for redelivery.

    Attributes:
        cursor: if more remain, the `after` for the next request. Unlike `more_from`, it resumes at the exact delivery.
        more_from: if more deliveries remain than one request sends, the `since` for the next request.
        resolved: how many of an endpoint's deliveries were passed over because a person has resolved them.
    """

    runs: list[str]
    left: list[NotSent]
    more_from: str | UnsetType = UNSET
    cursor: str | UnsetType = UNSET
    resolved: int | UnsetType = UNSET


REDELIVER: Final = Mutation("/v1/redeliver", RedeliverBody, Redelivered)
ENABLE_ENDPOINT: Final = Mutation("/v1/endpoints/enable", ScheduleName, EndpointEnabled, Subject.ENDPOINT)
DELETE_ENDPOINT: Final = Mutation("/v1/endpoints/delete", ScheduleName, EndpointDeleted, Subject.ENDPOINT)
