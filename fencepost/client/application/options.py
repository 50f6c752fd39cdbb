"""The keyword arguments that several methods of the clients share. Their first method's docstring describes them."""

from __future__ import annotations  # `help` then shows the public names of types

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import Any, Literal, TypedDict

from fencepost.client.application.arguments import Duration, RetryOn, to_timestamp
from fencepost.client.bulk import BulkResult
from fencepost.models.common import JobStateName


class WebhookOptions(TypedDict, total=False):
    """The settings of any one-off job; see `Client.submit`."""

    delay: Duration | None
    at: datetime | None
    deadline: Duration | None
    retry: Mapping[str, object] | None
    pool: str | None
    group: str | None
    retention: Duration | None
    required: bool | None
    required_within: Duration | None
    key: str | None


class JobOptions(WebhookOptions, total=False):
    """Adds those of a job that calls a task."""

    run_timeout: Duration | None
    retry_on: RetryOn | None
    on_unknown: Literal["hold", "prove", "release"] | None
    idempotent: bool | None


class Filters(TypedDict, total=False):
    """The filters of lists and bulk actions; see `Client.runs`."""

    namespace: str | None
    task: str | None
    prefix: str | None
    host: str | None
    since: datetime | None
    until: datetime | None
    ended_since: datetime | None
    outstanding: bool


class BulkOptions(Filters, total=False):
    """Adds the arguments of all bulk actions; see `Client.rerun_many`."""

    schedule: str | None
    one_off: bool
    state: JobStateName | Sequence[JobStateName] | None
    dry_run: bool
    progress: Callable[[BulkResult], object] | None
    key: str | None


def filter_query(filters: Filters) -> dict[str, Any]:
    names = {name: filters.get(name) for name in ("namespace", "task", "prefix", "host")}
    times = {name: to_timestamp(name, filters.get(name)) for name in ("since", "until", "ended_since")}
    # False selects everything, so it must not count as the filter that a bulk action needs.
    return {**names, **times, "outstanding": filters.get("outstanding") or None}
