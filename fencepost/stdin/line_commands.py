"""Executes a line of a runner's standard input as a CLI command, and builds a machine-readable response."""

import shlex
from argparse import Namespace
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cache, partial
from http import HTTPStatus
from pathlib import Path
from typing import Final

import msgspec

from fencepost.cli.parser import Help, Parser
from fencepost.cli.shell import Shell
from fencepost.client.formatting import cell
from fencepost.client.messages import Request, Response
from fencepost.client.results import Result
from fencepost.client.sync import Client, Send
from fencepost.cluster.errors import Unfit
from fencepost.cluster.http.problem import Certainty
from fencepost.errors import Failure, InputError, StaleRead, Uncertain
from fencepost.runner.management.api.plain_line import is_one_plain_line
from fencepost.stdin.line_splitter import MAX_LINE_BYTES, Line, LineDefect

MAX_PLAIN_BYTES: Final = 16 << 10  # room for the longest statement; shlex reads letter by letter
_LINE_ERRORS: Final = frozendict(
    {
        LineDefect.TOO_LONG: f"the line is longer than {MAX_LINE_BYTES} bytes; it was not executed",
        LineDefect.CUT_OFF: "the input ended without a newline; the last line was not executed",
    }
)
_BODY: Final = ("calendars", "pools", "schedules")  # members of an `apply` in JSON that names no file


class LineResponse(msgspec.Struct, omit_defaults=True, kw_only=True):
    """The response to one line; see docs/reference/stdin.md.

    Attributes:
        line: the line number, from 1.
        command: the command name, if the line could be parsed.
        certainty: `done`, `not_done`, or `unknown` for a change that may take effect now, later or never.
        key: the idempotency key of a change.
        repeat: options for safely retrying a change whose outcome is unknown; absent if a retry cannot settle it.
        stale_index: this voter's applied index, if it served a read without reaching the owner.
        more: options that request the next page of a list.
        answer: the result, as the management API returns it.
        problem: the error, as HTTP problem details.
        text: the CLI's output; only for lines in shell syntax.
    """

    line: int
    command: str | None = None
    certainty: Certainty
    key: str | None = None
    repeat: Mapping[str, object] | None = None
    stale_index: int | None = None
    more: Mapping[str, object] | None = None
    answer: object = None
    problem: Mapping[str, object] | None = None
    text: str | None = None


class LineCommands:
    """Runs input lines, in shell syntax or JSON, as CLI commands and captures their output. Keeps no state per line."""

    def __init__(self, parser: Parser, client: Callable[[Path | None], Client], now_ms: Callable[[], int]) -> None:
        """Call `client` with a line's `--config`, or with None if it has none."""
        self._client = client
        self._now_ms = now_ms
        self._parser = parser

    def execute(self, line: Line, *, on_warning: Callable[[str], None] = lambda _: None) -> LineResponse:
        """Run a line as a CLI command and return its result or error. Blocks, so call it off the event loop.

        `on_warning` also receives the lines that a shell would print on standard error.
        """
        reply, printed = LineResponse(line=line.number, certainty="done"), list[str]()
        try:
            self._run(line, reply, printed, on_warning)
            reply.problem = None  # clear the error of a request that succeeded on retry
        except Help as help_text:
            reply.answer = str(help_text).splitlines()
            printed.append(str(help_text))
        except (InputError, Failure, Unfit) as error:
            if isinstance(error, StaleRead):
                reply.problem = None  # a voter's local error, such as a 404, is not the cluster's answer
            elif isinstance(error, Failure) and error.stale_index is not None:
                reply.stale_index = error.stale_index
            _record_failure(reply, printed, "not_done", str(error))
        except Uncertain as error:
            reply.key = reply.key or error.key
            if reply.problem is not None and reply.problem.get("certainty") != "unknown":
                reply.problem = None  # it describes only the last try
            reply.repeat = None if error.is_final else {"key": error.key, **error.retry_options}
            _record_failure(reply, printed, "unknown", f"{error}; {error.advice()}")
        reply.text = "\n".join(printed)
        return reply

    def _run(self, line: Line, reply: LineResponse, printed: list[str], on_warning: Callable[[str], None]) -> None:
        """Parse and run the command, storing its result in `reply` and appending its text to `printed`.

        Raises InputError for a truncated or invalid line, or a command that is only available in a shell.
        """
        if line.defect is not None:
            raise InputError(_LINE_ERRORS[line.defect])
        arguments, body = parse_line(self._parser, line.raw)
        reply.command = arguments.command
        if "do" not in arguments:
            raise InputError(f"{arguments.command} is not available on a runner's standard input; run it in a shell")
        if is_json(line.raw):
            arguments.json = True  # pass the owner's response through unchanged

        def write(text: str, content: object) -> None:
            printed.append(text)
            reply.answer = content

        def warn(warning: str) -> None:
            printed.append(cell(warning))
            on_warning(cell(warning))

        shell = Shell(
            connect=cache(partial(self._recording_client, arguments.config, reply)),
            write=write,
            write_error=printed.append,
            warn=warn,
            now_ms=self._now_ms,
            body=body,
        )
        arguments.do(arguments, shell)

    def _recording_client(self, config: Path | None, reply: LineResponse) -> Client:
        """Return a client that copies the idempotency key, paging headers and errors of its requests into `reply`."""
        client = self._client(config)
        send = partial(_send_recording, client.send, reply)
        return replace(client, send=send, on_result=partial(_record_result, reply))


