"""Lexical helpers around tomllib: checks before parsing, hints for syntax errors, and literal values."""

import re
import tomllib
import unicodedata
from typing import Final

MAX_DEPTH: Final = 32
"""Maximum nesting of brackets, and parts of a dotted key. tomllib's memory use is quadratic in the latter."""
MAX_CONTAINERS: Final = 150_000
"""Maximum number of opening brackets and dots outside strings. Each can cost tomllib about 1 KB."""
MAX_DIGITS: Final = 1_000

# Closing quotes are optional, which keeps the scan linear on invalid input.
STRING_OR_COMMENT: Final = (
    r'"{3}(?:[^"\\]++|\\[\s\S]|"(?!""))*+"{0,5}'
    r"|'{3}(?:[^']++|'(?!''))*+'{0,5}"
    r'|"(?:[^"\\\n]++|\\.)*+"?'
    r"|'[^'\n]*+'?"
    r"|#[^\n]*+"
)
_LONG_KEY: Final = re.compile(rf"(?:\.[^.=,\n]++){{{MAX_DEPTH}}}")
_SCALAR: Final = re.compile(rf"{STRING_OR_COMMENT}|=[ \t]*+(?P<scalar>[\w+-][\w+.: -]*+)")
_ESCAPE: Final = re.compile(r"\\.")
_BACKSLASH_HINT: Final = "; double the backslash, or put the string in 'single quotes'"


def exceeded_limit(text: str) -> tuple[int | None, str] | None:
    """Return the line and description of a limit that the text exceeds, if any. The text need not be valid TOML.

    The limits cover the parts of a dotted key, integer digits, nesting depth and the number of containers.
    """
    skeleton = re.sub(STRING_OR_COMMENT, lambda match: "_" + "\n" * match[0].count("\n"), text)
    if key := _LONG_KEY.search(skeleton):
        return skeleton.count("\n", 0, key.start()) + 1, f"a dotted key has more than {MAX_DEPTH} parts"
    if word := re.search(rf"\b0[xob]\w{{{MAX_DIGITS + 1}}}", skeleton):  # Python itself limits only decimal digits
        return skeleton.count("\n", 0, word.start()) + 1, f"an integer has more than {MAX_DIGITS:,} digits"
    depth = 0
    for bracket in re.finditer(r"[\[\]{}]", skeleton):
        depth += 1 if bracket[0] in "[{" else -1
        if depth > MAX_DEPTH:
            return skeleton.count("\n", 0, bracket.start()) + 1, f"nested deeper than {MAX_DEPTH} levels"
    if sum(map(skeleton.count, ".[{")) > MAX_CONTAINERS:
        return None, f"more than {MAX_CONTAINERS:,} tables, lists and dotted key parts; split the file"
    return None


def ambiguous_escape(text: str) -> tuple[int, str] | None:
    r"""Return the line and description of the first `\e` or `\x` escape, if any. The text need not be valid TOML.

    TOML 1.1 accepts both, which would silently change a path such as `\exports` or `\x64`, or a command's own escape.
    """
    for string in re.finditer(STRING_OR_COMMENT, text):
        if not string[0].startswith('"'):
            continue
        for escape in _ESCAPE.finditer(text, *string.span()):
            if escape[0] in {r"\e", r"\x"}:
                message = rf"{escape[0]} is ambiguous{_BACKSLASH_HINT}. Write a control character as in \u001b"
                return text.count("\n", 0, escape.start()) + 1, message
    return None


def quote_scalars(text: str) -> str:
    """Rewrite valid TOML so that every number, boolean and date assigned to a key is a string of its source text."""
    return _SCALAR.sub(lambda match: f'= "{match["scalar"].rstrip()}"' if match["scalar"] else match[0], text)


def describe_error(text: str, error: ValueError) -> tuple[int | None, str]:
    """Return the line of a tomllib error and its message, with the likely cause. Never quotes a value."""
    if not isinstance(error, tomllib.TOMLDecodeError):
        return None, str(error).partition(";")[0]
    message = error.msg[:200]
    if error.pos >= len(error.doc):
        return text.rstrip().count("\n") + 1, f"{message} at the end of the file"
    line = text.split("\n")[error.lineno - 1].removesuffix("\r")
    return error.lineno, message + _hint(line, error.colno - 1)


def _hint(line: str, column: int) -> str:
    """Return a likely fix to append to a syntax error at this column, or an empty string."""
    if line.startswith("```"):
        return "; remove the Markdown code fence"
    character = line[column : column + 1]
    if not character:  # a string that was closed with a typographic quote runs to the end of the line
        character = next((each for each in line if unicodedata.category(each) in {"Pi", "Pf"}), "")
    if not character.isascii():
        name = unicodedata.name(character, "character")
        fix = 'use a plain " instead' if "QUOTATION" in name else "remove it, or put it in quotes"
        return f": found U+{ord(character):04X} {name}; {'use a plain space instead' if character.isspace() else fix}"
    if "\\" in line[max(0, column - 2) : column]:
        return _BACKSLASH_HINT
    if character == "\r":
        return "; save the file with LF or CRLF line endings"
    if character and re.fullmatch(r"\s*+[\w:.+-]*+\s*+", line[:column].rpartition("=")[2]) and "=" in line[:column]:
        return "; put strings and durations in quotes, and write true and false in lower case"
    return ""
