"""What became of a change, for people."""

from collections.abc import Mapping
from typing import Any, Final

from fencepost.cli.output import Bad, Good, Page, Part, cell
from fencepost.runner.checkpoint.states.occurrence import DOUBTS, REPLAYABLE

_LEFT: Final = {
    "has_run": "it has a run",
    "pruned": "its history was pruned, and it may have run",
    "earlier_definition": "an earlier definition covered this period, and it may have run",
    "restored": "it was before a restore, and may have run",
}
_UNLISTED: Final = ("again", "before_creation")
_SKIPPED: Final = {
    "overlap": "overlap: an earlier run of this schedule is still open",
    "queue_full": "queue_full: as many runs as may wait for an earlier one do so already",
}


def outcome(answer: object) -> Page:
    """Return the answer to a change that was done, one line for each member that says something."""
    told = answer if isinstance(answer, Mapping) else {}
    done = "on record, not launched" if is_skipped(told) else Good("done")
    lines: list[Part] = [f"{done} before, under this key" if told.get("again") else done]
    is_backfill = {"schedule_id", "runs", "left"} <= told.keys()
    if is_backfill and not told["runs"]:
        lines = [Bad("no run was created" + (" (answered before, under this key)" if told.get("again") else ""))]
    for key, value in told.items():
        each = value if isinstance(value, list) else [value]
        lines += [f"{cell(key)}: {named(one)}" for one in each if key not in _UNLISTED and one is not None]
    lines += [f"to run them: {cell(replay_command(each))}" for each in told.get("skipped", ())]
    return [*lines, *(backfill_hints(told) if is_backfill else ())]


def replay_command(skipped: Mapping[str, Any]) -> str:
    """Return the command that runs the occurrences which an attestation lists as skipped."""
    return f"fencepost backfill {skipped['schedule']} --from {skipped['from']} --to {skipped['to']} --include-skipped"


def backfill_hints(answer: Mapping[str, Any]) -> list[str]:
    """Return the options that would run the occurrences that a backfill left alone."""
    hints = (
        (REPLAYABLE, "skipped; add --include-skipped to run"),
        (DOUBTS, "may already have run; check the job's effects before you add --force to run"),
    )
    counted = ((sum(each["why"] in reasons for each in answer["left"]), hint) for reasons, hint in hints)
    return [f"{_occurrences(count)} {hint} {'it' if count == 1 else 'them'}" for count, hint in counted if count]


def _occurrences(count: object) -> str:
    return "1 occurrence" if count == 1 else f"{count} occurrences"


def is_skipped(answer: object) -> bool:
    """Return whether a trigger was answered with a run that policy decided not to launch."""
    return isinstance(answer, Mapping) and answer.get("state") == "Skipped"


def skipped(answer: Mapping[str, Any]) -> str:
    """Return why a triggered run is not launched, as one line."""
    reason, holder = cell(answer.get("reason")), cell(answer.get("blocked_by"))
    why = _SKIPPED.get(reason, reason)
    told = "" if holder == "-" else f"; `fencepost show {holder}` tells of the run in its way"
    return f"run {cell(answer.get('run_id'))} is on record as Skipped ({why}){told}"


def named(value: object) -> str:
    """Return one thing that a change concerned: `demo/close created` for a schedule, else the value."""
    match value:
        case {"namespace": namespace, "name": name, "outcome": outcome}:
            return cell(f"{namespace}/{name} {outcome}")
        case {"scheduled_for": scheduled_for, "why": why}:
            return cell(f"{scheduled_for} alone ({_LEFT.get(why, why)})")
        case {"schedule": schedule, "from": first, "to": last, "count": count}:
            return cell(f"{_occurrences(count)} of {schedule} from {first} to {last}")
        case {"from": first, "to": last, "count": count, "why": why}:
            return cell(f"{_occurrences(count)} between {first} and {last} ({why}); original times unknown")
        case {"run_id": run_id, "attempt": attempt, "state": state, "run_state": run_state}:
            return cell(f"attempt {attempt} of run {run_id} is {state}, the run {run_state}")
        case _:
            return cell(value)
