"""A screen that is drawn anew while somebody watches; a voter that does not answer delays neither it nor its end."""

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

from fencepost.cli.terminal import Terminal
from fencepost.cli.top import Snapshot, screen
from fencepost.errors import Failure

LOOK_S: Final = 2.0  # between two pictures
DRAW_S: Final = 0.5  # between two drawings: ages grow, the window may have another size
LISTS: Final = 3
AROUND: Final = 12  # lines that are not rows of lists, as a rule


class _Watcher:
    """Takes one picture after the other in a thread of its own."""

    def __init__(self, look: Callable[[], Snapshot]) -> None:
        self._look = look
        self._ended = Event()
        self.picture: Snapshot | None = None
        self.trouble: str | None = None

    def run(self) -> None:
        while not self._ended.is_set():
            try:
                self.picture, self.trouble = self._look(), None
            except Failure as fault:
                self.trouble = str(fault)
            self._ended.wait(LOOK_S)

    def end(self) -> None:
        self._ended.set()


def watch(look: Callable[[], Snapshot], now_ms: Callable[[], int], *, local: bool) -> None:
    """Show pictures until q or Ctrl-C; the terminal is as it was before then.

    Args:
        look: takes a picture, or raises Failure; it may block for as long as a voter is silent.
        now_ms: wall clock, milliseconds since the epoch.
        local: as `Terminal` has it.
    """
    console, watcher = Console(), _Watcher(look)
    Thread(target=watcher.run, daemon=True).start()
    with (
        suppress(KeyboardInterrupt),
        _keys() as pressed,
        Live(console=console, screen=True, auto_refresh=False) as live,
    ):
        while pressed(DRAW_S) != "q":
            height, now = console.height, now_ms()
            page = screen(watcher.picture, watcher.trouble, now, max(1, (height - AROUND) // LISTS))
            terminal = Terminal(console, datetime.fromtimestamp(now / 1_000, UTC), local)
            lines = [] if isinstance(page, str) else list(terminal.lines(page))
            live.update(Text("\n", no_wrap=True).join(lines[:height]), refresh=True)
    watcher.end()


@contextmanager
def _keys() -> Iterator[Callable[[float], str]]:
    """Yield what waits so long for a key and returns it, or nothing, or `q` if there will be no more; keys are neither shown nor held back meanwhile."""
    terminal = sys.stdin.fileno()
    before = termios.tcgetattr(terminal)

    def pressed(within_s: float) -> str:
        return (sys.stdin.read(1) or "q") if select.select([terminal], [], [], within_s)[0] else ""

    try:
        tty.setcbreak(terminal)
        yield pressed
    finally:
        termios.tcsetattr(terminal, termios.TCSADRAIN, before)
