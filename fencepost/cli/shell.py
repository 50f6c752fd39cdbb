"""The environment and common options of API commands, whether run from a shell, standard input or MCP."""

from argparse import Namespace
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from secrets import SystemRandom
from typing import Final, NoReturn, TypeAlias

from msgspec import Struct, to_builtins

from fencepost.cli import output
from fencepost.cli.parser import Commands, Parser, add_command, between, text_argument
from fencepost.cli.text import change_text
from fencepost.client import api
from fencepost.client.operator_calls import unsettled
from fencepost.client.results import Result
from fencepost.client.sync import Client
from fencepost.config.nearest import quoted
from fencepost.errors import Exit, Failure, InputError, OutputError, StaleRead, Uncertain
from fencepost.models.calls import Change, Read
from fencepost.models.outstanding.outstanding_work import UnfinishedForm
from fencepost.runner.ids import uuid7, uuid7_ms

DEFAULT_CONFIG: Final = "default: $FENCEPOST_CONFIG or $FENCEPOST_CLIENT_SECRET, then .fencepost/operator.toml, then /etc/fencepost/operator.toml"
PAGE: Final = 1_000


@dataclass(frozen=True, slots=True)
class Shell:
    """The client, output streams and clock that a command uses.

    Attributes:
        connect: returns the client; cached, and not called by offline commands.
        write: prints a text, given with the JSON value that it represents; raises OutputError.
        write_error: prints a text unchanged on standard error; raises OutputError.
        warn: prints a one-line diagnostic.
        confirm: asks a yes/no question; None without a terminal.
        sleep: waits between polls; None where commands must not block.
        recovery_config: returns the path of the recovery configuration, if known.
        body: inline JSON for `apply`, instead of files.
        pipes: returns binary writers for those of `stdout` and `stderr` that are redirected.
        streams: `write` prints at once, so a long table can be written in pieces.
    """

    connect: Callable[[], Client]
    write: Callable[[str, object], None]
    write_error: Callable[[str], None]
    warn: Callable[[str], None]
    now_ms: Callable[[], int]
    render: output.Render = output.plain
    confirm: Callable[[str], bool] | None = None
    sleep: Callable[[float], None] | None = None
    recovery_config: Callable[[], str | None] = lambda: None
    body: bytes | None = None
    pipes: Callable[[], Mapping[str, Callable[[bytes], None]]] = dict
    streams: bool = False

    @property
    def client(self) -> Client:
        """The API client. The first use loads its configuration."""
        return self.connect()

    def read[T](self, call: Read[T]) -> T:
        """Send a query and return its decoded response, printing a warning if it is stale."""
        result = self.client.read(call)
        self.warn_if_stale(result)
        return result.value

    def show[T](self, arguments: Namespace, result: Result[T], format_page: Callable[[T], output.Page]) -> Exit:
        """Print a response as text, or with `--json` as the server sent it. Warn if it is stale."""
        self.warn_if_stale(result)
        text = (
            output.as_json(result.json) if arguments.json else self.render(format_page(result.value), arguments.local)
        )
        self.write(text, result.json)
        return Exit.DONE

    def read_pages[T](self, call: Read[list[T]]) -> Iterator[Result[list[T]]]:
        """Yield the pages of a list that is paged with `after`, and warn at the first one that is stale."""
        was_stale = False
        for page in self.client.read_pages(call):
            if page.stale_index is not None and not was_stale:
                self.warn_if_stale(page)
                was_stale = True
            yield page

    def stream_json[T](self, call: Read[list[T]]) -> Exit:
        """Print such a list as `show` would, a page at a time. After a failure, the array stays unclosed."""
        held = ""
        for page in self.read_pages(call):
            if page.json:
                self.write(f"{held}," if held else "[", None)
                held = output.as_json(page.json).removeprefix("[\n").removesuffix("\n]")
        self.write(f"{held}\n]" if held else "[]", None)
        return Exit.DONE

    def show_all[T](
        self, arguments: Namespace, call: Read[list[T]], format_page: Callable[[list[T]], output.Page]
    ) -> Exit:
        """Print a whole list that is paged with `after`. If the shell `streams`, table rows appear as they arrive.

        `format_page` returns a table followed by notes. The distinct notes of all pages are printed last.
        """
        if arguments.json or not self.streams:
            return self.show(arguments, self.client.read_all(call), format_page)
        notes: list[output.Part] = []
        widest: Sequence[str] = ()
        for page in self.read_pages(call):
            table, *page_notes = format_page(page.value)
            assert isinstance(table, output.Table)
            notes += page_notes
            if table.rows or not (widest or page.next_page):
                table = replace(table, continues=widest)
                self.write(self.render([table], arguments.local), page.json)
                widest = table.widest_cells()
        if notes:
            self.write(self.render(list(dict.fromkeys(notes)), arguments.local), None)
        return Exit.DONE

    def show_local(self, arguments: Namespace, value: object, page: output.Page) -> Exit:
        """Print a result that the command computed itself: `page`, or `value` with `--json`."""
        return self.show(arguments, Result(to_builtins(value), object), lambda _: page)

    def show_page[T](
        self, arguments: Namespace, call: Read[T], format_page: Callable[[T], output.Page], following: str = "older"
    ) -> Exit:
        """Print the page selected by `--limit` and `--before`, and the cursor of the next one."""
        result = self.client.read_to_limit(call.with_query(limit=arguments.limit, before=arguments.before), "before")
        self.show(arguments, result, format_page)
        if result.next_page is not None:
            self.warn(f"for {following} entries, add --before {result.next_page}")
        return Exit.DONE

    def change(self, arguments: Namespace, call: Change[Struct]) -> Exit:
        """Send a change and print its outcome. The exit code describes the change, even if printing fails."""
        return self.submit(arguments, call)[0]

    def submit[S: Struct](
        self, arguments: Namespace, call: Change[S], *, to_stderr: bool = False
    ) -> tuple[Exit, Result[S]]:
        """Send a change, print its outcome and return the exit code and response; a skipped run is REFUSED.

        `to_stderr` leaves standard output to a job's output. A failure to print only warns.
        """
        key = self.key(arguments)
        result = self.client.change(call, key, arguments.because)
        value = result.value_or_none
        try:
            text = self.render(change_text.format_outcome(result), False)  # noqa: FBT003 -- signature of `Render`
            self.write_error(text) if to_stderr else self.write(text, result.json)
        except (OutputError, KeyboardInterrupt) as error:
            status = "recorded" if change_text.is_skipped(value) else "done"
            self.warn(f"{status} (key {key}), but {str(error) or 'interrupted while writing the output'}")
        if change_text.is_skipped(value):
            self.warn(f"not launched: {change_text.skip_reason(value)}")
            return Exit.REFUSED, result
        return Exit.DONE, result

    def settle_lookup(self, error: Failure, call: Change[object], arguments: Namespace) -> NoReturn:
        """Raise the error of a lookup that did not find a name. Under `--key`, first have the owner store a refusal.

        Args:
            call: a request that the owner refuses for an unknown schedule or run, and that cannot take effect.

        Raises:
            Uncertain: no such refusal is stored, so an earlier try may have found the name and taken effect.
        """
        if arguments.key is None or getattr(arguments, "dry_run", False):
            raise error
        key = self.key(arguments)
        try:
            with suppress(Uncertain):
                self.client.change(call, key, arguments.because)
        except Failure as refusal:
            if refusal.code in {"no_such_schedule", "no_such_run"}:
                advice = "this refusal is stored under the key, so use a new key to try again"
                raise Failure(f"{error}; {advice}", code=error.code, summary=error.summary) from refusal
        raise unsettled(key, error) from error

    def key(self, arguments: Namespace) -> str:
        """Return the operation key from `--key`, or a new one on each call; raises InputError if it is invalid."""
        return self.new_key() if arguments.key is None else parse_key(arguments.key)

    def new_key(self) -> str:
        return uuid7(self.now_ms(), SystemRandom())

    def warn_if_stale(self, result: Result[object]) -> None:
        """Warn if a voter responded from its local state."""
        if result.stale_index is not None:
            self.warn(f"stale: no owner is reachable; showing one voter's state at applied index {result.stale_index}")

    @contextmanager
    def counting_unfinished(self, arguments: Namespace, call: Read[UnfinishedForm]) -> Iterator[None]:
        """Follow a list of outstanding work with the number of required runs that it leaves out."""
        found = self.client.read(call).value
        yield
        is_for_person = not arguments.json and not self.pipes()  # cron would mail a zero
        if found.count or found.is_capped or is_for_person:
            self.warn(f"{found.summary}; run `fencepost recover`" if found.unknown else found.summary)

    def warn_if_clock_halted(self, arguments: Namespace) -> None:
        """Warn a person that the times just printed will pass without a run, because the clocks are not trusted."""
        if arguments.json or arguments.allow_stale or not self.streams:  # a reply on stdin describes the last read
            return
        with suppress(Failure):
            if (owner := self.client.read(api.workers()).value_or_none) is not None and owner.clock != "ok":
                self.warn(f"scheduling is paused ({owner.clock}), so no run is planned; see `fencepost status`")


