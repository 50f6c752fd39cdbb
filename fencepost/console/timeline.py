"""What happened to a run, step by step, from its trail: each step with its evidence, and in the end what is not known. Pure."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from types import MappingProxyType
from typing import Any, Final

from fencepost.console.changes import actor_name
from fencepost.console.evidence import CODE
from fencepost.console.output import last_line
from fencepost.console.times import duration
from fencepost.console.words import without_commands
from fencepost.runner.management.forms.explain import WHY

Row = Mapping[str, Any]

ENOUGH: Final = 5
"""So many runs tell how long one takes."""
_BORN: Final = MappingProxyType(
    {"materialise": "Due", "after": "Due", "trigger": "Triggered", "backfill": "Backfilled", "restore": "Restored"}
)
_MOVED: Final = MappingProxyType(
    {
        "attest": "Attested",
        "cancel": "Cancelled",
        "close": "Given up",
        "displace": "Displaced",
        "hand_over": "Handed over",
        "redeliver": "Sent again",
        "rerun": "Run again",
        "resume": "Heard of again",
    }
)
_TURN: Final = re.compile(r"its turn: run (\S+) of the same schedule")
_ENDS: Final = frozenset({"Succeeded", "Failed", "Cancelled", "NotLaunched", "Quiesced"})
_WORDS: Final = MappingProxyType({"NotLaunched": "Never launched", "Cancelling unresolved": "Stop not confirmed"})


@dataclass(frozen=True, slots=True)
class Step:
    """One line of the timeline.

    Attributes:
        at: when; None for what lasts.
        lead: what, in bold.
        says: more of it, in words of ours and of the voters.
        quote: in words of people, commands and endpoints.
        state: in whose colour and shape it is drawn, by the name of its mark; "" for a plain step.
        known: it is on record; else it is drawn dashed.
        worker: whose word is awaited.
        awaits: the run that is to end first.
    """

    at: str | None
    lead: str
    says: str = ""
    quote: str = ""
    state: str = ""
    known: bool = True
    worker: str | None = None
    awaits: str | None = None


def timeline(run: Row, stalled: str | None = None) -> list[Step]:
    """Return the steps of a run as `/v1/runs/{id}` tells it, oldest first; the last one says what is open, if something is.

    Args:
        stalled: why no worker takes a run that waits; None if one does.
    """
    steps: list[Step] = []
    attempts = {each["n"]: each for each in run["attempts"]}
    for event in reversed(run["events"]):
        attempt = attempts.get(event["attempt"], {})
        if event["op"] == "admit" and steps:
            steps[-1] = replace(steps[-1], says=_joined(steps[-1].says, "permit granted"))
        elif event["op"] == "claim":
            steps.append(
                Step(event["at"], f"Attempt {event['attempt']}, {attempt.get('worker', '')}", _pause(attempts, event))
            )
        else:
            steps.append(_step(run, event, attempt))
    return [*steps, *_open(run, stalled)]


def typical_duration(rows: Sequence[Row]) -> str | None:
    """Return how long the middle half of some runs took, as `14 to 17 min`; None if they are too few to say."""
    took = sorted(
        (datetime.fromisoformat(last["ended_at"]) - datetime.fromisoformat(last["started_at"])).total_seconds()
        for row in rows
        if row["attempts"] and (last := row["attempts"][-1])["started_at"] and last["ended_at"]
    )
    if len(took) < ENOUGH:
        return None
    quarter = len(took) // 4
    (least, unit), (most, other) = (duration(round(took[n])).split()[:2] for n in (quarter, -1 - quarter))
    return (
        f"{most} {other}"
        if (least, unit) == (most, other)
        else f"{least}{'' if unit == other else f' {unit}'} to {most} {other}"
    )


def _step(run: Row, event: Row, attempt: Row) -> Step:
    """Return what one line of the trail says."""
    op, to, said = event["op"], event["to"], event["evidence"] or ""
    if event["from"] is None and op in _BORN:
        return _born(run, event)
    if op == "accept":
        sent = f"to endpoint {run['endpoint']}" if run["endpoint"] else ""
        return Step(event["at"], "Sent" if sent else "Started", sent or f"as {attempt.get('execution_id')}")
    if op == "lose":
        said = said.removeprefix(CODE)
        return Step(event["at"], _WORDS.get(to, to), WHY.get(event["why"], event["why"] or ""), said, _mark(to))
    if to in _ENDS and op not in _MOVED:
        return Step(event["at"], _WORDS.get(to, to), _ending(attempt), last_line(attempt.get("tail", "")), _mark(to))
    by = f"by {actor_name(event)}" if op in {"attest", "cancel", "redeliver", "rerun"} else ""
    lead = "Told to stop" if to == "Cancelling" else _MOVED.get(op, op.replace("_", " ").capitalize())
    return Step(
        event["at"], lead, _joined(by, "" if op == "attest" else event["why"]), said, _mark(to) if to in _ENDS else ""
    )


def _born(run: Row, event: Row) -> Step:
    lead = _BORN[event["op"]]
    if lead != "Due":
        return Step(event["at"], lead, f"by {event['actor']}", event["evidence"] or "")
    late_s = run["late_s"] or 0.0
    late = f"on record {duration(late_s)} later" if late_s >= 1 else ""
    return Step(run["scheduled_for"], lead, _joined(late, "caught up" if run["caught_up"] else ""))


def _open(run: Row, stalled: str | None) -> Iterator[Step]:
    """Yield what of a run is still to come, or not known."""
    last = run["attempts"][-1] if run["attempts"] else {}
    worker = last.get("worker") or None
    match run["state"]:
        case "Pending":
            turn = _TURN.match(run["waits_for"] or "")
            says = f"for {without_commands(run['waits_for'])}" if run["waits_for"] and turn is None else ""
            if stalled and (run["waits_for"] or "").startswith("a worker "):
                says = f"for a worker: {stalled}"
            yield Step(None, "Waits", says, state="pending", known=False, awaits=turn and turn[1])
        case "Active" if last.get("state") == "Accepted":
            yield Step(None, "Going on", state="active", worker=worker)
        case "Active":
            yield Step(None, "Not confirmed", "whether it was launched", state="active", known=False, worker=worker)
        case "Cancelling" if not last.get("unresolved"):
            yield Step(None, "Being stopped", "not confirmed yet", state="cancelling", known=False, worker=worker)
        case "Cancelling" | "Unknown":
            yield Step(None, "Not known", "whether it is alive, and how it ended", state="unknown", known=False)
        case _:
            pass


def _pause(attempts: Mapping[int, Row], event: Row) -> str:
    """Return how long after the end of the attempt before an attempt began."""
    ended = attempts.get(event["attempt"] - 1, {}).get("ended_at")
    if ended is None:
        return ""
    pause_s = (datetime.fromisoformat(event["at"]) - datetime.fromisoformat(ended)).total_seconds()
    return f"after a pause of {duration(pause_s)}" if pause_s >= 1 else ""


def _ending(attempt: Row) -> str:
    if attempt.get("exit_code"):
        return f"exit {attempt['exit_code']}"
    if attempt.get("http_status"):
        return f"HTTP {attempt['http_status']}"
    return (attempt.get("reason") or "").replace("_", " ")


def _mark(state: str) -> str:
    return {"NotLaunched": "cancelled", "Cancelling unresolved": "cancelling"}.get(state, state.lower())


def _joined(*parts: str | None) -> str:
    return ", ".join(part for part in parts if part)
