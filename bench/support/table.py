"""Markdown output and progress messages."""

import sys
import time
from collections.abc import Sequence
from typing import Final

_START_S: Final = time.monotonic()


def print_progress(message: str) -> None:
    """Print a message on standard error, with the seconds since the benchmark started."""
    print(f"[{time.monotonic() - _START_S:4.0f} s] {message}", file=sys.stderr, flush=True)


def print_line(line: str) -> None:
    """Print and flush a line."""
    print(line, flush=True)


def table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Print a Markdown table with aligned columns."""
    widths = [max(len(cell) for cell in column) for column in zip(head, *rows, strict=True)]
    for cells in (head, ["-" * width for width in widths], *rows):
        print_line("| " + " | ".join(cell.ljust(width) for cell, width in zip(cells, widths, strict=True)) + " |")