Handler: TypeAlias = Callable[[Namespace, Shell], Exit]
"""Runs a command; raises InputError, Failure, Uncertain or OutputError."""


def add_read(commands: Commands, name: str, description: str, handler: Handler, *, may_be_stale: bool = True) -> Parser:
    """Add a read-only API command, with `--config`, `--json` and `--local`, and return its parser.

    With `may_be_stale`, it also has `--allow-stale`, and must warn of a stale result as the `Shell` methods do.
    """
    command = add_api_command(commands, name, description, handler)
    add_output_options(command)
    if may_be_stale:
        add_stale_option(command, "if no owner is reachable, show a voter's local state, which may be out of date")
    return command


def add_stale_option(command: Parser, description: str) -> None:
    """Add `--allow-stale` to a command that has its handler."""
    command.add_argument("--allow-stale", action="store_true", help=description)
    command.set_defaults(do=partial(_run_reading_command, command.get_default("do")))


def _run_reading_command(handler: Handler, arguments: Namespace, shell: Shell) -> Exit:
    """Call `handler` with a client that follows `--allow-stale`, and suggest that option if it would help."""
    if arguments.allow_stale:
        return handler(arguments, replace(shell, connect=cache(lambda: replace(shell.connect(), allow_stale=True))))
    try:
        return handler(arguments, shell)
    except StaleRead as error:
        raise StaleRead(f"{error}; see `fencepost status`, or add --allow-stale to accept it") from error


