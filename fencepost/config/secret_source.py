"""Finds a worker or client secret: in an environment variable, or in the file that another variable names."""

import os
import stat
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from fencepost.config.secret import MAX_BYTES, Secret, refuse_secret_as
from fencepost.errors import InputError
from fencepost.text import NotText, decode_text
from fencepost.worker.withheld_secrets import WITHHELD


@dataclass(frozen=True, slots=True)
class SecretSource:
    """Where a secret is: the `text` of `variable`, or else the file at the absolute `path` that it names."""

    variable: str
    text: str = field(default="", repr=False)
    path: Path | None = None

    def read[S: Secret](self, kind: type[S]) -> S:
        """Decode the secret, reading any file again. Raises InputError."""
        if self.path is None:
            return kind.decode(self.text, self.variable)
        source = f"{self.path} ({self.variable})"
        return kind.decode(_read_file(self.path, source), source)

    def as_variables(self) -> dict[str, str]:
        """Return the environment in which `find_secret` finds this source."""
        return {self.variable: self.text if self.path is None else str(self.path)}


def find_secret(kind: type[Secret], environ: Mapping[str, str]) -> SecretSource | None:
    """Return the source that the environment selects, or None. Raises InputError for a secret in place of a path.

    An empty variable is a source if there is no other, and fails when read. It usually means that a secret is missing
    from a deployment, which must not fall back to another credential.
    """
    text, file_variable = environ.get(kind.VARIABLE), kind.FILE_VARIABLE
    if not text and (path := environ.get(file_variable)):
        refuse_secret_as(file_variable, path)
        return SecretSource(file_variable, path=Path(path).absolute())
    return None if text is None else SecretSource(kind.VARIABLE, text)


def process_variables() -> dict[str, str]:
    """Return this process's environment, including the secrets that were withheld from it."""
    variables = dict(os.environ)
    for name, text in WITHHELD.variables.copy().items():
        if not variables.get(name):
            variables[name] = text
    return variables


def _read_file(path: Path, source: str) -> str:
    """Return the text of a secret's file, unless all users can access it.

    Container platforms mount secrets read-only, and readable by a group or by all. Elsewhere, all is too many.
    """
    try:
        # Non-blocking: a named pipe without a writer must not block the start.
        with open(path, "rb", opener=lambda name, flags: os.open(name, flags | getattr(os, "O_NONBLOCK", 0))) as file:
            status = os.fstat(file.fileno())
            if os.name == "posix":
                os.set_blocking(file.fileno(), True)
                is_public = stat.S_ISREG(status.st_mode) and status.st_mode & stat.S_IRWXO
                if is_public and not os.fstatvfs(file.fileno()).f_flag & os.ST_RDONLY:
                    mode = stat.S_IMODE(status.st_mode)
                    raise InputError(f"{source} is accessible to all users (mode {mode:04o}); run: chmod o= {path}")
            return decode_text(file.read(MAX_BYTES))
    except OSError as error:
        raise InputError(f"{source} cannot be read: {error.strerror}") from None
    except NotText as error:
        raise InputError(f"{source}: {error}") from error
