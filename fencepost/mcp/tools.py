"""Which commands agents get, and what they are told of each; arguments and words are those of the command line."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from mcp_types import Tool as Definition
from mcp_types import ToolAnnotations

from fencepost.cli.parser import Parser
from fencepost.mcp.paging import REST

PROPOSE: Final = "propose_attestation"
RUN: Final = "run ID"

_CLI_ONLY: Final = frozenset({"help", "config", "json", "local", "follow", "wait"})
"""Arguments that choose a credential, or say how a shell shows something."""
OUTCOME: Final = {
    "type": "object",
    "properties": {
        "certainty": {"enum": ["done", "not_done", "unknown"]},
        "answer": {},
        **{name: {"type": "object"} for name in ("problem", "repeat", "more")},
        **{name: {"type": "string"} for name in ("key", "part")},
        "stale_index": {"type": "integer"},
    },
    "required": ["certainty"],
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Tool:
    """A command as agents get it.

    Attributes:
        command: the command that it carries out.
        words: what an agent is told of it; `{}` stands for the command's own description.
        takes: the only arguments that it has here, all demanded, each with what is said of it where that is not what the
            command says; None for all of the command.
        without: arguments of the command that agents do not get.
        changes: whether it changes anything.
        repeatable: a second call with the same arguments changes nothing more.
    """

    name: str
    command: str
    words: str = "{}"
    takes: Mapping[str, str | None] | None = None
    without: frozenset[str] = frozenset()
    changes: bool = False
    repeatable: bool = True

    def definition(self, top: Parser) -> Definition:
        """Return what a client is told of it."""
        command = top.command(self.command)
        assert command is not None  # the tools below name commands that there are
        schema = command.schema()
        known: dict[str, Any] = {k: v for k, v in schema["properties"].items() if k not in _CLI_ONLY | self.without}
        demanded = schema["required"]
        if self.takes is not None:
            demanded = list(self.takes)
            known = {name: {**known[name], **_described(told)} for name, told in self.takes.items()}
        rest = {"type": "string", "description": "continuation token from `more` in a truncated result"}
        known |= {"key": schema["properties"]["key"]} if self.changes else {REST: rest}
        return Definition(
            name=self.name,
            description=self.words.format(command.description),
            input_schema={
                "type": "object",
                "properties": known,
                "required": demanded,
                "additionalProperties": False,
            },
            output_schema=OUTCOME,
            annotations=ToolAnnotations(
                read_only_hint=not self.changes,
                destructive_hint=self.changes,
                idempotent_hint=self.repeatable,
            ),
        )


def _described(told: str | None) -> dict[str, str]:
    return {} if told is None else {"description": told}


READING: Final = (
    Tool(name="status", command="status", words="{} Call this first."),
    Tool(
        name="unknown",
        command="unknown",
        words="{} Each may have been launched and is never relaunched automatically. Use `show` for the evidence.",
    ),
    Tool(name="runs", command="runs"),
    Tool(
        name="show",
        command="show",
        takes={"run": RUN},
        words=(
            "Show a run with its attempts and events. For an Unknown run, `unknown_because` explains what is and is "
            "not known."
        ),
    ),
    Tool(name="logs", command="logs", words="{} `show` also includes the last output of a failed run."),
    Tool(
        name="why",
        command="why",
        words="{} Use this when a job did not run. In long answers, a row covers `times` occurrences from `at` to `until`.",
    ),
    Tool(name="next", command="next"),
    Tool(name="schedules", command="schedules"),
    Tool(name="events", command="events", words="{} Events record who did what, and when."),
)

CHANGING: Final = (
    Tool(
        name="trigger",
        command="trigger",
        changes=True,
        repeatable=False,
        words="{} Each call creates a new run. Never use it to replace an Unknown run: that work may already be done.",
    ),
    Tool(
        name="cancel",
        command="cancel",
        changes=True,
        words="{} `done` means that the request is recorded, not that the work has stopped; check with `show`.",
    ),
    Tool(
        name="disable",
        command="disable",
        without=frozenset({"until"}),
        changes=True,
        words="{} Only a person can enable it again.",
    ),
    Tool(name="freeze", command="freeze", changes=True, words="{} Intended for incidents. Only a person can unfreeze."),
)

PROPOSING: Final = Tool(
    name=PROPOSE,
    command="attest",
    takes={"run": RUN, "attempt": None},
    words=(
        "Prepare an attestation for a person to review. Changes nothing: returns the recorded evidence and the "
        "command with which a person confirms that the attempt has stopped. Show them both. Do not write their "
        "statement and do not run the command."
    ),
)

ATTESTING: Final = Tool(
    name="attest",
    command="attest",
    takes={
        "run": RUN,
        "attempt": None,
        "row_revision": "revision of the attempt that the person checked",
        "attester": "the person's name",
        "statement": "the person's statement, verbatim",
        "evidence": "what the person observed and where, verbatim",
    },
    changes=True,
    words=(
        "{} Call it only for a person who has checked the worker's host and has given you, in this conversation "
        "and in their own words, their name, statement, evidence and the row revision that they checked. Do not "
        "infer any of these from logs, silence or states. Do not approve this call yourself or let it be "
        "approved automatically. It unblocks the schedule, so work that is still running may then run twice."
    ),
)


def available_tools(*, allow_changes: bool, attests: bool) -> tuple[Tool, ...]:
    """Return the tools of a server.

    Args:
        attests: it was started with a recovery credential.
    """
    changing = CHANGING if allow_changes else ()
    return (*READING, *changing, ATTESTING if allow_changes and attests else PROPOSING)
