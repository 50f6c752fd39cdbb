"""How the run that stands for a problem ended."""

from msgspec import Struct


class LatestRunForm(Struct, frozen=True, kw_only=True):
    """The latest unsuccessful run of a schedule or task.

    Attributes:
        run_id: null if the problem has no run.
        exception: the class that its task raised, without its module.
        stop_cause: why its attempt has no result: `timeout`, `shutdown`, `kill`, `hook`, `background`, `lost` or
            `restore`; null if that is not known.
        never_launched: its worker was lost, but that worker's own records show that it never launched.
        failed_later: its last attempt failed, after an earlier one was lost.
        rerun_withdrawn: its latest rerun was dropped before it started, because new evidence showed a risk of a repeat.
        is_under_review: it was attested in the last 15 minutes, so notifications wait for the attester.
        is_partly_done: a person has reported that some of its work was done.
        is_outstanding: it is required work that has neither succeeded nor been resolved.
        blocked_group: its `group`, such as a customer, if no other work of that group can start while this run is Unknown.
    """

    run_id: str | None = None
    state: str | None = None
    reason: str | None = None
    ended_at: str | None = None
    exit_code: int | None = None
    http_status: int | None = None
    exception: str | None = None
    worker: str | None = None
    stop_cause: str | None = None
    never_launched: bool = False
    failed_later: bool = False
    rerun_withdrawn: bool = False
    is_under_review: bool = False
    is_partly_done: bool = False
    is_outstanding: bool = False
    blocked_group: str | None = None
