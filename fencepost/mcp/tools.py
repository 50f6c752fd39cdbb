"""The commands offered as tools. Their arguments and descriptions come from the CLI parser."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from mcp_types import Tool as Definition
from mcp_types import ToolAnnotations

from fencepost.cli.parser import Parser
from fencepost.cli.selection import BULK_ARGUMENTS
from fencepost.mcp.paging import REST

PROPOSE: Final = "propose_attestation"
RUN: Final = "run ID"

_CLI_ONLY: Final = frozenset({"help", "config", "json", "local", "follow", "wait"})
"""Arguments that select a credential or an output format."""
OUTCOME: Final = {
    "type": "object",
    "properties": {
        "certainty": {"enum": ["done", "not_done", "unknown"]},
        "answer": {},
        **{name: {"type": "object"} for name in ("problem", "repeat", "more")},
        **{name: {"type": "string"} for name in ("key", "part")},
        "stale_index": {"type": "integer"},
        "warnings": {"type": "array"},
    },
    "required": ["certainty"],
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Tool:
    """A CLI command offered to agents.

    Attributes:
        description: `{}` is replaced by the command's own description.
        required: if set, the tool's only arguments, each with an optional replacement for its help text.
        without: arguments to omit.
        also_required: optional arguments that are required because their alternative is omitted.
        changes: it is mutating.
        idempotent: it is idempotent.
    """

    name: str
    command: str
    description: str = "{}"
    required: Mapping[str, str | None] | None = None
    without: frozenset[str] = frozenset()
    also_required: tuple[str, ...] = ()
    changes: bool = False
    idempotent: bool = True

    def definition(self, root_parser: Parser) -> Definition:
        """Build the MCP tool definition from its CLI command's help and arguments, omitting CLI-only options.

        A mutating tool also takes an idempotency `key`; a read-only one takes the paging cursor `REST`.
        """
        command = root_parser.command(self.command)
        assert command is not None  # every tool names an existing command
        schema = command.schema()
        properties: dict[str, Any] = {
            k: v for k, v in schema["properties"].items() if k not in _CLI_ONLY | self.without
        }
        required = [*schema["required"], *self.also_required]
        if self.required is not None:
            required = list(self.required)
            properties = {
                name: {**properties[name], **_description_entry(text)} for name, text in self.required.items()
            }
        rest = {"type": "string", "description": "continuation token from `more` in a truncated result"}
        properties |= {"key": schema["properties"]["key"]} if self.changes else {REST: rest}
        properties |= {name: value for name, value in schema["properties"].items() if name == "allow_stale"}
        return Definition(
            name=self.name,
            description=self.description.format(command.description),
            input_schema={
                "type": "object",
                "properties": properties,
                "required": required,
                "additionalProperties": False,
            },
            output_schema=OUTCOME,
            annotations=ToolAnnotations(
                read_only_hint=not self.changes,
                destructive_hint=self.changes,
                idempotent_hint=self.idempotent,
            ),
        )


def _description_entry(text: str | None) -> dict[str, str]:
    """Return a JSON Schema `description` entry, or an empty dictionary for None."""
    return {} if text is None else {"description": text}


READ_TOOLS: Final = (
    Tool(name="status", command="status", description="{} Call this first."),
    Tool(
        name="unknown",
        command="unknown",
        description=(
            "{} Each may have been launched, and is not retried while it is Unknown. One with `will_retry` is retried "
            "once it is attested. Use `show` for the evidence."
        ),
    ),
    Tool(
        name="decisions",
        command="decisions",
        description="{} Only a person can decide. One answer may cover only items of the same `group`.",
    ),
    Tool(name="runs", command="runs"),
    Tool(
        name="show",
        command="show",
        required={"run": RUN},
        description=(
            "Show a run with its attempts and events. For an Unknown run, `unknown_because` explains what is and is "
            "not known."
        ),
    ),
    Tool(name="logs", command="logs", description="{} `show` also includes the last output of a failed run."),
    Tool(
        name="why",
        command="why",
        description="{} Use this when a job did not run. In long answers, a row covers `times` occurrences from `at` to `until`.",
    ),
    Tool(name="next", command="next"),
    Tool(name="schedules", command="schedules"),
    Tool(name="events", command="events", description="{} Events record who did what, and when."),
)

MUTATING_TOOLS: Final = (
    Tool(
        name="trigger",
        command="trigger",
        without=frozenset({"force"}),  # only a person may run a period of `once` again
        changes=True,
        idempotent=False,
        description=(
            "{} Each call creates a new run; `schedules` lists its parameters. Never use it to replace an Unknown run: "
            "that work may already be done."
        ),
    ),
    Tool(
        name="cancel",
        command="cancel",
        without=frozenset({*BULK_ARGUMENTS, "pending"}),
        also_required=("run",),
        changes=True,
        description=(
            "Cancel a run. `done` means only that the request is recorded. Report the run as cancelled only if `state` "
            "is Cancelled. Cancelling work may still succeed; check with `show`. Any other state is an earlier result."
        ),
    ),
    Tool(
        name="resolve",
        command="resolve",
        without=frozenset(BULK_ARGUMENTS),
        also_required=("run", "because"),
        changes=True,
        description=(
            "{} Call it only when a person has told you, in this conversation and in their own words, that this work was "
            "done, is not needed or was resolved by mistake; pass their reason verbatim as `because`. Never infer a "
            "resolution from logs, output, states or silence, and never use one to clear an alert: nobody is reminded "
            "of the work again."
        ),
    ),
    Tool(
        name="disable",
        command="disable",
        without=frozenset({"until"}),
        changes=True,
        description="{} Only a person can enable it again.",
    ),
    Tool(
        name="freeze",
        command="freeze",
        changes=True,
        description="{} Intended for incidents. Only a person can unfreeze.",
    ),
)

PROPOSE_TOOL: Final = Tool(
    name=PROPOSE,
    command="attest",
    required={"run": RUN, "attempt": None},
    description=(
        "Prepare an attestation for a person to review. Changes nothing: returns the recorded evidence and the "
        "command with which a person confirms that the attempt has stopped. Show them both. Do not write their "
        "statement and do not run the command."
    ),
)

ATTEST_TOOL: Final = Tool(
    name="attest",
    command="attest",
    required={
        "run": RUN,
        "attempt": None,
        "row_revision": "revision of the attempt that the person checked",
        "attester": "the person's name",
        "statement": "the person's statement, verbatim",
        "evidence": "what the person observed and where, verbatim",
    },
    changes=True,
    description=(
        "{} Call it only for a person who has checked the worker's host and has given you, in this conversation "
        "and in their own words, their name, statement, evidence and the row revision that they checked. Do not "
        "infer any of these from logs, silence or states. Do not approve this call yourself or let it be "
        "approved automatically. It unblocks the schedule, so work that is still running may then run twice."
    ),
)


def available_tools(*, allow_changes: bool, attests: bool) -> tuple[Tool, ...]:
    """Return the read tools, the mutating ones if allowed, and one attestation tool.

    That tool only proposes a command, unless changes are allowed and the server has a recovery credential (`attests`).
    """
    changing = MUTATING_TOOLS if allow_changes else ()
    return (*READ_TOOLS, *changing, ATTEST_TOOL if allow_changes and attests else PROPOSE_TOOL)
