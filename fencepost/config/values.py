"""Validates the IDs, paths and URLs in configuration files."""

import uuid
from pathlib import Path

from fencepost.config.address import BadAddress, parse_base_url
from fencepost.config.nearest import quoted
from fencepost.config.toml_file import TomlFile
from fencepost.config.toml_lines import Keys


def check_cluster_id(file: TomlFile, text: str) -> None:
    """Raise a configuration error unless `text` is a UUID in canonical lower-case form."""
    try:
        is_valid = str(uuid.UUID(text)) == text
    except ValueError:
        is_valid = False
    if not is_valid:
        raise file.error_at(("cluster_id",), f"cluster_id = {quoted(text)} is not a UUID in lower case")


def resolve_path(file: TomlFile, keys: Keys, text: str) -> Path:
    """Resolve a path value relative to the file's folder. `keys` locates the value for error messages.

    The result is absolute, because a task may change the working directory.
    """
    if not text or "\0" in text:
        raise file.error_at(keys, f"{keys[-1]} is not a path")
    return file.path.absolute().parent / text


def parse_url(file: TomlFile, keys: Keys, text: str) -> str:
    """Return an HTTP(S) base URL without its trailing slash; raise InputError, located at `keys`, if invalid."""
    try:
        return parse_base_url(text)
    except BadAddress as error:
        raise file.error_at(keys, f"{'.'.join(str(key) for key in keys)}: {error}") from None


def parse_balancer(file: TomlFile, text: str | None, admission_urls: tuple[str, ...]) -> str | None:
    """Return the URL of the workers' load balancer, if any. It passes TCP through, so it has the voters' scheme."""
    if text is None:
        return None
    keys = ("admission", "balancer")
    url = parse_url(file, keys, text)
    scheme = admission_urls[0].partition(":")[0]
    if not url.startswith(f"{scheme}://"):
        raise file.error_at(keys, f"admission.balancer must begin with {scheme}://, like admission.urls")
    return url


def parse_urls(file: TomlFile, keys: Keys, texts: list[str]) -> tuple[str, ...]:
    """Validate a list of base URLs. Raises InputError if it is empty or one is invalid."""
    if not texts:
        raise file.error_at(keys, f"{keys[-1]} is empty; name at least one")
    return tuple(parse_url(file, (*keys, i), text) for i, text in enumerate(texts))
