"""Lays out a page's Markdown for a terminal. Nothing is cut off, and code is left as it is so that it can be pasted."""

import re
import textwrap
from pathlib import Path

from fencepost.manual.pages import LINK, name_of, split_code


def format_page(markdown: str, path: Path, width: int | None) -> str:
    """Give each link the name that `fencepost docs` opens, and with a `width`, wrap paragraphs and tables to it."""
    parts = (part if is_code else _format_prose(part, path, width) for part, is_code in split_code(markdown))
    return "".join(parts).strip("\n")


def _format_prose(text: str, path: Path, width: int | None) -> str:
    def rename(link: re.Match[str]) -> str:
        target, mark, anchor = link[2].partition("#")
        if ":" in target:
            return link[0]
        return f"[{link[1]}]({name_of(path.parent / target if target else path)}{mark}{anchor})"

    text = LINK.sub(rename, re.sub(r"(?m)^<!--.*-->\n+", "", text))
    if width is None:
        return text
    return re.sub(r"(?m)(^\|.*\|$\n?)+|^.+$", lambda block: _format_block(block[0], width), text)


def _format_block(block: str, width: int) -> str:
    """Wrap a paragraph or list item, or lay out a table."""
    if block.startswith("|"):
        return _format_table(block, width) + "\n"
    marker = re.match(r" *(- |\d+\. )?", block)
    return _wrap(block, width, "", " " * (marker.end() if marker else 0))


def _format_table(table: str, width: int) -> str:
    """Align a table's columns or, if they do not fit, print each row as a record."""
    cells = (re.split(r"(?<!\\)\|", line)[1:-1] for line in table.splitlines())
    heads, _, *rows = ([cell.strip().replace(r"\|", "|") for cell in row] for row in cells)
    widths = [max(map(len, column)) for column in zip(heads, *rows, strict=False)]
    if sum(widths) + 2 * len(widths) <= width:
        lines = (heads, ["-" * each for each in widths], *rows)
        return "\n".join("  ".join(map(str.ljust, line, widths, strict=False)).rstrip() for line in lines)
    records = (
        "\n".join(
            _wrap(f"{head}: {cell}" if head else cell, width, "  " if column else "", "    ")
            for column, (head, cell) in enumerate(zip(heads, row, strict=False))
            if cell
        )
        for row in rows
    )
    return "\n\n".join(records)


def _wrap(text: str, width: int, first: str, rest: str) -> str:
    # A command that is broken across lines cannot be pasted.
    glued = re.sub(r"`fencepost [^`]+`", lambda command: command[0].replace(" ", "\N{NO-BREAK SPACE}"), text)
    wrapped = textwrap.fill(
        glued, width, initial_indent=first, subsequent_indent=rest, break_long_words=False, break_on_hyphens=False
    )
    return wrapped.replace("\N{NO-BREAK SPACE}", " ")