def is_json(raw: bytes) -> bool:
    """Return whether a line starts like a JSON object, even an invalid one."""
    return raw.lstrip(b" \t\r").startswith(b"{")


def parse_line(root_parser: Parser, raw: bytes) -> tuple[Namespace, bytes | None]:
    """Parse a JSON or shell-syntax line; return the CLI arguments, and the inline body of a JSON `apply` or None.

    Raises:
        InputError: the line is not a valid command.
        Help: the line requests help.
    """
    if is_json(raw):
        return _parse_json_line(root_parser, raw)
    if len(raw) > MAX_PLAIN_BYTES:
        raise InputError(f"the line is longer than {MAX_PLAIN_BYTES} bytes; write it as JSON")
    try:
        text = raw.decode()
    except UnicodeDecodeError:
        raise InputError("the line is not UTF-8 text") from None
    if not is_one_plain_line(text.replace("\t", " ")):
        raise InputError("the line contains control characters or invisible characters")
    try:
        words = shlex.split(text)
    except ValueError:
        raise InputError("unclosed quote or trailing backslash") from None
    words = words[1:] if words[:1] == ["fencepost"] else words
    return root_parser.parse_words(words), None


def _parse_json_line(root_parser: Parser, raw: bytes) -> tuple[Namespace, bytes | None]:
    try:
        members = msgspec.json.decode(raw, type=dict[str, object])
        body = {name: members.pop(name) for name in _BODY if name in members and members.get("command") == "apply"}
        encoded = msgspec.json.encode(body)
    except (msgspec.MsgspecError, RecursionError, UnicodeDecodeError, OverflowError) as error:
        raise InputError(f"the line is not one JSON object: {error}") from None
    name = members.pop("command", None)
    if not isinstance(name, str):
        raise InputError('"command" is missing or is not a string; {"command": "help"} lists the commands')
    words, command_parser = name.split(), root_parser
    for word in words:
        subparser = command_parser.command(word)
        if subparser is None:
            root_parser.parse_words(words)  # raises the error that a shell would show
            raise InputError('"command" must contain only the command name; pass arguments as separate members')
        command_parser = subparser
    if body:
        members["file"] = "-"
    return root_parser.parse_words([*words, *command_parser.json_to_argv(members)]), encoded if body else None


def _send_recording(send: Send, reply: LineResponse, request: Request) -> Response | None:
    """Send a request, and record its idempotency key and any error in `reply`."""
    before = reply.key, reply.problem
    key = request.headers.get("Idempotency-Key")
    # A command may read after its change, to word its advice. The reply still describes the change.
    is_follow_up = key is None and reply.key is not None
    reply.key = key or reply.key
    reply.problem = reply.problem if is_follow_up else None
    response = send(request)
    if response is None or _confirms(response, before[1]):
        reply.key, reply.problem = before
    elif reply.problem is None:
        _record_error(reply, response)
    return response


def _confirms(response: Response, problem: Mapping[str, object] | None) -> bool:
    """Return whether a response replays the refusal that this line has just caused, which is not the user's repeat."""
    is_new_refusal = problem is not None and problem.get("again") is False
    return is_new_refusal and response.status >= HTTPStatus.BAD_REQUEST and response.problem.again is True


def _record_result(reply: LineResponse, result: Result[object]) -> None:
    """Copy a read's paging cursor and stale index into `reply`. It stays marked if a later read is current."""
    reply.more = None if result.next_page is None else {"before": result.next_page}
    if result.stale_index is not None:
        reply.stale_index = result.stale_index


def _record_error(reply: LineResponse, response: Response) -> None:
    """Copy the body of an error response into `reply`; the last one wins."""
    if response.status >= 400:  # noqa: PLR2004  # what HTTP calls an error
        try:
            reply.problem = msgspec.json.decode(response.body, type=dict[str, object])
        except msgspec.MsgspecError:
            reply.problem = None


def _record_failure(reply: LineResponse, printed: list[str], certainty: Certainty, line: str) -> None:
    """Set the answer's certainty and problem, clear its result, and append the error line to `printed`."""
    reply.certainty = certainty
    reply.answer = reply.more = None
    reply.problem = reply.problem or {"detail": cell(line)}
    label = "not done" if certainty == "not_done" else "outcome unknown"  # a shell has exit codes for that
    printed.append(f"{label}: {cell(line.removeprefix('not done: '))}")
