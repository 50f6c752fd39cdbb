"""Reads the secrets of targets and endpoints from files private to the worker's user."""

import os
import re
import stat
from pathlib import Path
from typing import Final

from fencepost.text import NotText, decode_text
from fencepost.worker.engine.base import Refused
from fencepost.worker.protocol import NAME_PATTERN, SecretName, Value

MAX_SECRET_BYTES: Final = 64 * 1024
_NAME: Final = re.compile(NAME_PATTERN)
_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO


class SecretFiles:
    """The directory of secrets, laid out as `NAMESPACE/NAME`.

    Files are read at each use, so a changed value applies from the next attempt.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def resolve(self, namespace: str, value: Value) -> str:
        """Return a literal value unchanged, or the secret that a reference names.

        Raises:
            Refused: the file is missing, invalid or accessible to other users. The message never quotes its content.
        """
        return self.read(namespace, value.secret) if isinstance(value, SecretName) else value

    def read(self, namespace: str, name: str) -> str:
        """Return a secret without its trailing newline. Raises Refused."""
        if _NAME.fullmatch(namespace) is None or _NAME.fullmatch(name) is None:
            raise Refused("invalid secret name: use a name, never a path")
        return read_secret(self._folder / namespace / name)


def read_secret(path: Path) -> str:
    """Return the text of a file that only its owner can read, without the final newline. Raises Refused."""
    try:  # non-blocking: a named pipe without a writer must not block the worker
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK), "rb") as file:
            mode = stat.S_IMODE(os.fstat(file.fileno()).st_mode)
            content = file.read(MAX_SECRET_BYTES + 1)
    except OSError as fault:
        raise Refused(
            f"cannot read the secret {path} ({fault.strerror}): create it, readable by the worker's user"
        ) from None
    if mode & _OTHERS:
        raise Refused(f"the secret {path} is open to other users (mode {mode:04o}): run chmod 600 {path}")
    if len(content) > MAX_SECRET_BYTES:
        raise Refused(f"the secret {path} is longer than {MAX_SECRET_BYTES} bytes: shorten it")
    try:
        text = decode_text(content).removesuffix("\n").removesuffix("\r")
    except NotText as fault:
        raise Refused(f"the secret {path}: {fault}") from None
    if not text:
        raise Refused(f"the secret {path} is empty: write its value into it")
    return text
