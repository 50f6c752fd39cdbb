"""Now: can the cluster decide, what needs a human, what did not run and why, what comes next, who changed what."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Final

from fencepost.client.decoding import decode
from fencepost.client.problems import cluster_problems, job_problems
from fencepost.console import fence
from fencepost.console.account import Fetched
from fencepost.console.causes import count_intentional, group_by_cause, run_time
from fencepost.console.changes import changes
from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.headline import findings
from fencepost.console.members import untaken, worker_rows
from fencepost.console.run_rows import run_rows
from fencepost.models.cluster import StatusForm

HOURS: Final = 12
SPANS_AN_HOUR: Final = 6
ROWS: Final = {"limit": "100"}
MOST_CASES: Final = 5
"""Each is asked about by itself; the rest is on the page of its own."""
MOST_CHANGES: Final = 8
WAITS: Final = {"frozen": "waits for the unfreeze", "no_task": "waits for a worker"}
"""What is not skipped although something keeps it from running."""
RARE: Final = 2
"""What ran more often in a night is not worth a row."""
LOOKS: Final = 3
"""So often are the schedules that run all the time put aside, to find those that do not."""
RARE_S: Final = 30.0
"""How old the answer may be that tells of them: it is the longest of all."""
ENDED_S: Final = 600.0
"""What is on record of a run that has ended does not change."""

Row = Mapping[str, Any]


async def now(asked: PageContext) -> Mapping[str, object]:
    """Ask for everything that somebody who was woken has to know."""
    hour = asked.now.replace(minute=0, second=0, microsecond=0)
    night = {"since": _text(hour - timedelta(hours=HOURS)), **ROWS}
    parts = await asyncio.gather(
        _needs(asked),
        _causes(asked, night),
        _ran(asked, night),
        _history(asked, hour),
        _running(asked),
        _upcoming(asked),
        _changes(asked),
    )
    return {name: value for part in parts for name, value in part.items()}


async def _needs(asked: PageContext) -> dict[str, object]:
    """Return what waits for a human: runs, oldest first, with all that is known of the first ones, and the cluster itself."""
    status, workers = await asyncio.gather(asked.read("/v1/status"), asked.read("/v1/workers", fresh_s=SLOW_REFRESH_S))
    unresolved = (status.content or {}).get("unresolved")  # each voter tells that by itself, so it costs nothing
    unknown = await asked.read("/v1/unknown", ROWS, fresh_s=SLOW_REFRESH_S, since=unresolved)
    held = sorted((row for row in unknown.rows if not row["released"]), key=lambda row: row["since"] or "")
    runs = await _shown(asked, (row["run_id"] for row in held[:MOST_CASES]), fresh_s=SLOW_REFRESH_S)
    cases = [(row, run.content, _attempt(row, run)) for row in held[:MOST_CASES] if (run := runs[row["run_id"]])]
    stalled = await _stalled(asked, (status.content or {}).get("waiting_pools", ()), workers)
    # A band tells of a freeze on every page, and of the pools there is more to say.
    told = {**(status.content or {}), **(workers.content or {}), "frozen": None, "waiting_pools": ()}
    view = status.content and decode(told, StatusForm)
    needs = [each.message for each in cluster_problems(view)] if view else []
    needs += [each.message for each in job_problems(view) if each.code == "notification"] if view else []
    amiss = [*(f"Runs wait, and {why}." for why in stalled), *needs]
    members = None
    if workers.content is not None:
        members = worker_rows(workers.content, (status.content or {}).get("timing", {}).get("poll_s", 5.0))
    return {
        "backup": (status.content or {}).get("backup"),
        "workers": workers,
        "worker_lines": members,
        "unknown": unknown,
        "held": held,
        "cases": cases,
        "needs": needs,
        "stalled": stalled,
        "findings": list(findings(status.content, members, len(held), amiss)) if status.content else [],
    }


async def _stalled(asked: PageContext, pools: Iterable[str], workers: Fetched) -> dict[str, list[str]]:
    """Return why no worker takes what waits in some pools, each with the schedules that wait, as NAMESPACE/NAME."""
    why = {pool: said for pool in pools if (said := untaken(pool, workers.content))}
    waiting = await asked.read("/v1/runs", {"state": "Pending", **ROWS}, fresh_s=SLOW_REFRESH_S) if why else Fetched()
    return {
        said: list(
            dict.fromkeys(f"{row['namespace']}/{row['schedule']}" for row in waiting.rows if row.get("pool") == pool)
        )
        for pool, said in why.items()
    }


async def _causes(asked: PageContext, night: Mapping[str, str]) -> dict[str, object]:
    """Return what did not run or failed, by causes, and the last words of what failed."""
    status, skipped, failed = await asyncio.gather(
        asked.read("/v1/status"),
        asked.read("/v1/runs", {**night, "state": "Skipped"}, fresh_s=SLOW_REFRESH_S),
        asked.read("/v1/runs", {**night, "state": "Failed"}, fresh_s=SLOW_REFRESH_S),
    )
    found = group_by_cause([*skipped.rows, *failed.rows])
    ended = [each.run_id for each in found if each.run_id is not None]
    runs = await _shown(asked, ended[:MOST_CASES], fresh_s=ENDED_S)
    troubled = {each["name"] for each in (status.content or {}).get("troubled", ())}
    return {
        "skipped": skipped,
        "failed": failed,
        "causes": found,
        "last_words": {run_id: _last_words(run) for run_id, run in runs.items()},
        "troubled": troubled,
        "instant_of": run_time,
        "meant": count_intentional(skipped.rows),
    }


async def _ran(asked: PageContext, night: Mapping[str, str]) -> dict[str, object]:
    """Return what ended well and runs once or twice a night, such as a backup, and the newest run of all that did."""
    well = {**night, "state": "Succeeded"}
    newest = await asked.read("/v1/runs", {**well, "limit": "1"}, fresh_s=SLOW_REFRESH_S)
    often: set[str] = set()
    for _ in range(LOOKS):
        query = {**well, **({"not": ",".join(sorted(often))} if often else {})}
        heard = await asked.read("/v1/runs", query, fresh_s=RARE_S)
        names = [f"{row['namespace']}/{row['schedule']}" for row in heard.rows]
        often |= {name for name in names if names.count(name) > RARE}
        if heard.next_page is None:
            break
    ran = [row for row, name in zip(heard.rows, names, strict=True) if names.count(name) <= RARE]
    return {"succeeded": heard, "ran": ran, "newest": next(iter(newest.rows), None)}


async def _history(asked: PageContext, hour: datetime) -> dict[str, object]:
    """Return the last hours as a fence; the present one is the last."""
    spans = SPANS_AN_HOUR * (HOURS + 1)
    query = {"until": _text(hour + timedelta(minutes=59)), "limit": str(spans)}
    history = await asked.read("/v1/history", query, fresh_s=RARE_S)
    return {
        "history": history,
        "posts": fence.history_posts(history.rows),
        "history_text": fence.describe_counts(history.rows),
        "now_x": round(fence.POST_PITCH * SPANS_AN_HOUR * (HOURS + asked.now.minute / 60)),
    }


async def _running(asked: PageContext) -> dict[str, object]:
    """Return what runs now, the longest first; what nobody has confirmed to be launched comes last."""
    active = await asked.read("/v1/runs", {"state": "Active", **ROWS}, fresh_s=SLOW_REFRESH_S)
    return {"running": sorted(run_rows(active.rows), key=lambda line: line.began or "~")}


async def _upcoming(asked: PageContext) -> dict[str, object]:
    until = _text(asked.now.replace(second=0, microsecond=0) + timedelta(hours=1))
    upcoming = await asked.read("/v1/upcoming", {"until": until, "limit": "50"}, fresh_s=SLOW_REFRESH_S)
    soon = sorted((row for row in upcoming.rows if row["at"] <= until), key=lambda row: row["at"])
    return {"upcoming": upcoming, "soon": soon, "waits": WAITS}


async def _changes(asked: PageContext) -> dict[str, object]:
    """Return who changed what."""
    events = await asked.read("/v1/events", {"changes": "true", "limit": "50"}, fresh_s=SLOW_REFRESH_S)
    return {"events": events, "changes": changes(events.rows)[:MOST_CHANGES]}


async def _shown(asked: PageContext, run_ids: Iterable[str], fresh_s: float) -> dict[str, Fetched]:
    """Return all that is on record of some runs, by their ids."""
    ids = list(dict.fromkeys(run_ids))
    answers = await asyncio.gather(*(asked.read(f"/v1/runs/{run_id}", fresh_s=fresh_s) for run_id in ids))
    return dict(zip(ids, answers, strict=True))


def _attempt(row: Row, run: Fetched) -> Row | None:
    """Return the uncertain attempt in full, or None if nobody said more of it."""
    found: Sequence[Row] = [] if run.content is None else run.content["attempts"]
    return next((each for each in found if each["n"] == row["attempt"]), None)


def _last_words(run: Fetched) -> str:
    """Return the last line that the last attempt of a run wrote."""
    tails = [each["tail"].strip() for each in (run.content or {}).get("attempts", ())]
    return tails[-1].rpartition("\n")[2].strip() if tails else ""


def _text(at: datetime) -> str:
    """Return an instant as voters take it: of a whole minute, so that one answer does for all who look."""
    return at.strftime("%Y-%m-%dT%H:%M:%SZ")
