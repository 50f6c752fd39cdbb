"""The operator actions that resolve work, and those that run the commands printed for outstanding work."""

import shlex
from datetime import datetime

from tests.explore.simulate.operations.timetable import seconds
from tests.explore.simulate.pairs import interfaces
from tests.explore.simulate.pairs.oracle import DEPENDANT, SCHEDULE, UNFINISHED, UNKNOWN, work_of
from tests.explore.simulate.pairs.project import NAMESPACE
from tests.support.item_commands import unmarked_command_of

BECAUSE = "checked with the bank"
MAX_PRINTED = 6
"""How many printed commands one action runs."""
MAX_BACKFILLED = 10
"""The longest range whose printed backfill is run. Longer ones would only make plans slow."""


class Resolver:
    """Takes these actions through the plan's interface, and checks that no resolution starts work."""

    def __init__(self, scenario, *, uses_python):
        self._scenario, self._oracle, self._uses_python = scenario, scenario.oracle, uses_python
        self._command, self._call = scenario.interfaces.command, scenario.interfaces.call

    async def _resolve(self, words, decision, method, *args, **options):
        """Run `resolve`, or the equivalent method. Returns the outcome, and the `History` from before."""
        before = await self._scenario.read_history()
        if self._uses_python and method:
            outcome = await self._call(method, *args, decision, because=BECAUSE, **options)
        else:
            outcome = await self._command("resolve", *words, f"--{decision.replace('_', '-')}", "--because", BECAUSE)
        self._scenario.resolved.check_nothing_started(before, await self._scenario.read_history())
        return outcome, before

    def _record_run(self, work, decision):
        self._scenario.resolved.resolved_run(work, None if decision == "undo" else decision)
        self._oracle.owed.pop(work, None)  # its rerun ended without a launch

    def _record_range(self, name, first, last, decision, history):
        outcome = None if decision == "undo" else decision
        self._scenario.resolved.resolved_range(name, seconds(first), seconds(last), outcome, history.runs)

    async def resolve_each(self, decision):
        """Try the latest runs by their IDs, whatever their states."""
        runs = (await self._scenario.read_history()).runs
        chosen = [(work, row) for work, row in runs.items() if row["state"] != "Succeeded"]
        for work, row in chosen[:MAX_PRINTED]:
            outcome, before = await self._resolve([row["run_id"]], decision, "resolve", row["run_id"])
            if outcome.succeeded:
                is_finished = before.runs[work]["state"] not in UNFINISHED
                self._oracle.require(is_finished, f"invariant 29: unfinished work was resolved: {work}")
                self._record_run(work, decision)

    async def resolve_all(self, decision):
        states = ("Failed", "Quiesced", "Skipped")
        words = ["--namespace", NAMESPACE, *(f"--state={each}" for each in states)]
        outcome, before = await self._resolve(words, decision, "resolve_many", namespace=NAMESPACE, state=states)
        changed = outcome.value.changed if self._uses_python and outcome.succeeded else outcome.value
        run_ids = {each["run_id"] for each in interfaces.as_json(changed or [])}
        for work, row in before.runs.items():
            if row["run_id"] in run_ids:
                self._record_run(work, decision)

    async def resolve_range(self, decision, first, last):
        intent = self._oracle.intent
        for name, current in ((SCHEDULE, intent.name), *[(DEPENDANT, DEPENDANT)] * intent.has_dependant):
            schedule = f"{NAMESPACE}/{current}"
            span = {"since": datetime.fromisoformat(first), "until": datetime.fromisoformat(last)}
            words = [schedule, "--from", first, "--to", last]
            outcome, before = await self._resolve(words, decision, "resolve_range", schedule, **span)
            for each in interfaces.as_json(outcome.value)["changed"] if outcome.succeeded else ():
                self._record_range(name, each["from"], each["to"], decision, before)

    async def resolve_day(self, decision, day):
        """Resolve a period of the schedule's `once`. Its time zone must be UTC."""
        schedule, period = f"{NAMESPACE}/{self._oracle.intent.name}", day.isoformat()
        words = [schedule, "--period", period]
        outcome, before = await self._resolve(words, decision, "resolve_period", schedule, period=period)
        if not outcome.succeeded:
            return
        self._record_range(SCHEDULE, f"{period}T00:00:00Z", f"{period}T23:59:59Z", decision, before)
        for each in interfaces.as_json(outcome.value)["changed"]:
            if (work := f"{SCHEDULE} {each['from']}") in before.runs:
                self._record_run(work, decision)

    async def resolve_as_printed(self, limit=MAX_PRINTED):
        """Run the printed `resolve` of each outstanding item, and return whether none is left that has one."""
        for _ in range(limit):
            history = await self._scenario.read_history()
            row = next((each for each in history.outstanding if each["outstanding"]["resolve_command"]), None)
            if row is None:
                return True
            line, work = row["outstanding"]["resolve_command"], work_of(row)
            outcome = await self._command(line.removeprefix("fencepost ").replace("TEXT", "checked"))
            self._scenario.resolved.check_nothing_started(history, await self._scenario.read_history())
            self._oracle.require(outcome.succeeded, f"invariant 29: a printed resolve failed: {line}")
            if not outcome.succeeded:
                break
            decision = "not_needed" if "--not-needed" in line else "done"
            if row["run_id"]:
                self._record_run(work, decision)
            else:
                span = row["scheduled_for"], row["scheduled_until"]
                self._record_range(work.partition(" ")[0], *span, decision, history)
            self._oracle.counts["printed commands"] += 1
        return False

    async def run_as_printed(self):
        """Run the printed command of each outstanding item. Only a warning of it overrides an unknown result."""
        tried = set()
        for _ in range(MAX_PRINTED):
            before = await self._scenario.read_history()
            items = (
                each["outstanding"] for each in before.outstanding if each["outstanding"]["count"] <= MAX_BACKFILLED
            )
            item = next((each for each in items if unmarked_command_of(each) not in {None, *tried}), None)
            if item is None:
                return
            tried.add(line := unmarked_command_of(item))
            outcome = await self._run_printed(line.removeprefix("fencepost ").replace("TEXT", "checked"))
            queued = self._queued_by(outcome, await self._scenario.read_history())
            is_waiting = self._scenario.is_waiting_for_workers()
            self._oracle.require(queued or is_waiting, f"invariant 29: a printed command ran nothing: {line}")
            for work in queued:
                self._oracle.requested(shlex.split(line)[1], work, {UNKNOWN} if item["may_have_run"] else ())
            self._oracle.counts["printed commands"] += 1

    async def _run_printed(self, command):
        """Run a command, and once more if it failed after waiting for workers, although that wait should be over.

        The owner ends that wait at its next turn. Turns are much rarer here than by default, so the CLI can give up.
        """
        outcome = await self._command(command)
        has_given_up = not outcome.succeeded and any("so that workers can report" in each for each in outcome.output)
        if not has_given_up or self._scenario.is_waiting_for_workers():
            return outcome
        await self._scenario.do_wait(0)
        return await self._command(command)

    def _queued_by(self, outcome, history):
        if not outcome.succeeded:
            return []
        reply = outcome.value
        run_ids = reply["runs"] if "runs" in reply else [reply["run_id"]]
        return [work for work, row in history.runs.items() if row["run_id"] in run_ids]
