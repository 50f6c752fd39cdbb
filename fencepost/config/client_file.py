"""Loads app.toml, operator.toml and recovery.toml. Applications import this, so it needs no server code."""

import shlex
import ssl
from dataclasses import dataclass, field
from pathlib import Path

from msgspec import Struct

from fencepost.cluster.errors import Unfit
from fencepost.cluster.token_file import load_token
from fencepost.config.tls import read_pem
from fencepost.config.toml_file import TomlFile
from fencepost.config.values import parse_urls, resolve_path


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientConfig:
    """The management URLs and bearer token of a client. Without `tls`, HTTPS uses the system's CAs."""

    management_urls: tuple[str, ...]
    token: bytes = field(repr=False)
    tls: ssl.SSLContext | None = None


class _ClientTlsForm(Struct, forbid_unknown_fields=True):
    ca: str


class _ClientForm(Struct, forbid_unknown_fields=True):
    management_urls: list[str]
    credential: str
    tls: _ClientTlsForm | None = None


def load_client(path: Path) -> ClientConfig:
    """Read a client's file; raises InputError if it is invalid, and Unfit for an unusable token or CA file."""
    file = TomlFile.read(path)
    form = file.convert(_ClientForm)
    return ClientConfig(
        management_urls=parse_urls(file, ("management_urls",), form.management_urls),
        token=load_token(resolve_path(file, ("credential",), form.credential)),
        tls=None if form.tls is None else client_context(resolve_path(file, ("tls", "ca"), form.tls.ca)),
    )


def client_context(ca: Path) -> ssl.SSLContext:
    """Return a TLS context that trusts only the CAs in a PEM file; raise `Unfit` if it has none."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(cadata=read_pem(ca).decode("ascii", "ignore"))
    except (ssl.SSLError, ValueError):
        raise Unfit(f"{ca} contains no valid PEM certificate; use the CA that signed the console's") from None
    return context


def sibling_recovery_config(path: Path) -> str | None:
    """Return the shell-quoted absolute path of the recovery.toml next to `path`; None if there is none."""
    found = path.absolute().with_name("recovery.toml")
    return shlex.quote(str(found)) if found.exists() else None
