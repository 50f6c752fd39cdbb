"""`fencepost docs`: reads and searches the installed manual."""

import shutil
import textwrap
from argparse import Namespace
from pathlib import Path
from typing import Final
lazy import pydoc
lazy import sqlite3

from fencepost.cli.parser import Commands, add_command
from fencepost.cli.stdio import is_terminal, warn, write_stdout
from fencepost.errors import Exit, Failure
from fencepost.manual import pages
from fencepost.manual.text import format_page
lazy from fencepost.manual.search import search

MAX_HITS: Final = 6
MAX_COLUMNS: Final = 100


def register(commands: Commands) -> None:
    description = "Read or search the manual. Works offline. Without arguments, prints the table of contents."
    docs = add_command(commands, "docs", description)
    docs.add_argument(
        "words", nargs="*", metavar="PAGE|WORD", help="a page, with #ANCHOR for one section, or words to search for"
    )
    docs.add_argument("--path", action="store_true", help="print where the page's Markdown file is installed")
    docs.set_defaults(main=_show)


def _show(arguments: Namespace) -> Exit:
    query = " ".join(arguments.words) or pages.CONTENTS
    name, _, anchor = query.partition("#")
    if (path := pages.locate(name)) is None:
        if arguments.path:
            raise Failure(f"the manual has no page {name!r}; `fencepost docs` lists the pages")
        if name.endswith(".md") or (name.count("/") == 1 and " " not in name):  # perhaps from another release's message
            warn(f"this release's manual has no page {name!r}; searching instead")
            query = Path(name).stem
        _print_hits(query)
    elif arguments.path:
        write_stdout(str(path))
    else:
        _print_page(path, anchor)
    return Exit.DONE


def _print_page(path: Path, anchor: str) -> None:
    try:
        text = path.read_text(encoding="utf-8")
    except UnicodeDecodeError:
        raise Failure(f"{path} is not text; open it in a viewer") from None
    size = shutil.get_terminal_size() if is_terminal() else None
    if path.suffix == ".md":
        section = pages.find_section(text, anchor) if anchor else text
        if section is None:
            warn(f"no single section matches {anchor!r}; printing the whole page")
        text = format_page(section or text, path, size and min(size.columns, MAX_COLUMNS))
    if pages.name_of(path) == pages.CONTENTS:
        text += "\n\nOpen a page with `fencepost docs PAGE`, or search with `fencepost docs WORD...`."
    text = text.removesuffix("\n")
    if size is not None and text.count("\n") >= size.lines:
        pydoc.pager(f"{text}\n")
    else:
        write_stdout(text)


def _print_hits(query: str) -> None:
    try:
        hits = search(pages.all_pages(), query, MAX_HITS)
    except sqlite3.OperationalError as error:
        raise Failure(f"cannot search with this Python's SQLite ({error}); use grep in {pages.ROOT}") from None
    if not hits:
        raise Failure(f"nothing in the manual matches {query!r}; `fencepost docs` lists the pages")
    width = min(shutil.get_terminal_size().columns, MAX_COLUMNS)
    blocks = []
    for hit in hits:
        heading = hit.title if hit.heading == hit.title else f"{hit.title} > {hit.heading}"
        excerpt = textwrap.wrap(hit.excerpt, max(width, 20), initial_indent="  ", subsequent_indent="  ")
        blocks.append("\n".join([heading, *excerpt, f"  $ fencepost docs {hit.location}"]))
    write_stdout("\n\n".join(blocks))
