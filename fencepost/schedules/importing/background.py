"""Finds background processes in a shell command. cron lets them continue; Fencepost kills them with the run. Pure."""

import re
from typing import Final

from fencepost.schedules.importing.job import Review

_INERT: Final = re.compile(
    r"""\\.|'[^']*'|"(?:\\.|[^"\\])*"|\$\(\((?:[^()]|\([^()]*\))*\)\)|(?P<comment>(?<!\S)\#[^\n]*)""", re.DOTALL
)
"""Escapes, quoted text, arithmetic and comments, in which `&` is not an operator."""
_BACKGROUND: Final = re.compile(r"(?<![&<>|])&(?![&>])")
_WAIT: Final = re.compile(r"(?<![\w./-])wait(?![\w./-])")
_SETSID: Final = re.compile(r"(?<![\w.-])setsid\s++(?!-\w*w|--wait)")
_KILLED: Final = "a command in the background, where it is killed when the job exits"


def in_foreground(line: str, shell: str, review: Review) -> str:
    """Return a shell command without its trailing `&`, adding a note to `review` if one was removed.

    Any other background process flags the job for review.
    """
    masked = _mask(line)
    ampersands = list(_BACKGROUND.finditer(masked))
    if len(ampersands) == 1 and not masked[ampersands[0].end() :].strip(" \t)}"):
        before, after = line[: ampersands[0].start()].rstrip(), masked[ampersands[0].end() :].strip()
        line = f"{before}; {after}" if after else before
        review.note("removed the trailing &, because background processes are killed when the job exits")
    elif ampersands and not _WAIT.search(masked, ampersands[-1].end()):
        review.block(f"& leaves {_KILLED}; add `wait`, or quote a literal &")
    if "&>" in masked and not shell.endswith(("bash", "zsh")):
        review.block(f"in some shells &> leaves {_KILLED}; use > FILE 2>&1")
    if _SETSID.search(masked):
        review.block(f"setsid leaves {_KILLED}; use setsid --wait")
    return line


def is_cut_short(line: str) -> bool:
    """Return whether a shell command ends inside quotes or a substitution, or after the `+` of a date format."""
    masked = _mask(line)
    is_open = masked.count("(") > masked.count(")") or masked.count("${") > masked.count("}") or masked.count("`") % 2
    return bool(is_open) or "'" in masked or '"' in masked or masked.endswith(" +")


def _mask(line: str) -> str:
    """Replace comments with spaces, and quoted text and other `_INERT` matches with `_`, preserving offsets."""
    return _INERT.sub(lambda text: (" " if text["comment"] else "_") * len(text[0]), line)
