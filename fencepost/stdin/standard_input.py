"""Reads commands from a runner's standard input and writes one response for each.

The next line is processed only after the previous response is written, so buffers stay bounded. An unread standard
output blocks further commands, but never the voter.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec
import structlog

from fencepost.cli.parser import Parser
from fencepost.process.daemon_thread import DaemonThread
from fencepost.process.standard_streams import Streams
from fencepost.runner.management.api.routes import StdinHandler
from fencepost.stdin.line_commands import LineCommands, LineResponse, is_json
from fencepost.stdin.line_splitter import Line, LineSplitter
from fencepost.stdin.local_transport import LocalTransport

SLOW_S: Final = 10.0
FINAL_RESPONSE_S: Final = 1.0

_log = structlog.get_logger("fencepost.stdin")


class StandardInput:
    """Executes the commands on a runner's standard input against its own voter, and answers on standard output.

    It stops when input or output closes, without stopping the runner.
    """

    def __init__(
        self, parser: Parser, streams: Streams, name: str, handler: StdinHandler, now_ms: Callable[[], int]
    ) -> None:
        """Start the daemon thread that executes commands; no input is read until `run`."""
        self._voter = LocalTransport(name, handler)
        self._lines = LineCommands(parser, self._voter.client, now_ms)
        self._streams = streams
        self._thread = DaemonThread("stdin")
        self._is_stopping = False

    def stop_accepting(self) -> None:
        """Start no further command; the current one still gets its response."""
        self._is_stopping = True

    async def run(self) -> None:
        """Execute and answer input lines until end of input or cancellation. An error is logged and stops the loop.

        If it is cancelled during a command, it still answers, within a second, that the outcome is unknown.
        """
        _log.info("standard input", hint="commands are read from it, one per line; `help` lists them")
        try:
            await self._serve_lines()
        except OSError as os_error:
            _log.warning(
                "stopped reading standard input; the runner keeps running",
                why=os_error.strerror or type(os_error).__name__,
            )
        except Exception as error:  # noqa: BLE001 - a bug here must not stop the voter
            _log.error("reading standard input failed; the runner keeps running", error=type(error).__name__)
        else:
            _log.info("standard input ended; the runner keeps running")

    async def _serve_lines(self) -> None:
        splitter = LineSplitter()
        while chunk := await self._streams.read():
            for line in splitter.feed(chunk):
                if self._is_stopping:
                    return
                if not line.is_blank:
                    await self._execute_and_respond(line)
        if (unterminated := splitter.finish()) is not None and not self._is_stopping:
            await self._execute_and_respond(unterminated)

    async def _execute_and_respond(self, line: Line) -> None:
        """Run a line in a thread and write its response; if cancelled, abort the request and still try to respond."""
        execution = asyncio.ensure_future(self._thread.call(partial(self._lines.execute, line)))
        try:
            response = await asyncio.shield(execution)
        except asyncio.CancelledError:
            self._voter.abort()
            with suppress(OSError, TimeoutError):
                async with asyncio.timeout(FINAL_RESPONSE_S):
                    await self._streams.write(self._encode(line, await execution))
            raise
        await self._write_response(line, response)

    async def _write_response(self, line: Line, response: LineResponse) -> None:
        """Write a response without a timeout, logging a warning if that is slow. An OSError is logged and re-raised."""
        warning_timer = asyncio.get_running_loop().call_later(SLOW_S, _warn_output_blocked, line, response)
        try:
            await self._streams.write(self._encode(line, response))
        except OSError:
            _log.warning(
                "could not write a response to standard output",
                line=line.number,
                command=response.command,
                certainty=response.certainty,
                key=response.key,
            )
            raise
        finally:
            warning_timer.cancel()

    def _encode(self, line: Line, response: LineResponse) -> bytes:
        """Encode a response as a JSON line, or as plain text for shell syntax at a terminal.

        Clears `response.text` if the input line was JSON.
        """
        if is_json(line.raw):
            response.text = None
        elif self._streams.is_terminal:
            return f"{response.text}\n".encode(errors="backslashreplace")
        return msgspec.json.encode(response) + b"\n"


def _warn_output_blocked(line: Line, response: LineResponse) -> None:
    _log.warning("standard output is not being read; the next command waits", line=line.number, key=response.key)
