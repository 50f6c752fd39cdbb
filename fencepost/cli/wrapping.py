"""Fits text to a width, so that every command in it can still be pasted into a shell."""

import re
import textwrap
from collections.abc import Iterator
from typing import Final

from rich.cells import cell_len

from fencepost.cli.output import CODE_SPAN

_NO_BREAK_SPACE: Final = "\N{NO-BREAK SPACE}"
_CONTINUATION: Final = " \\"
_INDENT: Final = "  "
_SHELL_WORD: Final = re.compile(r"""(?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|\S)+""")
"""Quoted text belongs to its word. A line break inside it would become part of the argument."""
_PUNCTUATED_SPAN: Final = re.compile(rf"(?P<span>{CODE_SPAN.pattern})[.,;:]*")


def wrap_text(text: str, width: int) -> list[str]:
    """Wrap between words, and never inside backticks. A command that is too long for a line gets lines of its own."""
    if len(text) <= width and text.isprintable():
        return [text.rstrip()]
    lines: list[str] = []
    position = 0
    for found in _PUNCTUATED_SPAN.finditer(text):
        code = found["span"][1:-1]
        if len(found[0]) > width and code.startswith("fencepost "):
            lines += _wrap_words(text[position : found.start()], width)
            # People copy whole lines, so the backticks and the sentence's punctuation are left out.
            lines += wrap_command(_INDENT + code, width)
            position = found.end()
    lines += _wrap_words(text[position:], width)
    return lines or [""]


def _wrap_words(text: str, width: int) -> list[str]:
    glued = CODE_SPAN.sub(lambda found: found[0].replace(" ", _NO_BREAK_SPACE), text.strip())
    lines = textwrap.wrap(glued, width, break_long_words=False, break_on_hyphens=False)
    return [line.replace(_NO_BREAK_SPACE, " ") for line in lines]


def wrap_command(command: str, width: int) -> list[str]:
    """Wrap a shell command with backslash continuations, keeping its indentation."""
    if cell_len(command) <= width:
        return [command]
    indent = " " * (len(command) - len(command.lstrip()))
    limit = width - len(_CONTINUATION)
    first, *rest = _unbroken_pieces(command, limit - len(indent + _INDENT))
    lines = [indent + first]
    for piece in rest:
        longer = f"{lines[-1]} {piece}"
        if cell_len(longer) <= limit:
            lines[-1] = longer
        else:
            lines[-1] += _CONTINUATION
            lines.append(indent + _INDENT + piece)
    return lines


def _unbroken_pieces(command: str, width: int) -> Iterator[str]:
    """Yield each option together with its value, or their words one by one if they do not fit on a line."""
    groups: list[list[str]] = []
    for word in _SHELL_WORD.findall(command):
        if word.startswith("--") or not groups:
            groups.append([])
        groups[-1].append(word)
    for words in groups:
        joined = " ".join(words)
        yield from [joined] if cell_len(joined) <= width else words
