"""A line of a runner's standard input, carried out as the command that a shell would carry out; the answer is for programs."""

import shlex
from argparse import Namespace
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cache, partial
from http import HTTPStatus
from pathlib import Path
from types import MappingProxyType
from typing import Final

import msgspec

from fencepost import deprecated
from fencepost.cli import output
from fencepost.cli.commands import parser
from fencepost.cli.parser import Help, Parser
from fencepost.cli.shell import Shell
from fencepost.client.failover import NEXT, STALE, Response
from fencepost.client.sync import Client, Connect, Exchange
from fencepost.cluster.errors import Unfit
from fencepost.cluster.http.auth import load_token
from fencepost.cluster.http.problem import Certainty
from fencepost.deprecated import StdinAliases
from fencepost.errors import Failure, Mistake, Uncertain
from fencepost.process.line_splitter import MAX_LINE_BYTES, Line, Trouble
from fencepost.runner.management.api.plain_line import is_one_plain_line

MAX_PLAIN_BYTES: Final = 16 << 10  # room for the longest statement; shlex reads letter by letter
_TROUBLE: Final = MappingProxyType(
    {
        Trouble.TOO_LONG: f"the line is longer than {MAX_LINE_BYTES} bytes; nothing of it was acted on",
        Trouble.CUT_OFF: "the input ended before the line did; nothing of it was acted on",
    }
)
_BODY: Final = ("calendars", "pools", "schedules")  # members of an `apply` in JSON that names no file


