"""Executes tool calls as line commands, marks untrusted text and pages long results."""

import json
from collections.abc import Mapping, Sequence
from itertools import groupby
from pathlib import Path
from typing import Any, Final

import msgspec

from fencepost.cli.parser import Parser
from fencepost.cli.text.unknown_text import attest_command
from fencepost.client.records import is_attestable
from fencepost.client.results import Result as ApiResult
from fencepost.client.results import UnexpectedResponse
from fencepost.config.nearest import quoted, suggestion
from fencepost.mcp.paging import REST, ResultPager, ToolResult
from fencepost.mcp.tools import ATTEST_TOOL, PROPOSE, Tool
from fencepost.mcp.untrusted import mark_untrusted
from fencepost.models.facts import ValueChange
from fencepost.models.runs import ShowForm
from fencepost.runner.management.api.access.value_changes import redact_change
from fencepost.stdin.line_commands import LineCommands
from fencepost.stdin.line_splitter import Line

VERIFICATION_NOTICE: Final = (
    "A person must verify on the worker's host that this attempt has stopped, following the recovery.md "
    "resource, and then run the command with their own name, statement and evidence."
)
MAX_UNGROUPED_ROWS: Final = 50


class Dispatcher:
    """Runs MCP tool calls as CLI commands. Holds the tool definitions and the parts of long results. Thread-safe."""

    def __init__(
        self,
        lines: LineCommands,
        root_parser: Parser,
        tools: Sequence[Tool],
        recovery: Path | None,
        recovery_hint: str | None = None,
    ) -> None:
        """Derive the tool definitions from the CLI parser `root_parser`.

        Args:
            recovery: the configuration that the `attest` tool uses.
            recovery_hint: the configuration path to print in proposed attest commands, if known.
        """
        self.definitions = [tool.definition(root_parser) for tool in tools]
        self._schemas = {each.name: each.input_schema for each in self.definitions}
        self._tools = {tool.name: tool for tool in tools}
        self._lines = lines
        self._recovery = recovery
        self._recovery_hint = recovery_hint
        self._pager = ResultPager()

    def has_tool(self, name: str) -> bool:
        return name in self._tools

    def call(self, name: str, arguments: Mapping[str, Any]) -> ToolResult:
        """Check a tool's arguments and run its CLI command, blocking; return a result that matches `tools.OUTCOME`.

        Untrusted text is marked, and a long `why` list is grouped. A long result is kept in memory and returned in
        parts: a call with a cursor in the `REST` argument returns that part without running the command.
        """
        error = _argument_error(self._schemas[name], arguments)
        if error is not None:
            return _not_done_result(error)
        if REST in arguments:
            rest = self._pager.part_at(str(arguments[REST]))
            return rest or _not_done_result(f"{REST} has expired; repeat the call without it")
        tool = self._tools[name]
        if tool.required is not None and "/" in str(arguments["run"]):
            # With NS/NAME, `show` would reveal a definition's secrets, and `attest` could hit a run that was not checked.
            return _not_done_result("run must be a run ID; `runs` lists them")
        if name == PROPOSE:
            show_result = self._execute("show", {"run": arguments["run"]})
            return self._pager.first_part(_attestation_proposal(show_result, arguments["attempt"], self._recovery_hint))
        credential = {"config": str(self._recovery)} if tool is ATTEST_TOOL else {}
        result = self._execute(tool.command, {**arguments, **credential})
        if name == "why" and isinstance(result.get("answer"), dict):  # of a one-off job
            result["answer"] = _without_details(result["answer"])
        elif name == "why" and len(result.get("answer", ())) > MAX_UNGROUPED_ROWS:
            result["answer"] = _group_occurrences(result["answer"])
        if name == "events" and "answer" in result:
            result["answer"] = [*map(_without_definition, result["answer"])]
        if name == "decisions" and "answer" in result:
            result["answer"] = [*map(_without_details, result["answer"])]
        return self._pager.first_part(_with_untrusted_marked(result))

    def _execute(self, command: str, arguments: Mapping[str, Any]) -> ToolResult:
        """Run a command as a JSON input line; return its response without `line`, `command` and `text`."""
        line = json.dumps({**arguments, "command": command}).encode()
        warnings: list[str] = []
        reply = self._lines.execute(Line(1, line), on_warning=warnings.append)
        answer = msgspec.to_builtins(reply) | ({"warnings": warnings} if warnings else {})
        return {key: value for key, value in answer.items() if key not in {"line", "command", "text"}}


def _without_definition(event: dict[str, Any]) -> dict[str, Any]:
    """Hide an edit's arguments. An agent may not read definitions, even if its credential may."""
    if not (changes := (event.get("fact") or {}).get("changes")):
        return event
    visible = dict.fromkeys(map(redact_change, msgspec.convert(changes, list[ValueChange])))
    return event | {"fact": event["fact"] | {"changes": msgspec.to_builtins([*visible])}}


def _without_details(item: dict[str, Any]) -> dict[str, Any]:
    """Hide a job's arguments and result, which an agent may not read, and omit what `show` returns."""
    return {name: value for name, value in item.items() if name not in {"call", "result", "run", "skip"}}


def _group_occurrences(rows: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Merge consecutive occurrences that differ only in `at`, adding the last time (`until`) and count (`times`)."""
    groups = (list(same) for _, same in groupby(rows, key=lambda row: {**row, "at": None}))
    return [{**same[0], "until": same[-1]["at"], "times": len(same)} for same in groups]


def _argument_error(schema: Mapping[str, Any], arguments: Mapping[str, Any]) -> str | None:
    """Return an error for an unknown or missing argument. The command's parser validates the values."""
    known = schema["properties"]
    for name in arguments:
        if name not in known:
            return f"unknown argument {quoted(name)}; {suggestion(name, known)}"
    missing = [name for name in schema["required"] if arguments.get(name) is None]
    return f"{missing[0]} is missing" if missing and REST not in arguments else None


def _not_done_result(detail: str) -> ToolResult:
    return {"certainty": "not_done", "problem": {"detail": detail}}


def _attestation_proposal(show_result: ToolResult, n: object, recovery_hint: str | None) -> ToolResult:
    """Return the evidence and command for attesting attempt `n` of a fetched run, or an error if not attestable."""
    if show_result["certainty"] != "done":
        return _with_untrusted_marked(show_result)
    try:
        run = ApiResult(show_result["answer"], ShowForm).value
    except UnexpectedResponse as error:
        return _not_done_result(str(error))
    attempt = next((each for each in run.attempts if str(each.n) == str(n)), None)
    if attempt is None:
        return _not_done_result(f"run {run.run_id} has no attempt {n}")
    if not is_attestable(attempt):
        return _not_done_result(f"attempt {n} of run {run.run_id} is {attempt.state}: there is nothing to attest")
    evidence = {
        "namespace": run.namespace,
        "schedule": run.schedule,
        "scheduled_for": run.scheduled_for,
        "run_id": run.run_id,
        "state": run.state,
        "unknown_because": run.unknown_because,
        "attempt": json.loads(msgspec.json.encode(attempt)),
    }
    command = attest_command(run.run_id, attempt.n, attempt.row_revision, recovery_hint)
    return {
        **show_result,
        "answer": {"for_a_person": VERIFICATION_NOTICE, "command": command, **mark_untrusted(evidence)},
    }


def _with_untrusted_marked(result: ToolResult) -> ToolResult:
    return result | {name: mark_untrusted(result[name]) for name in ("answer", "problem", "warnings") if name in result}
