"""What client commands share, in a shell and on a runner's standard input: their options, and how they end."""

from argparse import Namespace
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from secrets import SystemRandom
from typing import Any, Final, TypeAlias, TypeVar

from fencepost.cli import change_text, output
from fencepost.cli.next import parse_time_ms
from fencepost.cli.parser import Commands, Parser, add_command, text_argument
from fencepost.client.failover import Result
from fencepost.client.sync import Client, with_query
from fencepost.config.nearest import quoted
from fencepost.config.toml_file import NAME_FORM
from fencepost.errors import Exit, Failure, Mistake, Unwritten
from fencepost.models.requests import ScheduleName
from fencepost.runner.ids import NAME, instant_text, uuid7, uuid7_ms

F = TypeVar("F")

DEFAULT_CONFIG: Final = "default: $FENCEPOST_CONFIG, then .fencepost/operator.toml, then /etc/fencepost/operator.toml"
OTHER_FORM: Final = "the answer is not in the form that this version knows; --json shows it as it is"


@dataclass(frozen=True, slots=True)
class Shell:
    """What a client command works with.

    Attributes:
        connect: returns the client, always the same one.
        say: gives the person one text, beside the answer that it tells of, or raises Unwritten.
        say_error: gives the person one text as what a command wrote to standard error, or raises Unwritten.
        warn: gives the person one line that is no answer.
        now_ms: wall clock, milliseconds since the epoch.
        draw: writes what a command tells as this person, or a pipe, is to read it.
        confirm: puts a question to a person at a terminal and returns whether it was answered with yes; None where none sits.
        sleep: waits so many seconds before a command that follows something looks again; None where none may follow.
        recovery: returns the configuration that attests, as the person would type it; None if it is not known.
        body: of an `apply` that brings its schedules along instead of naming a file.
        deprecated: reports the use of a deprecated alias; None where aliases are not accepted.
    """

    connect: Callable[[], Client]
    write: Callable[[str, object], None]
    write_error: Callable[[str], None]
    warn: Callable[[str], None]
    now_ms: Callable[[], int]
    render: output.Render = output.plain
    confirm: Callable[[str], bool] | None = None
    sleep: Callable[[float], None] | None = None
    recovery: Callable[[], str | None] = lambda: None
    body: bytes | None = None
    deprecated: Callable[[str], None] | None = None

    @property
    def client(self) -> Client:
        """Return the client."""
        return self.connect()

    def show(self, arguments: Namespace, answer: Result, text: Callable[[Any], output.Page]) -> Exit:
        """Show an answer, as text or with `--json` as it is."""
        self.warn_if_stale(answer)
        if arguments.json:
            self.write(output.as_json(answer.content), answer.content)
        else:
            self.write(self.render(told(answer.content, text), arguments.local), answer.content)
        return Exit.DONE

    def show_page(
        self, arguments: Namespace, path: str, query: dict[str, str], text: Callable[[Any], output.Page]
    ) -> Exit:
        """Show a page of a list and how to ask for the next one."""
        if arguments.before is not None:
            query["before"] = arguments.before
        answer = self.client.read(path, query)
        done = self.show(arguments, answer, text)
        if answer.next_page is not None:
            self.warn(f"there may be older ones: --before {answer.next_page}")
        return done

    def change(self, arguments: Namespace, path: str, body: bytes) -> Exit:
        """Send a change and show its outcome; a change that was done stays done if the output fails."""
        return self.changed(arguments, path, body)[0]

    def changed(self, arguments: Namespace, path: str, body: bytes, *, aside: bool = False) -> tuple[Exit, Any]:
        """As `change`; return the answer, too.

        Args:
            aside: the outcome goes to standard error, since standard output is for what a run writes.
        """
        key = self.key(arguments)
        done = self.client.change(worded(arguments, path), body, key).content
        try:
            outcome = self.render(change_text.outcome(done), False)  # noqa: FBT003 -- as `Draw` says
            self.write_error(outcome) if aside else self.write(outcome, done)
        except (Unwritten, KeyboardInterrupt) as fault:
            what = "on record" if change_text.is_skipped(done) else "done"
            self.warn(f"{what} (key {key}), but {str(fault) or 'interrupted while writing the output'}")
        if not change_text.is_skipped(done):
            return Exit.DONE, done
        self.warn(f"not launched: {change_text.skipped(done)}")
        return Exit.REFUSED, done

    def key(self, arguments: Namespace) -> str:
        """Return the operation key of a change: the one that the person repeats, or a fresh one."""
        return uuid7(self.now_ms(), SystemRandom()) if arguments.key is None else parse_key(arguments.key)

    def warn_if_stale(self, answer: Result) -> None:
        """Warn if a voter answered from its own checkpoint."""
        if answer.stale_index is not None:
            self.warn(
                f"stale: no owner was reached; this is one voter's own checkpoint at applied index {answer.stale_index}"
            )


