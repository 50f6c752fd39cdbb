"""Loads app.toml, operator.toml, recovery.toml or a client secret. Applications import this, so it needs no server code."""

import os
import shlex
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, TypeAlias

from msgspec import Struct

from fencepost.cluster.errors import Unfit
from fencepost.cluster.token_file import load_token
from fencepost.config.secret import ClientSecret, refuse_secret_as
from fencepost.config.secret_source import SecretSource, find_secret
from fencepost.config.tls import read_pem
from fencepost.config.toml_file import TomlFile
from fencepost.config.values import parse_urls, resolve_path
from fencepost.errors import InputError

ClientSource: TypeAlias = Path | SecretSource

CONFIG_VARIABLE: Final = "FENCEPOST_CONFIG"  # A client's configuration file, instead of a secret.
LOCAL_CONFIG_VARIABLE: Final = "FENCEPOST_LOCAL_CONFIG"
"""The client file of the `dev` or `up` that started this worker. Only `from_env` reads it, and only as a last resort.

FENCEPOST_CONFIG would hide or conflict with the variables of `load_dotenv`, and give a task's `fencepost` commands a
credential that they did not have.
"""
TEST_PROCESS_VARIABLE: Final = "FENCEPOST_TEST_PID"
"""The ID of the process in which `fencepost.testing` is running a task. That task's subprocesses inherit it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientConfig:
    """The management URLs and bearer token of a client. Without `tls`, HTTPS uses the system's CAs."""

    management_urls: tuple[str, ...]
    token: bytes = field(repr=False)
    tls: ssl.SSLContext | None = None


class _ClientTlsForm(Struct, forbid_unknown_fields=True):
    ca: str  # path: PEM file with the CA that signed the console's certificate.


class _ClientForm(Struct, forbid_unknown_fields=True):
    management_urls: list[str]  # URLs: The voters' `listen.management` addresses, or their consoles.
    credential: str  # path: Token file; mode 0600.
    tls: _ClientTlsForm | None = None  # Without it, HTTPS uses the system's CAs.


def find_client_source(environ: Mapping[str, str]) -> ClientSource | None:
    """Return the client secret or the file that the environment selects, or None.

    Raises InputError if it selects both, which may belong to different clusters, and in a subprocess of a unit test's
    task, whose environment may name the production cluster.
    """
    if environ.get(TEST_PROCESS_VARIABLE) not in {None, str(os.getpid())}:
        raise InputError(
            "a task that fencepost.testing runs started this process, which cannot reach the test's cluster;"
            " patch the subprocess in the test, or select a real cluster with --config or Client.from_config"
        )
    secret, path = find_secret(ClientSecret, environ), environ.get(CONFIG_VARIABLE)
    if path and secret is not None and (secret.text or secret.path):
        raise InputError(f"both FENCEPOST_CONFIG and {secret.variable} are set; unset one")
    return Path(path) if path else secret


def load_client(source: ClientSource) -> ClientConfig:
    """Read a client's file or secret; raises InputError if it is invalid, and Unfit for an unusable token or CA."""
    if isinstance(source, SecretSource):
        secret = source.read(ClientSecret)
        tls = None if secret.ca is None else _trust_only(secret.ca, source.variable)
        return ClientConfig(management_urls=secret.urls, token=secret.token.encode(), tls=tls)
    refuse_secret_as("the path of the configuration", str(source))
    file = TomlFile.read(source)
    form = file.convert(_ClientForm)
    return ClientConfig(
        management_urls=parse_urls(file, ("management_urls",), form.management_urls),
        token=load_token(resolve_path(file, ("credential",), form.credential)),
        tls=None if form.tls is None else client_context(resolve_path(file, ("tls", "ca"), form.tls.ca)),
    )


def client_context(ca: Path) -> ssl.SSLContext:
    """Return a TLS context that trusts only the CAs in a PEM file; raise `Unfit` if it has none."""
    pem = read_pem(ca).decode("ascii", "ignore")  # `ssl` takes only ASCII, and a bundle's comments may have more
    return _trust_only(pem, str(ca))


def _trust_only(pem: str, source: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(cadata=pem)
    except ssl.SSLError, TypeError, ValueError:
        raise Unfit(f"{source} contains no valid PEM certificate; use the CA that signed the console's") from None
    return context


def sibling_recovery_config(path: ClientSource) -> str | None:
    """Return the shell-quoted absolute path of the recovery.toml next to `path`; None if there is none."""
    if isinstance(path, SecretSource):
        return None
    found = path.absolute().with_name("recovery.toml")
    return shlex.quote(str(found)) if found.exists() else None