class Answer(msgspec.Struct, omit_defaults=True, kw_only=True):
    """What became of one line.

    Attributes:
        line: its number, from 1.
        command: the command, if the line was understood.
        certainty: `done`, `not_done`, or `unknown`: a change that may be done now, later, or never.
        key: of a change: with it, the same command is the same change.
        repeat: of a change that is not known to be done: what makes the same command the same change, by option.
        stale_index: the applied index of this voter's own checkpoint, where the owner did not answer.
        more: of a list that goes on: what makes the same command ask for the next page, by option.
        answer: what was asked for, in the forms of the management listener.
        problem: why there is no such answer, in the members of an HTTP problem.
        text: what a shell would have shown; of a line in plain words only.
        deprecated: a warning for each deprecated alias that the line uses.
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
    deprecated: list[str] | None = None


class LineCommands:
    """Carries out one line after the other; keeps nothing between them."""

    def __init__(self, client: Callable[[Path | None], Client], now_ms: Callable[[], int]) -> None:
        """Keep both.

        Args:
            client: returns the client of the configuration that a line names, or of a line that names none.
            now_ms: wall clock, milliseconds since the epoch.
        """
        self._client = client
        self._now_ms = now_ms
        self._parser = parser()

    def carry_out(self, line: Line, *, accept_aliases: bool = True) -> Answer:
        """Return what became of a line; call it in a thread of its own.

        Blocks: as the same command of a shell does. Idempotent: a change is, by its key.
        """
        answer, said = Answer(line=line.number, certainty="done"), list[str]()
        aliases = StdinAliases() if accept_aliases else None
        try:
            self._run(line, answer, said, aliases)
            answer.problem = None  # of a voter that did not answer, where the next one did
        except Help as wanted:
            answer.answer = str(wanted).splitlines()
            said.append(str(wanted))
        except (Mistake, Failure, Unfit) as fault:
            _failed(answer, said, "not_done", str(fault))
        except Uncertain as fault:
            answer.repeat = {"key": fault.key, **fault.also}
            _failed(answer, said, "unknown", f"{fault}; repeat with {fault.repeat_with()}")
        if aliases is not None:
            _add_old_members(answer, aliases)
            said += aliases.warnings
        answer.text = "\n".join(said)
        return answer

    def _run(self, line: Line, answer: Answer, said: list[str], aliases: StdinAliases | None) -> None:
        if line.trouble is not None:
            raise Mistake(_TROUBLE[line.trouble])
        arguments, body = understood(self._parser, line.raw, aliases)
        answer.command = arguments.command
        if "do" not in arguments:
            raise Mistake(f"{arguments.command} is for a shell; a runner's standard input has no use for it")
        if is_json(line.raw):
            arguments.json = True  # a program takes an answer in whatever form the owner gives it

        def write(text: str, content: object) -> None:
            said.append(text)
            answer.answer = content

        shell = Shell(
            connect=cache(partial(self._noted, arguments.config, answer, aliases or StdinAliases())),
            write=write,
            write_error=said.append,
            warn=lambda warning: said.append(output.cell(warning)),
            now_ms=self._now_ms,
            body=body,
            deprecated=None if aliases is None else aliases.warnings.append,
        )
        arguments.do(arguments, shell)
        if aliases is not None and deprecated.reply_needs_key(arguments.command):
            answer.key = answer.key or arguments.key or shell.key(arguments)

    def _noted(self, config: Path | None, answer: Answer, aliases: StdinAliases) -> Client:
        """Return the client of one line; the answer keeps what its requests and their responses say in headers."""
        bearer = {}
        if aliases.credential is not None:
            if config is not None or not is_one_plain_line(aliases.credential):
                raise Mistake("credential must be the path of a token file, and cannot be combined with config")
            bearer["Authorization"] = f"Bearer {load_token(Path(aliases.credential)).decode('ascii')}"
        client = self._client(config)
        voters = {name: partial(_noting, way, answer, bearer) for name, way in client.voters.items()}
        return replace(client, voters=voters, page=aliases.page)


def _add_old_members(answer: Answer, aliases: StdinAliases) -> None:
    status = HTTPStatus.SERVICE_UNAVAILABLE if answer.certainty == "unknown" else HTTPStatus.BAD_REQUEST
    answer.command = aliases.command or answer.command
    answer.more = answer.more and aliases.next_page(answer.more)
    answer.repeat = answer.repeat and aliases.complete(answer.repeat)
    answer.problem = answer.problem and deprecated.with_old_problem_members(answer.problem, status)
    answer.deprecated = aliases.warnings or None


def is_json(raw: bytes) -> bool:
    """Return whether a line is meant as JSON and not as plain words, whatever is wrong with it."""
    return raw.lstrip(b" \t\r").startswith(b"{")


def understood(top: Parser, raw: bytes, aliases: StdinAliases | None = None) -> tuple[Namespace, bytes | None]:
    """Return the arguments that a line means, and the body that an `apply` in JSON brings along.

    Raises:
        Mistake: it means nothing that a shell would take.
        Help: it asks for help.
    """
    if is_json(raw):
        return _from_json(top, raw, aliases)
    if len(raw) > MAX_PLAIN_BYTES:
        raise Mistake(f"the line is longer than {MAX_PLAIN_BYTES} bytes; write it as JSON")
    try:
        text = raw.decode()
    except UnicodeDecodeError:
        raise Mistake("the line is not UTF-8 text") from None
    if not is_one_plain_line(text.replace("\t", " ")):
        raise Mistake("the line holds control characters, or others that cannot be seen")
    try:
        words = shlex.split(text)
    except ValueError:
        raise Mistake("a quote is not closed, or a backslash ends the line") from None
    words = words[1:] if words[:1] == ["fencepost"] else words
    return top.parse_words(words if aliases is None else aliases.translate_words(words)), None


def _from_json(top: Parser, raw: bytes, aliases: StdinAliases | None) -> tuple[Namespace, bytes | None]:
    """Return what `{"command": "cancel", "run": "R"}` means."""
    try:
        named = msgspec.json.decode(raw, type=dict[str, object])
        named = named if aliases is None else aliases.translate_json(named)
        body = {name: named.pop(name) for name in _BODY if name in named and named.get("command") == "apply"}
        encoded = msgspec.json.encode(body)
    except (msgspec.MsgspecError, RecursionError, UnicodeDecodeError, OverflowError) as fault:
        raise Mistake(f"the line is not one JSON object: {fault}") from None
    name = named.pop("command", None)
    if not isinstance(name, str):
        raise Mistake('the object has no member "command" that is a text; {"command": "help"} lists the commands')
    words, found = name.split(), top
    for word in words:
        below = found.command(word)
        if below is None:
            top.parse_words(words)  # raises the error that a shell would show
            raise Mistake('"command" names the command alone; every argument is a member of its own')
        found = below
    if body:
        named["file"] = "-"
    return top.parse_words([*words, *found.words(named)]), encoded if body else None


def _noting(connect: Connect, answer: Answer, bearer: Mapping[str, str]) -> Exchange | None:
    exchange = connect()
    if exchange is None:
        return None

    def noted(method: str, target: str, body: bytes, headers: Mapping[str, str]) -> Response:
        answer.key, answer.problem = headers.get("Idempotency-Key"), None
        response = exchange(method, target, body, {**headers, **bearer})
        _note(answer, response)
        return response

    return noted


def _note(answer: Answer, response: Response) -> None:
    """Keep the headers and the refusal of a response; those of a command's last response count."""
    following, stale = response.headers.get(NEXT), response.headers.get(STALE)
    answer.more = None if following is None else {"before": following}
    answer.stale_index = answer.stale_index if stale is None else int(stale)
    if response.status >= 400:  # noqa: PLR2004  # what HTTP calls an error
        try:
            answer.problem = msgspec.json.decode(response.body, type=dict[str, object])
        except msgspec.MsgspecError:
            answer.problem = None


def _failed(answer: Answer, said: list[str], certainty: Certainty, line: str) -> None:
    answer.certainty = certainty
    answer.answer = answer.more = None
    answer.problem = answer.problem or {"detail": output.cell(line)}
    ending = "not done" if certainty == "not_done" else "outcome unknown"  # a shell has exit codes for that
    said.append(f"{ending}: {output.cell(line.removeprefix('not done: '))}")