Handler: TypeAlias = Callable[[Namespace, Shell], Exit]
"""Carries out a command; raises Mistake, Failure, Uncertain or Unwritten."""


def add_read(commands: Commands, name: str, what: str, do: Handler) -> Parser:
    """Add a command that changes nothing."""
    command = add_client(commands, name, what, do)
    add_output_options(command)
    return command


def add_output_options(command: Parser, what: str = "") -> None:
    """Add the forms in which an answer can be had; `what` says of which answer, if not of every one."""
    command.add_argument("--json", action="store_true", help=f"print JSON{what}")
    command.add_argument("--local", action="store_true", help=f"show times in the local time zone instead of UTC{what}")


def add_change(commands: Commands, name: str, what: str, do: Handler) -> Parser:
    """Add a command that asks for a change."""
    command = add_client(commands, name, what, partial(_change, do))
    command.add_argument(
        "--key", metavar="K", help="idempotency key, to retry a change whose outcome is unknown (default: a new key)"
    )
    command.add_argument("--because", metavar="TEXT", type=text_argument, help="reason to record in the audit log")
    return command


def _change(do: Handler, arguments: Namespace, shell: Shell) -> Exit:
    """Carry out a command that changes something, with a client that knows whether a person repeats it."""
    connect = cache(lambda: replace(shell.connect(), repeats=arguments.key is not None))
    return do(arguments, replace(shell, connect=connect))


def worded(arguments: Namespace, path: str) -> str:
    """Return the path of a change with why the person wants it, if they said so."""
    return path if arguments.because is None else with_query(path, because=arguments.because)


def add_time_range(command: Parser) -> None:
    """Add `--from` and `--to`, both included."""
    for name, what in (("from", "first"), ("to", "last")):
        told = f"{what} scheduled time, inclusive (UTC unless it has an offset)"
        command.add_argument(f"--{name}", dest=what, required=True, metavar="ISO", help=told)


def add_client(commands: Commands, name: str, what: str, do: Handler) -> Parser:
    """Add a command that speaks to voters."""
    command = add_command(commands, name, what)
    command.set_defaults(do=do)
    command.add_argument(
        "--config",
        type=Path,
        metavar="FILE",
        help=f"client configuration: operator.toml or recovery.toml ({DEFAULT_CONFIG})",
    )
    return command


def told(content: Any, text: Callable[[Any], F]) -> F:  # noqa: ANN401  # whatever JSON can hold
    """Return what an answer tells a person.

    Raises:
        Failure: a voter of another version answered in another form.
    """
    try:
        return text(content)
    except (KeyError, IndexError, TypeError, AttributeError) as fault:
        raise Failure(OTHER_FORM) from fault


def parse_key(text: str) -> str:
    """Return a key that a person repeats, as it goes on the wire.

    Raises:
        Mistake: it is no UUID of version 7.
    """
    key = text.lower()
    if uuid7_ms(key) is None:
        raise Mistake(f"--key {quoted(text)} is not a key: a UUID of version 7, as printed with an unknown outcome")
    return key


def schedule_name(text: str, kind: str = "schedule") -> ScheduleName:
    """Return the schedule, or what else of a namespace, that `NAMESPACE/NAME` names.

    Raises:
        Mistake: the text has another form.
    """
    namespace, _, name = text.partition("/")
    if NAME.fullmatch(namespace) is None or NAME.fullmatch(name) is None:
        raise Mistake(f"{quoted(text)} is no {kind}: NAMESPACE/NAME, each {NAME_FORM}")
    return ScheduleName(namespace, name)


def time_argument(text: str, option: str) -> str:
    """Return an instant that an option states, as it goes on the wire; raises Mistake as `instant_ms`."""
    return instant_text(parse_time_ms(text, option))
