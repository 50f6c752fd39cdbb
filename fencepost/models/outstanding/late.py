"""Required work that has no result yet, and needs a person."""

from msgspec import Struct


class LateGroupForm(Struct, frozen=True, kw_only=True):
    """The occurrences of one schedule, or the one-off jobs of one task, that are unfinished after `required_within`.

    Attributes:
        name: the schedule, or the jobs' task or `endpoint:NAME`.
        schedule_id: null for one-off jobs.
        has_more: counting stopped at `count`.
        since: when the first of these runs became late. `run_id` and `waits_for` describe that one.
        latest: when the most recent of those counted became late.
        run_id: the first late run, or the upstream run that it waits for; null if there is neither.
        waits_for: what holds it up, as a phrase that completes "It waits for".
        upstream: the schedule of that upstream run.
        task: the Python task of `run_id`; null for other work.
        pool: the pool of `run_id`.
        state: the state of `run_id`, if the others that were examined have the same state and schedule; otherwise null.
        worker: the worker of the last attempt of `run_id`.
        job_id: the one-off job that `run_id` belongs to; null for a schedule.
        is_by_default: they are one-off jobs that count as required without declaring `required`.
        has_reminders: an open alert is sent again daily; false if the work is required only by default, without `once`.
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
        count: how many of its required runs have an unknown outcome, and await attestation.
        run_id: the run that was assigned to a worker last.
        claimed_at: when that run was assigned.
        worker: the worker of that run; empty if a restore lost the record.
        pool: the pool of that run.
        blocked_groups: how many groups of jobs, such as customers, can start nothing because these runs hold a slot.
        group_names: the names of the first few of those groups.
        job_id: the one-off job that `run_id` belongs to; null for a schedule.
        is_by_default: they are one-off jobs that count as required without declaring `required`.
        has_reminders: an open alert is sent again daily; false if the work is required only by default, without `once`.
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
