"""Builds and runs commands that send one mutation and print its response."""

from argparse import Namespace
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Literal, TypeAlias

from msgspec.structs import asdict

from fencepost.cli.arguments import parse_job_name, schedule_name
from fencepost.cli.parser import Commands, Parser, text_argument
from fencepost.cli.run_lookup import RUN_HELP, resolve_run_for_change
from fencepost.cli.shell import Shell, add_change
from fencepost.config.nearest import quoted
from fencepost.duration import BadDuration, parse_duration_ms
from fencepost.errors import Exit, InputError
from fencepost.models.calls import Mutation, Subject
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.ids import MAX_TIMESTAMP_MS, format_timestamp, uuid7_ms

_POSITIONALS: Final = {
    Subject.SCHEDULE: ("schedule", "NS/NAME", "schedule name"),
    Subject.ENDPOINT: ("endpoint", "NS/NAME", "endpoint name"),
    Subject.JOB: ("job", "NS/ID", "namespace and the submitter's job ID"),
    Subject.RUN: ("run", "RUN", RUN_HELP),
    Subject.WORKER: ("worker", "WORKER", "worker name"),
    Subject.VOTER: ("name", "NAME", "voter name"),
}
"""Name, metavar and help. The names are public, as JSON arguments on standard input and in MCP."""

Warnings: TypeAlias = Callable[[Namespace, Any, Shell], Iterable[str]]
"""Returns the warnings to print after a change, given its arguments, its response and the shell."""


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


def add_mutation(
    commands: Commands,
    name: str,
    mutation: Mutation[Any, Any],
    description: str,
    *options: Option,
    warnings: Warnings = lambda *_: (),
) -> None:
    """Add a command whose positional argument, if any, is its mutation's subject."""
    parser = add_change(commands, name, description, partial(_send_mutation, mutation, options, warnings))
    if mutation.subject is not None:
        add_subject(parser, mutation.subject)
    for option in options:
        if option.kind == "switch":
            parser.add_argument(option.flag, dest=option.field, action="store_true", help=option.help)
        else:
            parser.add_argument(
                option.flag, dest=option.field, metavar=option.metavar, type=text_argument, help=option.help
            )


def add_subject(parser: Parser, subject: Subject) -> None:
    """Add the positional argument that names an object of this kind."""
    name, metavar, description = _POSITIONALS[subject]
    is_validated_later = subject in {Subject.SCHEDULE, Subject.ENDPOINT}  # with a more specific message
    parser.add_argument(name, metavar=metavar, type=str if is_validated_later else text_argument, help=description)


def _send_mutation(
    mutation: Mutation[Any, Any], options: Sequence[Option], warnings: Warnings, arguments: Namespace, shell: Shell
) -> Exit:
    """Build the command's request from its arguments, send it to the cluster and print the outcome.

    A duration counts from the idempotency key's time, so that a retry with `--key` sends the same request.
    """
    fields = {} if mutation.subject is None else _subject_fields(mutation.subject, arguments, shell)
    key = shell.key(arguments)
    for option in options:
        if (value := getattr(arguments, option.field)) is None:
            continue
        if option.kind == "future_time":
            value = _future_time(value, option.flag, uuid7_ms(key) or shell.now_ms())
        fields[option.field] = value
    code, result = shell.submit(Namespace(**{**vars(arguments), "key": key}), mutation.call(mutation.body(**fields)))
    for line in () if result.value_or_none is None else warnings(arguments, result.value, shell):
        shell.warn(line)
    return code


def _subject_fields(subject: Subject, arguments: Namespace, shell: Shell) -> dict[str, object]:
    """Convert the positional argument to request fields; raises InputError if it is malformed.

    An abbreviated run is looked up in the cluster, which may ask for confirmation or raise Failure.
    """
    match subject:
        case Subject.SCHEDULE:
            return asdict(schedule_name(arguments.schedule))
        case Subject.ENDPOINT:
            return asdict(schedule_name(arguments.endpoint, "endpoint"))
        case Subject.JOB:
            return asdict(parse_job_name(arguments.job))
        case Subject.RUN:
            return {"run_id": resolve_run_for_change(arguments, shell)}
        case Subject.WORKER:
            return {"worker": arguments.worker}
        case Subject.VOTER:
            return {"voter": arguments.name}


def _future_time(text: str, flag: str, from_ms: int) -> str:
    """Convert an ISO 8601 time, or a duration after `from_ms`, to an API timestamp.

    Raises an InputError about `flag`.
    """
    at_ms = parse_utc_ms(text)
    if at_ms is None:
        with suppress(BadDuration):
            at_ms = from_ms + parse_duration_ms(text)
    if at_ms is None or at_ms > MAX_TIMESTAMP_MS:
        raise InputError(
            f"{flag} {quoted(text)} is not a valid timestamp or duration; write 2026-03-29T01:00:00Z or 2h"
        )
    return format_timestamp(at_ms)
