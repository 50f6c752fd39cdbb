"""Reads bearer tokens from files, for servers and for clients on any operating system."""

import os
import stat
from pathlib import Path
from typing import Final

from fencepost.cluster.errors import Unfit
from fencepost.text import NotText, decode_text

MIN_TOKEN_BYTES: Final = 16
MAX_TOKEN_BYTES: Final = 4096
MAX_TOKENS: Final = 2
LONGEST_SUFFIX: Final = 8
"""Longest plausible file extension. A name without one may be a token pasted in place of a path."""
_MAX_FILE_BYTES: Final = 4 * MAX_TOKENS * MAX_TOKEN_BYTES  # more than any valid file, also in UTF-16
_PRINTABLE: Final = frozenset(range(0x21, 0x7F))
_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO


def load_token(path: Path) -> bytes:
    """Return the current (first) token in a credential file. Raises like `load_tokens`."""
    return load_tokens(path)[0]


def load_tokens(path: Path) -> tuple[bytes, ...]:
    """Read a credential file: the current token and, during a rotation, the previous one on a second line.

    Raises:
        Unfit: the file is unreadable, invalid or accessible to other users. The message never quotes a token.
    """
    source = f"credential file {path}"
    # Non-blocking: a named pipe without a writer must not block the start.
    try:
        with os.fdopen(os.open(path, os.O_RDONLY | getattr(os, "O_NONBLOCK", 0)), "rb") as file:
            mode = stat.S_IMODE(os.fstat(file.fileno()).st_mode)
            content = file.read(_MAX_FILE_BYTES)
    except OSError as error:
        if _may_be_token(path):
            folder = next(each for each in path.parents if os.path.isdir(each))  # noqa: PTH112 - unlike Path, accepts overlong names
            raise Unfit(
                f"a credential file in {folder} does not exist, and its name (not shown) may be a token itself; put the token "
                "in a file, and the file's path in the configuration"
            ) from None
        raise Unfit(
            f"{source} cannot be read ({error.strerror}); create it with mode 0600 or correct its path in the configuration"
        ) from None
    if mode & _OTHERS and os.name == "posix":
        raise Unfit(f"{source} is accessible to other users (mode {mode:04o}); run: chmod 600 {path}")
    try:
        lines = decode_text(content).rstrip().split("\n")
    except NotText as error:
        raise Unfit(f"{source}: {error}") from None
    tokens = tuple(line.rstrip().encode() for line in lines)
    for token in tokens:
        check_token(token, source)
    if len(tokens) > MAX_TOKENS:
        raise Unfit(f"{source} has more than {MAX_TOKENS} lines; keep only the new token, followed by the previous one")
    return tuple(dict.fromkeys(tokens))


def _may_be_token(path: Path) -> bool:
    """Whether a nonexistent path looks like a token pasted by mistake."""
    return (
        len(path.name) >= MIN_TOKEN_BYTES and not 1 < len(path.suffix) <= LONGEST_SUFFIX and not os.path.lexists(path)
    )


def check_token(token: bytes, source: str) -> None:
    """Raise `Unfit`, naming the source `source`, if a token has an invalid length or characters."""
    if not token:
        raise Unfit(f"{source} is empty; write a random token of at least {MIN_TOKEN_BYTES} characters into it")
    if not _PRINTABLE.issuperset(token):
        raise Unfit(f"{source} must contain only printable ASCII without spaces; write a new random token into it")
    if not MIN_TOKEN_BYTES <= len(token) <= MAX_TOKEN_BYTES:
        raise Unfit(f"{source} has a length outside {MIN_TOKEN_BYTES} to {MAX_TOKEN_BYTES}; write a new random token")
