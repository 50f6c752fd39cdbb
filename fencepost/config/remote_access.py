"""`remote_access` in a voter's file: each voter's host has a console that serves browsers and applications."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated
from urllib.parse import urlsplit

from msgspec import Meta, Struct

from fencepost.config.address import HIGHEST_PORT, Address
from fencepost.config.toml_file import TomlFile
from fencepost.config.values import resolve_path


class RemoteAccessForm(Struct, forbid_unknown_fields=True):
    """`remote_access` as it is written."""

    port: Annotated[int, Meta(ge=1, le=HIGHEST_PORT)]  # The consoles' HTTPS port, at each host in `[voters]`.
    certificate: str | None = None  # path: Where this voter writes its console's certificate and key, with mode 0640.


@dataclass(frozen=True, slots=True)
class RemoteAccess:
    """Where the consoles are.

    Attributes:
        port: the same on every host, so that a console's address follows its voter's.
        certificate: where this voter writes its console's certificate and key; None if the operator supplies them.
    """

    port: int
    certificate: Path | None

    def url_beside(self, voter_url: str) -> str:
        """Return the URL of the console on a voter's host."""
        return f"https://{Address(urlsplit(voter_url).hostname or '', self.port)}"


def load_remote_access(file: TomlFile, form: RemoteAccessForm | None) -> RemoteAccess | None:
    """Resolve the setting, if there is one. Raises InputError."""
    if form is None:
        return None
    if form.certificate is None:
        return RemoteAccess(form.port, None)
    keys = ("remote_access", "certificate")
    if "tls" not in file.table:
        raise file.error_at(keys, "remote_access.certificate needs the cluster's CA; add [tls], or remove this key")
    return RemoteAccess(form.port, resolve_path(file, keys, form.certificate))
