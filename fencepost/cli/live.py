"""A full-screen view that refreshes in a background thread, so that a hung voter blocks neither redrawing nor quitting."""

import select
import sys
import termios
import tty
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from threading import Event, Thread
from typing import Final

from rich.console import Console
from rich.live import Live
from rich.text import Text

from fencepost.cli.output import Page
from fencepost.cli.terminal import Terminal
from fencepost.errors import Failure

FETCH_S: Final = 2.0
REDRAW_S: Final = 0.5  # ages and the window size change between fetches


class _Poller[T]:
    """Keeps the latest fetched value, and the error of the last fetch if it failed."""

    def __init__(self, fetch: Callable[[], T]) -> None:
        self._fetch = fetch
        self.stopped = Event()
        self.value: T | None = None
        self.error: str | None = None

    def run(self) -> None:
        """Refresh `value` until stopped; a failed fetch sets `error` and keeps the previous value."""
        while not self.stopped.is_set():
            try:
                self.value, self.error = self._fetch(), None
            except Failure as error:
                self.error = str(error)
            self.stopped.wait(FETCH_S)


def watch[T](
    fetch: Callable[[], T],
    layout: Callable[[T | None, str | None, int], Page],
    now_ms: Callable[[], int],
    *,
    local: bool,
) -> None:
    """Redraw the screen until q or Ctrl-C, calling `fetch` in a background thread; then restore the terminal.

    Args:
        fetch: returns new data; may block or raise Failure.
        layout: builds the page from the data, the last error and the screen height.
    """
    console, poller = Console(), _Poller(fetch)
    Thread(target=poller.run, daemon=True).start()
    with (
        suppress(KeyboardInterrupt),
        _key_reader() as read_key,
        Live(console=console, screen=True, auto_refresh=False) as live,
    ):
        while read_key(REDRAW_S) != "q":
            height = console.height
            page = layout(poller.value, poller.error, height)
            terminal = Terminal(console, datetime.fromtimestamp(now_ms() / 1_000, UTC), local)
            lines = [] if isinstance(page, str) else list(terminal.lines(page))
            live.update(Text("\n", no_wrap=True).join(lines[:height]), refresh=True)
    poller.stopped.set()


@contextmanager
def _key_reader() -> Iterator[Callable[[float], str]]:
    """Disable echo and line buffering. Yield a function that reads one key: "" on timeout, "q" at end of input."""
    terminal = sys.stdin.fileno()
    saved_mode = termios.tcgetattr(terminal)

    def read_key(timeout_s: float) -> str:
        """Wait up to `timeout_s` for a key and return it; return "" on timeout and "q" at end of input."""
        return (sys.stdin.read(1) or "q") if select.select([terminal], [], [], timeout_s)[0] else ""

    try:
        tty.setcbreak(terminal)
        yield read_key
    finally:
        termios.tcsetattr(terminal, termios.TCSADRAIN, saved_mode)
