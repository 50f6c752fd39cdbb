"""What a person can have done: a question first, then one change with a key, then how that ended. Pure, but for `facts`."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote

from fencepost.console.context import PageContext
from fencepost.console.filters import CANCELLABLE, RERUNNABLE, run_filter, since_presets, to_utc

MOST: Final = 400
"""So many changes go at once: the voters let one credential ask for 500 in a short time."""


STATEMENT: Final = "nothing of it is alive"
"""What a person types who attests: nobody does that by accident."""
TYPED: Final = "".join(f"[{each}{each.upper()}]" if each.isalpha() else each for each in STATEMENT)
"""The same for a field of a form: phones begin with a capital by themselves."""
GROUNDS: Final = (
    "its host was started again since",
    "its host is destroyed, or off and fenced",
    "its process is dead, and I searched: nothing of the run is left",
)
"""What is enough to attest, as docs/recovery.md has it."""


async def nothing_more(_: PageContext) -> Mapping[str, object]:
    """Return no facts: the question needs none but what it was asked with."""
    return {}


def no_more_words(_: Mapping[str, Any]) -> str:
    """Return nothing: that it was done says it all."""
    return ""


@dataclass(frozen=True, slots=True)
class Action:
    """One kind of change.

    Attributes:
        name: in its address, `act/NAME`; the query says of what.
        path: where management takes it; who may, its own table says.
        template: the question, which extends `action.html`.
        body: what is sent, from the fields of the question's form.
        facts: what the question tells beside that.
        told: what the answer to a change that was done means, in words.
        undone: why what was wanted does not happen although the change is on record; nothing if it does.
        several: the field that names what is changed, if it may name several, with commas between; each is a change.
    """

    name: str
    path: str
    template: str
    body: Callable[[Mapping[str, str]], Mapping[str, object]]
    facts: Callable[[PageContext], Awaitable[Mapping[str, object]]] = nothing_more
    told: Callable[[Mapping[str, Any]], str] = no_more_words
    several: str | None = None
    undone: Callable[[Mapping[str, Any]], str] = no_more_words


async def _run(asked: PageContext) -> Mapping[str, object]:
    """Return the run that is meant, as far as the voters tell."""
    return {"run": (await asked.read(f"/v1/runs/{quote(asked.params['run_id'], safe='')}")).content}


async def _open_runs(asked: PageContext) -> Mapping[str, object]:
    """Return all that match a filter and have not ended."""
    return await _matching(asked, CANCELLABLE, lambda _: True)


async def _ended_runs(asked: PageContext) -> Mapping[str, object]:
    """Return all that match a filter and may run again; a delivery is sent again from the page of those."""
    return await _matching(asked, RERUNNABLE, lambda row: row.get("endpoint") is None)


async def _matching(
    asked: PageContext, states: Sequence[str], fits: Callable[[Mapping[str, Any]], bool]
) -> Mapping[str, object]:
    """Return the runs in some states, or in that which a filter names: what is asked for is what was counted."""
    query, found, more = run_filter(asked.params), list[str](), False
    for state in [query["state"]] if query.get("state") in states else states:
        heard = await asked.ask("/v1/runs", {**query, "state": state, "limit": str(MOST + 1)})
        if heard.content is None:
            return {"fields": {}, "count": 0, "trouble": heard.trouble}
        found += [row["run_id"] for row in heard.rows if fits(row)]
        more = more or heard.next_page is not None
    named = {"run_id": ",".join(found[:MOST])}
    return {"fields": named, "count": len(found[:MOST]), "more": more or len(found) > MOST, "trouble": None}


async def _schedules(asked: PageContext) -> Mapping[str, object]:
    """Return all schedules that match a filter, by name; those that are as wanted already are left out."""
    query = {name: asked.params[name] for name in ("match", "only") if asked.params.get(name)}
    heard = await asked.ask("/v1/schedules", {**query, "limit": str(MOST + 1)})
    wanted = query.get("only") != "disabled"
    found = [f"{row['namespace']}/{row['name']}" for row in heard.rows if row["enabled"] is wanted]
    fields = {"schedule": ",".join(found[:MOST])}
    more = heard.next_page is not None or len(found) > MOST
    trouble = heard.trouble if heard.content is None else None
    return {"fields": fields, "count": len(found[:MOST]), "more": more, "trouble": trouble, **query}


def _of_schedule(form: Mapping[str, str]) -> Mapping[str, object]:
    namespace, _, name = form["schedule"].partition("/")
    return {"namespace": namespace, "name": name}


def _span(form: Mapping[str, str]) -> Mapping[str, object]:
    """Return from when to when a backfill goes, with the schedule; a time without an offset is of the zone that the form names."""
    first, last = (to_utc(form[name], form.get("in")) for name in ("from", "to"))
    return {**_of_schedule(form), "from": first, "to": last, **_checked(form, "include_skipped", "force")}


def _checked(form: Mapping[str, str], *names: str) -> Mapping[str, object]:
    """Return the checkboxes that are set. Unset ones are omitted, so that voters of an older release accept the body."""
    return {name: True for name in names if form.get(name) == "true"}


def _pause(form: Mapping[str, str]) -> Mapping[str, object]:
    until = {"until": to_utc(form["until"], form.get("in"))} if form.get("until") else {}
    return {**_of_schedule(form), **until}


def _rerun(form: Mapping[str, str]) -> Mapping[str, object]:
    return {**_of_run(form), **_checked(form, "force")}


async def _rehearsed(asked: PageContext) -> Mapping[str, object]:
    """Return what a backfill would do, once somebody has said from when to when."""
    if not (asked.params.get("from") and asked.params.get("to")):
        return {"asks_span": True}
    if (since := await _frozen_since(asked)) is not None:
        trouble = f"the cluster is frozen since {since}"
        return {"asks_span": False, "creates": [], "left": [], "count": 0, "trouble": trouble}
    heard = await asked.session.account.rehearse("/v1/backfill", _span(asked.params))
    told = heard.content or {"creates": [], "left": []}
    return {
        "asks_span": False,
        "creates": told["creates"],
        "left": told["left"],
        "unresolved": told.get("unresolved", ()),
        "warnings": told.get("warnings", ()),
        "count": len(told["creates"]),
        "trouble": heard.trouble,
    }


async def _to_send(asked: PageContext) -> Mapping[str, object]:
    """Return how much of an endpoint would be sent again, from an instant on: a day back, unless somebody chose another one."""
    since = since_presets(asked.now)
    fields = {"endpoint": asked.params["endpoint"], "since": asked.params.get("since") or since[24]}
    heard = await asked.session.account.rehearse("/v1/redeliver", fields)
    told = heard.content or {"count": 0, "more_from": None}
    trouble = heard.trouble if heard.content is None else None
    more = {"count": told["count"], "more_from": told["more_from"], "trouble": trouble}
    return {"fields": fields, "instants": since, **more}


def _since(form: Mapping[str, str]) -> Mapping[str, object]:
    return {"endpoint": form["endpoint"], "since": form["since"]}


def _sent(answer: Mapping[str, Any]) -> str:
    """Return what is sent once more, and what is not."""
    left = f" {len(answer['left'])} could not be." if answer.get("left") else ""
    more = " There is more: ask again for the rest." if answer.get("more_from") else ""
    return f"Sent again, as soon as there is room: {len(answer.get('runs') or ())}.{left}{more}"


def _of_endpoint(form: Mapping[str, str]) -> Mapping[str, object]:
    namespace, _, name = form["endpoint"].partition("/")
    return {"namespace": namespace, "name": name}


async def _frozen_since(asked: PageContext) -> str | None:
    """Return since when nothing can be started; None if it can, or nobody could be asked."""
    freeze = ((await asked.ask("/v1/status")).content or {}).get("frozen")
    return None if freeze is None else str(freeze["since"])


async def _may_start(asked: PageContext) -> Mapping[str, object]:
    """Return whether a trigger would start anything: while the cluster is frozen it is refused."""
    since = await _frozen_since(asked)
    return {"frozen": None} if since is None else {"frozen": since, "count": 0}


def _started(_: Mapping[str, Any]) -> str:
    return "Its run is on record, and starts as soon as a worker has room."


def _not_started(answer: Mapping[str, Any]) -> str:
    """Return why the run of a trigger is on record and never starts."""
    return "An earlier run of it is still open, so this one is skipped." if answer.get("state") == "Skipped" else ""


def _made(answer: Mapping[str, Any]) -> str:
    count = len(answer["runs"])
    return "1 run is queued." if count == 1 else f"{count} runs are queued, oldest first."


def _none_made(answer: Mapping[str, Any]) -> str:
    return "" if answer.get("runs") else "No run was created: no occurrence in this period is left to run."


def _cancelled(answer: Mapping[str, Any]) -> str:
    """Return what a cancel has come to so far: that it is on record stops nothing yet."""
    if answer.get("state") == "Cancelled":
        return "It had not begun, and never will."
    return "The cancel is on record, and its worker is told. This run’s page says once it has confirmed the stop."


def _freed(answer: Mapping[str, Any]) -> str:
    """Return what an attestation has come to."""
    return f"Your word is on record, and the run is {answer.get('run_state', 'settled')}."


async def _at_work(asked: PageContext) -> Mapping[str, object]:
    """Return how many runs go on; None if nobody could be asked."""
    runs = ((await asked.read("/v1/status")).content or {}).get("runs")
    return {"at_work": None if runs is None else sum(runs.get(state, 0) for state in ("Active", "Cancelling"))}


async def _held_up(asked: PageContext) -> Mapping[str, object]:
    """Return what would start if the freeze ended now: instants that fell due, and how many runs wait already."""
    status, due = await asyncio.gather(
        asked.ask("/v1/status"), asked.ask("/v1/upcoming", {"until": f"{asked.now:%Y-%m-%dT%H:%M:%SZ}", "limit": "50"})
    )
    waiting = None if status.content is None else status.content["runs"].get("Pending", 0)
    starts = [row for row in due.rows if row.get("starts")]
    return {"due": due, "starts": starts, "waiting": waiting}


def _frozen(answer: Mapping[str, Any]) -> str:
    return "It was frozen before." if answer.get("unchanged") else "Nothing new starts until somebody lets it."


def _unfrozen(answer: Mapping[str, Any]) -> str:
    return "It was not frozen." if answer.get("unchanged") else "What is due starts now."


def _drained(answer: Mapping[str, Any]) -> str:
    """Return what still goes on at a worker that gets no more work."""
    left = answer.get("open_attempts", 0)
    return f"What it has goes on: {left}." if left else "Nothing runs there any more."


def _nothing(_: Mapping[str, str]) -> Mapping[str, object]:
    return {}


def _of_worker(form: Mapping[str, str]) -> Mapping[str, object]:
    return {"worker": form["worker"]}


def _of_run(form: Mapping[str, str]) -> Mapping[str, object]:
    return {"run_id": form["run_id"]}


async def _attempt(asked: PageContext) -> Mapping[str, object]:
    """Return the run that is meant, and the words of which a person has to type some and choose one."""
    return {**await _run(asked), "grounds": GROUNDS, "statement": STATEMENT, "typed": TYPED}


def _attested(form: Mapping[str, str]) -> Mapping[str, object]:
    return {
        "run_id": form["run_id"],
        "attempt": int(form["attempt"]),
        "row_revision": int(form["row_revision"]),
        "attester": form["attester"],
        "statement": form["statement"],
        "evidence": f"{form['ground']}: {form['evidence']}",
    }


ACTIONS: Final = (
    Action("cancel", "/v1/cancel", "actions/cancel.html", _of_run, _run, _cancelled),
    Action("attest", "/v1/attest", "actions/attest.html", _attested, _attempt, _freed),
    Action("rerun", "/v1/rerun", "actions/rerun.html", _rerun, _run),
    Action("redeliver", "/v1/redeliver", "actions/rerun.html", _of_run, _run),
    Action("cancel-all", "/v1/cancel", "actions/cancel-all.html", _of_run, _open_runs, several="run_id"),
    Action("rerun-all", "/v1/rerun", "actions/rerun-all.html", _of_run, _ended_runs, several="run_id"),
    Action("trigger", "/v1/trigger", "actions/trigger.html", _of_schedule, _may_start, _started, undone=_not_started),
    Action("backfill", "/v1/backfill", "actions/backfill.html", _span, _rehearsed, _made, undone=_none_made),
    Action("disable", "/v1/disable", "actions/disable.html", _pause),
    Action("enable", "/v1/enable", "actions/enable.html", _of_schedule),
    Action("disable-all", "/v1/disable", "actions/disable-all.html", _of_schedule, _schedules, several="schedule"),
    Action("enable-all", "/v1/enable", "actions/enable-all.html", _of_schedule, _schedules, several="schedule"),
    Action("redeliver-all", "/v1/redeliver", "actions/redeliver-all.html", _since, _to_send, _sent),
    Action("endpoint-on", "/v1/endpoints/enable", "actions/endpoint-on.html", _of_endpoint),
    Action("drain", "/v1/drain", "actions/drain.html", _of_worker, told=_drained),
    Action("undrain", "/v1/undrain", "actions/undrain.html", _of_worker),
    Action("accept-clock", "/v1/clock/accept", "actions/accept-clock.html", _nothing),
    Action("freeze", "/v1/freeze", "actions/freeze.html", _nothing, _at_work, _frozen),
    Action("unfreeze", "/v1/unfreeze", "actions/unfreeze.html", _nothing, _held_up, _unfrozen),
)
