"""The keyword options of `schedule` and `put_schedule`, for type checkers and editors."""

from collections.abc import Mapping, Sequence
from datetime import date, datetime
from typing import Literal, TypedDict
from zoneinfo import ZoneInfo

from fencepost.client.application.arguments import Duration
from fencepost.models.common import Fold, Gap, Overlap


class ScheduleOptions(TypedDict, total=False):
    """The keys of a schedule file as keyword arguments. Annotate a dictionary with it to share it between schedules."""

    # When it is due
    at: str | datetime | Sequence[str | datetime] | None
    origin: str | datetime | None
    trigger: Sequence[Mapping[str, object]] | None
    after: str | None
    manual: bool | None
    timezone: str | ZoneInfo | None
    start: str | date | None
    end: str | date | None
    max_runs: int | None
    dst_gap: Gap | None
    dst_fold: Fold | None
    exclude: Sequence[str | date] | None
    shift: Mapping[str, object] | None
    catch_up: Mapping[str, object] | None
    jitter: Duration | None

    # What it runs, unless `task` is given
    call: Mapping[str, object] | None
    command: Mapping[str, object] | None
    pod: Mapping[str, object] | None
    remote: Mapping[str, object] | None
    webhook: Mapping[str, object] | None

    # How it runs
    params: Mapping[str, object] | None
    overlap: Overlap | None
    max_concurrent: int | None
    queue_limit: int | None
    pool: str | None
    group: str | None
    on_unknown: Literal["hold", "prove", "release"] | None
    retry: Mapping[str, object] | None
    deadline: Duration | None
    expect: Duration | None
    shadow: bool | None
    required: bool | None
    required_within: Duration | None
    idempotent: bool | None
    once: Mapping[str, str] | None

    # Its history
    retention: Duration | None
    keep: int | None
    renamed_from: str | Sequence[str] | None


class PutScheduleOptions(ScheduleOptions, total=False):
    """Adds the HTTP API's spellings, which a schedule file does not have."""

    triggers: Sequence[Mapping[str, object]] | None
    every_s: int | None
    jitter_ms: int
    deadline_s: int | None
    expect_s: int | None
    required_within_s: int
    retention_s: int
