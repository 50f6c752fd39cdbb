"""Chooses the host that a worker's attempts are recorded under."""

import re
from collections.abc import Mapping
from typing import Final

from fencepost.config.nearest import quoted
from fencepost.config.toml_file import TomlFile
from fencepost.errors import InputError
from fencepost.worker.protocol import HOST_PATTERN

VARIABLE: Final = "FENCEPOST_HOST_ID"  # The worker's `host_id`.
HOST_FORM: Final = "use up to 253 letters, digits and . _ : / -, starting with a letter or digit"

_HOST: Final = re.compile(HOST_PATTERN)


def is_host_id(text: str) -> bool:
    return _HOST.fullmatch(text) is not None


def resolve_host_id(file: TomlFile, configured: str | None, environ: Mapping[str, str], host_name: str) -> str | None:
    """Return the environment's host ID, else the file's, else the usable parts of the host name, else None.

    The environment wins, because a fleet shares one file. Raises InputError if either has an invalid ID.
    """
    if configured is not None and not is_host_id(configured):
        raise file.error_at(("host_id",), f"host_id = {quoted(configured)} is not a valid host ID: {HOST_FORM}")
    return choose_host_id(configured, environ, host_name)


def choose_host_id(configured: str | None, environ: Mapping[str, str], host_name: str) -> str | None:
    """Like `resolve_host_id`, where `configured` is known to be valid."""
    if (chosen := environ.get(VARIABLE)) and not is_host_id(chosen):
        raise InputError(f"{VARIABLE}={quoted(chosen)} is not a valid host ID: {HOST_FORM}")
    return chosen or configured or "-".join(_HOST.findall(host_name)) or None
