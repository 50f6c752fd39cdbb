"""Declarations of CLI commands that send one mutation and print its response. `cli.declared` builds their parsers."""

from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Literal

from fencepost.models.calls import Mutation


class Group(StrEnum):
    """The headings of `fencepost --help`, in order."""

    START = "Get started"
    SCHEDULES = "Manage schedules"
    RUNS = "Run and inspect jobs"
    JOBS = "One-off jobs"
    WEBHOOKS = "Webhooks and notifications"
    MONITOR = "Monitor"
    CLUSTER = "Operate a cluster"
    ACCESS = "Manage access"
    RECOVERY = "Recover from incidents"


@dataclass(frozen=True, slots=True)
class Option:
    """A command-line option that sets an optional field of the request.

    Attributes:
        kind: a `switch` takes no value; a `future_time` is a timestamp or a duration from now.
    """

    flag: str
    field: str
    kind: Literal["switch", "text", "future_time"]
    help: str
    metavar: str | None = None


@dataclass(frozen=True, slots=True)
class CliCommand:
    """A command whose positional argument, if any, is its mutation's subject.

    Attributes:
        name: one word, or two for a subcommand such as `clock accept`.
        description: starts with a verb; command lists show its first sentence.
        group: None for a subcommand.
    """

    name: str
    mutation: Mutation[Any, Any]
    description: str
    group: Group | None = None
    options: tuple[Option, ...] = ()
