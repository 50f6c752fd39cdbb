"""Required work that has no result yet, and needs a person."""

from msgspec import Struct


class LateGroupForm(Struct, frozen=True, kw_only=True):
    """The occurrences of one schedule, or the one-off jobs of one task, that are unfinished after `required_within`.

    Attributes:
        name: the schedule, or the jobs' task or `endpoint:NAME`.
        schedule_id: null for one-off jobs.
        has_more: counting stopped at `count`.
        since: when the first became late. `run_id` and `waits_for` describe that one.
        latest: when the last that was found did.
        run_id: its run, or the upstream run that it waits for; null if there is neither.
        waits_for: what holds it up, to follow the words "It waits for".
        upstream: the schedule of that upstream run.
        task: of that run; null for other targets.
        pool: of that run.
        state: of that run, if the others that were examined have the same state and schedule; otherwise null.
        worker: of that run's last attempt.
        job_id: of `run_id`; null for a schedule.
        is_by_default: they are one-off jobs that are required only by default.
        has_reminders: false if the work is required only by default, and has no `once`.
    """

    namespace: str
    name: str
    schedule_id: str | None
    count: int
    has_more: bool
    since: str
    latest: str
    run_id: str | None = None
    waits_for: str
    upstream: str | None = None
    task: str | None = None
    pool: str | None = None
    state: str | None = None
    worker: str | None = None
    is_by_default: bool = False
    has_reminders: bool = True
    job_id: str | None = None


class UnknownGroupForm(Struct, frozen=True, kw_only=True):
    """The required runs of one schedule, or of the one-off jobs of one task, that await attestation.

    Attributes:
        name: the schedule, or the jobs' task.
        run_id: the run that was claimed last.
        claimed_at: when that was.
        worker: its worker; empty if a restore lost that.
        pool: of that run.
        blocked_groups: how many groups have no free slot, and one that these runs hold.
        group_names: the first of those.
        job_id: of `run_id`; null for a schedule.
        is_by_default: they are one-off jobs that are required only by default.
        has_reminders: false if the work is required only by default, and has no `once`.
    """

    namespace: str
    name: str
    count: int
    run_id: str
    claimed_at: str
    worker: str
    pool: str | None = None
    blocked_groups: int = 0
    group_names: list[str] = []
    is_by_default: bool = False
    has_reminders: bool = True
    job_id: str | None = None
