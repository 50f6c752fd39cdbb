"""The recovery page for Unknown runs and unconfirmed cancellations."""

from collections import Counter
from collections.abc import Mapping
from datetime import timedelta
from typing import Final

from fencepost.client import api, stop_checks
from fencepost.client.lost_hosts import (
    cause_checks,
    group_by_pod_worker,
    is_proved_stopped,
    pod_to_check,
    recovery_advice,
    runs_elsewhere,
)
from fencepost.client.records import schedule_of
from fencepost.conditions import health
from fencepost.conditions.health import RESTORE_WARNING
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.panels.timeline import timeline
from fencepost.models.recovery.recovery_advice import COMMAND, pod_checks
from fencepost.models.runs import UnknownForm
from fencepost.models.status.cluster import StatusForm

ROWS: Final = 500
MAX_HOSTS: Final = 10


async def unknown(ctx: PageContext) -> Mapping[str, object]:
    """Load the unconfirmed attempts and the details of the selected one, by default the oldest.

    The `top` parameter pins an open page to its attempt, so that the attest button never switches to another.
    """
    status = await ctx.full_status()
    fetched = await ctx.search(
        api.unknown(limit=ROWS), "after", fresh_s=SLOW_REFRESH_S, version=status and status.unresolved
    )
    rows = sorted(fetched.rows, key=lambda row: (row.released, row.since or ""))
    run_id, attempt = _requested_attempt(ctx.params)
    chosen = _find_attempt(run_id, attempt, rows)
    details = chosen and (await ctx.read(api.run(chosen.run_id))).value
    pod = pod_to_check(chosen) if chosen else None
    blocking = [row for row in rows if row.host and not row.released and not row.restored]
    pod_workers = [group for group in group_by_pod_worker(blocking) if len(group) > 1][:MAX_HOSTS]
    is_alive = status and chosen and _is_in_contact(chosen.worker, status)
    data: dict[str, object] = {
        "fetched": fetched,
        "held": [row for row in rows if not row.released],
        "released": [row for row in rows if row.released],
        "gone": await _load_unlisted(ctx, run_id) if run_id and not chosen and fetched.value is not None else None,
        "restore_warning": RESTORE_WARNING if status and status.generation > 1 else None,
        "lost_hosts": _lost_hosts(blocking, pod_workers),
        "pod_workers": pod_workers,
        "pod": pod,
        "checks": stop_checks,
        "pod_checks": pod_checks(pod, chosen.host) if chosen and pod and not is_proved_stopped(chosen) else [],
        "cause_checks": cause_checks([chosen] if chosen else []),
        "has_questions": await _has_questions(ctx, status),
        "chosen": chosen,
        "is_elsewhere": chosen is not None and runs_elsewhere(chosen),
        "advice": chosen and recovery_advice(chosen),
        "details": details,
        "steps": timeline(details) if details else [],
        "is_alive": is_alive,
        "other_work": await _describe_other_work(ctx, chosen) if chosen and is_alive else None,
    }
    pinned = f"{chosen.run_id}/{chosen.attempt}" if chosen else ctx.param("top")
    return {**data, "top": pinned} if pinned else data


async def _describe_other_work(ctx: PageContext, row: UnknownForm) -> str | None:
    """Warn of the healthy jobs of a worker that a person must kill in order to stop this attempt."""
    if row.worker is None or row.never_launched or runs_elsewhere(row) or is_proved_stopped(row):
        return None
    if stop_checks.kind_of_check(row) == COMMAND:  # it can be killed by itself
        return None
    active = await ctx.search(stop_checks.other_work_call(row.worker), fresh_s=SLOW_REFRESH_S)
    return stop_checks.describe_other_work(row.worker, active.rows)


async def _has_questions(ctx: PageContext, status: StatusForm | None) -> bool:
    """Return whether a run stopped without a result in the last day, and is neither resolved nor rerun."""
    since = f"{ctx.now - timedelta(days=1):%Y-%m-%dT%H:%M:00Z}"
    call = api.runs(state="Quiesced", limit=ROWS).with_query(ended_since=since)
    stopped = await ctx.search(call, fresh_s=SLOW_REFRESH_S, version=status and status.unresolved)
    return any(not each.resolution for each in stopped.rows)


def _lost_hosts(blocking: list[UnknownForm], pod_workers: list[list[UnknownForm]]) -> list[tuple[str, int]]:
    """Return the hosts with several blocking attempts and their counts, largest first, unless one pod had them all."""
    counts = Counter(row.host for row in blocking if row.host)
    in_one_pod = {(group[0].host, len(group)) for group in pod_workers}
    return [
        (host, count) for host, count in counts.most_common(MAX_HOSTS) if count > 1 and (host, count) not in in_one_pod
    ]


async def _load_unlisted(ctx: PageContext, run_id: str) -> Mapping[str, object]:
    """Fetch template data for a requested run that is missing from the unconfirmed list: the run and its schedule."""
    run = (await ctx.read(api.run(run_id))).value
    schedules = (await ctx.read(api.schedules(schedule=schedule_of(run)))).rows if run else ()
    return {"run_id": run_id, "name": run and schedule_of(run), "run": run, "schedule": next(iter(schedules), None)}


def _is_in_contact(name: str | None, status: StatusForm) -> bool:
    """Return whether the named worker is listed in the status and is not out of contact."""
    return any(each.name == name and not health.is_out_of_contact(each, status) for each in status.workers or ())


def _requested_attempt(params: Mapping[str, str]) -> tuple[str | None, str | None]:
    """Return the run ID and attempt number from `top=RUN/N`, or else from `run` and `attempt`; None if absent."""
    if top := params.get("top"):
        run_id, _, attempt = top.partition("/")
        return run_id, attempt
    return params.get("run"), params.get("attempt")


def _find_attempt(run_id: str | None, attempt: str | None, rows: list[UnknownForm]) -> UnknownForm | None:
    """Return the first row that matches the run and attempt; without a run ID, the first row."""
    if run_id is None:
        return next(iter(rows), None)
    return next((row for row in rows if row.run_id == run_id and attempt in {None, str(row.attempt)}), None)
