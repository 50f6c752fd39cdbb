"""Unknown, and cancels that hang: what waits for a human, what is known of one of them, and what to do about it."""

from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote

from fencepost.console.context import SLOW_REFRESH_S, PageContext
from fencepost.console.evidence import reports
from fencepost.console.timeline import timeline

MOST: Final = {"limit": "500"}

Row = Mapping[str, Any]


async def unknown(asked: PageContext) -> Mapping[str, object]:
    """Ask for all that waits, oldest first, and for the chosen one with its trail; without a choice that is the oldest.

    An open page stays with the one that it was opened with, and says so once that is settled.
    """
    status = await asked.read("/v1/status")
    unresolved = (status.content or {}).get("unresolved")
    heard = await asked.read("/v1/unknown", MOST, fresh_s=SLOW_REFRESH_S, since=unresolved)
    held, released = waiting(heard.rows)
    run_id, attempt = _wanted(asked.params)
    chosen = _chosen(run_id, attempt, [*held, *released])
    told: Row | None = None
    workers = await asked.read("/v1/workers", fresh_s=SLOW_REFRESH_S)
    if chosen is not None:
        told = (await asked.read(f"/v1/runs/{quote(chosen['run_id'], safe='')}")).content
    is_gone = run_id is not None and chosen is None and heard.content is not None
    facts: dict[str, object] = {
        "heard": heard,
        "held": held,
        "released": released,
        "gone": await _gone(asked, str(run_id)) if is_gone else None,
        "chosen": chosen,
        "reports": [] if chosen is None else reports(chosen["evidence"]),
        "told": told,
        "steps": [] if told is None else timeline(told),
        "is_alive": chosen is not None and _is_in_contact(workers.content, chosen["worker"]),
    }
    pinned = f"{chosen['run_id']}/{chosen['attempt']}" if chosen else asked.params.get("top")
    return {**facts, "top": pinned} if pinned else facts


def waiting(rows: list[Row]) -> tuple[list[Row], list[Row]]:
    """Return what holds a place until somebody resolves it, and what its schedule has let go of; each oldest first."""
    by_age = sorted(rows, key=lambda row: row["since"] or "")
    return [row for row in by_age if not row["released"]], [row for row in by_age if row["released"]]


def _wanted(params: Mapping[str, str]) -> tuple[str | None, str | None]:
    """Return the run and the attempt that the page is about; None for whichever comes first."""
    if top := params.get("top"):
        run_id, _, attempt = top.partition("/")
        return run_id, attempt
    return params.get("run"), params.get("attempt")


def _chosen(run_id: str | None, attempt: str | None, rows: list[Row]) -> Row | None:
    if run_id is None:
        return next(iter(rows), None)
    return next((row for row in rows if row["run_id"] == run_id and attempt in {None, str(row["attempt"])}), None)


async def _gone(asked: PageContext, run_id: str) -> Row:
    """Return a run that waits for no human, or not yet, and its schedule, as far as the voters tell."""
    run: Row | None = (await asked.read(f"/v1/runs/{quote(run_id, safe='')}")).content
    name = "" if run is None else f"{run['namespace']}/{run['schedule']}"
    found = (await asked.read("/v1/schedules", {"schedule": name})).rows if name else []
    return {"run_id": run_id, "name": name, "run": run, "schedule": next(iter(found), None)}


def _is_in_contact(told: Row | None, worker: str | None) -> bool:
    return any(each["name"] == worker for each in (told or {}).get("workers", ()))