def add_output_options(command: Parser, description: str = "") -> None:
    """Add `--json` and `--local`; `description` is appended to their help."""
    command.add_argument("--json", action="store_true", help=f"print JSON{description}")
    command.add_argument(
        "--local", action="store_true", help=f"show times in the local time zone instead of UTC{description}"
    )


def add_change(commands: Commands, name: str, description: str, handler: Handler) -> Parser:
    """Add a mutating command, with `--key` and `--because`."""
    command = add_api_command(commands, name, description, partial(_run_mutating_command, handler))
    command.add_argument(
        "--key", metavar="K", help="operation key printed with exit code 3; a retry with it applies the change once"
    )
    command.add_argument("--because", metavar="TEXT", type=text_argument, help="reason to record in the audit log")
    return command


def _run_mutating_command(handler: Handler, arguments: Namespace, shell: Shell) -> Exit:
    """Call `handler` with a client that rejects stale reads, since they could decide what is changed.

    A dry run keeps the client's setting. An earlier process may have sent a `--key`, so a command that fails before the
    cluster has answered for that key, for example in a lookup, has an unknown outcome too.
    """
    is_dry_run = getattr(arguments, "dry_run", False)
    retried_key = None if arguments.key is None or is_dry_run else parse_key(arguments.key)
    is_settled = False

    def note_settled() -> None:
        nonlocal is_settled
        is_settled = True

    def connect() -> Client:
        client = shell.connect()
        allow_stale = client.allow_stale and is_dry_run
        return replace(client, retried_key=retried_key, on_settled=note_settled, allow_stale=allow_stale)

    try:
        return handler(arguments, replace(shell, connect=cache(connect)))
    except Failure as error:
        if retried_key is None or is_settled:
            raise
        raise unsettled(retried_key, error) from error


def add_api_command(commands: Commands, name: str, description: str, handler: Handler) -> Parser:
    """Add a command that calls the API, with `--config`."""
    command = add_command(commands, name, description)
    command.set_defaults(do=handler)
    command.add_argument(
        "--config",
        type=Path,
        metavar="FILE",
        help=f"client configuration: operator.toml or recovery.toml ({DEFAULT_CONFIG})",
    )
    return command


def parse_key(text: str) -> str:
    """Normalize the value of `--key`; raises InputError unless it is a UUIDv7."""
    key = text.lower()
    if uuid7_ms(key) is None:
        raise InputError(
            f"--key {quoted(text)} is invalid: expected the UUIDv7 that was printed with the unknown outcome"
        )
    return key


def add_paging_options(command: Parser) -> None:
    """Add the options that `Shell.show_page` reads."""
    command.add_argument(
        "--limit", type=between(1, PAGE), default=50, metavar="N", help="maximum number of rows (default: 50)"
    )
    description = "continue from the cursor printed with the previous page"
    command.add_argument("--before", metavar="CURSOR", type=text_argument, help=description)
