"""Carries out the calls of agents, each as a line command, and gives answers of bounded size."""

import json
from collections.abc import Mapping, Sequence
from itertools import groupby
from pathlib import Path
from typing import Any, Final

import msgspec

from fencepost.cli.parser import Parser
from fencepost.cli.run_text import attest_command
from fencepost.client.calls import Result as ApiResult
from fencepost.client.calls import UnexpectedResponse
from fencepost.client.records import is_attestable
from fencepost.config.nearest import quoted, suggestion
from fencepost.mcp.paging import REST, Result, ResultPager
from fencepost.mcp.tools import ATTESTING, PROPOSE, Tool
from fencepost.mcp.untrusted import mark_untrusted
from fencepost.models.runs import ShowForm
from fencepost.process.line_commands import LineCommands
from fencepost.process.line_splitter import Line

MAKE_SURE: Final = (
    "A person must verify on the worker's host that this attempt has stopped, following the recovery.md "
    "resource, and then run the command with their own name, statement and evidence."
)
MAX_UNGROUPED_ROWS: Final = 50


class Dispatcher:
    """Knows the tools of one server; a call may come from any thread."""

    def __init__(
        self,
        lines: LineCommands,
        top: Parser,
        tools: Sequence[Tool],
        recovery: Path | None,
        attests_with: str | None = None,
    ) -> None:
        """Keep what the calls need.

        Args:
            recovery: the configuration whose credential attests.
            attests_with: that of a person who attests, as they would type it; None if it is not known.
        """
        self.definitions = [tool.definition(top) for tool in tools]
        self._schemas = {each.name: each.input_schema for each in self.definitions}
        self._tools = {tool.name: tool for tool in tools}
        self._lines = lines
        self._recovery = recovery
        self._attests_with = attests_with
        self._long_answers = ResultPager()

    def knows(self, name: str) -> bool:
        """Return whether there is such a tool."""
        return name in self._tools

    def call(self, name: str, arguments: Mapping[str, Any]) -> Result:
        """Return what became of a call, in the form of `OUTCOME` (`tools`).

        Blocks: as the same command of a shell does. Idempotent: a change is, by its key.
        """
        trouble = _check_arguments(self._schemas[name], arguments)
        if trouble is not None:
            return _refused(trouble)
        if REST in arguments:
            rest = self._long_answers.rest(str(arguments[REST]))
            return rest or _refused(f"{REST} is not kept any more; make the call again without it")
        tool = self._tools[name]
        if tool.takes is not None and "/" in str(arguments["run"]):
            # Else `show` gives a definition, which may hold secrets, and a statement is about a run that nobody read.
            return _refused("run takes the id of a run here; `runs` lists them")
        if name == PROPOSE:
            shown = self._carried_out("show", {"run": arguments["run"]})
            return self._long_answers.fitting(_proposal(shown, arguments["attempt"], self._attests_with))
        credential = {"config": str(self._recovery)} if tool is ATTESTING else {}
        result = self._carried_out(tool.command, {**arguments, **credential})
        if name == "why" and len(result.get("answer", ())) > MAX_UNGROUPED_ROWS:
            result["answer"] = _group_occurrences(result["answer"])
        return self._long_answers.fitting(_marked(result))

    def _carried_out(self, command: str, arguments: Mapping[str, Any]) -> Result:
        line = json.dumps({**arguments, "command": command}).encode()
        answer = msgspec.to_builtins(self._lines.execute(Line(1, line), accept_aliases=False))
        return {key: value for key, value in answer.items() if key not in {"line", "command", "text"}}


def _group_occurrences(rows: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Merge consecutive rows of `why` that differ only in their time, so that they do not bury the others."""
    groups = (list(same) for _, same in groupby(rows, key=lambda row: {**row, "at": None}))
    return [{**same[0], "until": same[-1]["at"], "times": len(same)} for same in groups]


def _check_arguments(schema: Mapping[str, Any], arguments: Mapping[str, Any]) -> str | None:
    """Return what is wrong with the names of a call's arguments; the command itself judges their values."""
    known = schema["properties"]
    for name in arguments:
        if name not in known:
            return f"{quoted(name)} is no argument of this tool; {suggestion(name, known)}"
    missing = [name for name in schema["required"] if arguments.get(name) is None]
    return f"{missing[0]} is missing" if missing and REST not in arguments else None


def _refused(detail: str) -> Result:
    return {"certainty": "not_done", "problem": {"detail": detail}}


def _proposal(shown: Result, n: object, recovery_hint: str | None) -> Result:
    """Turn the result of `show` into the evidence and the command for attesting attempt `n`."""
    if shown["certainty"] != "done":
        return _marked(shown)
    try:
        run = ApiResult(shown["answer"], ShowForm).value
    except UnexpectedResponse as error:
        return _refused(str(error))
    attempt = next((each for each in run.attempts if str(each.n) == str(n)), None)
    if attempt is None:
        return _refused(f"run {run.run_id} has no attempt {n}")
    if not is_attestable(attempt):
        return _refused(f"attempt {n} of run {run.run_id} is {attempt.state}: there is nothing to attest")
    evidence = {
        "namespace": run.namespace,
        "schedule": run.schedule,
        "scheduled_for": run.scheduled_for,
        "run_id": run.run_id,
        "state": run.state,
        "unknown_because": run.unknown_because,
        "attempt": json.loads(msgspec.json.encode(attempt)),
    }
    command = attest_command(run.run_id, attempt.n, attempt.row_revision, recovery_hint).strip()
    return {**shown, "answer": {"for_a_person": MAKE_SURE, "command": command, **mark_untrusted(evidence)}}


def _marked(result: Result) -> Result:
    return result | {name: mark_untrusted(result[name]) for name in ("answer", "problem") if name in result}
