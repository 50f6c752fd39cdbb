"""The `[tls]` settings of voters and workers, and the rules for listeners without TLS."""

import os
import stat
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal

from msgspec import Struct

from fencepost.cluster.errors import Unfit
from fencepost.config.address import is_loopback
from fencepost.config.nearest import quoted
from fencepost.config.toml_file import TomlFile
from fencepost.config.toml_lines import Keys
from fencepost.manual import cite
from fencepost.text import NotText, decode_text

OWN_ENCRYPTION: Final = "I have my own encryption"
InsecureNetwork = Literal["I have my own encryption"]
MAX_PEM_BYTES: Final = 1 << 20
MAX_LABEL_CHARS: Final = 63

_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO


class NodeTlsForm(Struct, forbid_unknown_fields=True):
    """`[tls]` of a voter."""

    ca: str  # path: Trusted CA certificates, including the cluster's.
    key: str  # path: CA private key; mode 0600.
    admission: bool = True  # Set to `false` if a local proxy terminates TLS for workers.


class WorkerTlsForm(Struct, forbid_unknown_fields=True):
    """`tls` of a worker."""

    ca: str  # path: Trusted CA certificates.
    certificate: str | None = None  # path: Client certificate and key; mode 0600, writable for renewal.


@dataclass(frozen=True, slots=True)
class NodeTls:
    """The CA certificates and key with which a voter issues certificates. The repr omits the key."""

    ca: bytes
    key: bytes = field(repr=False)
    admission: bool


@dataclass(frozen=True, slots=True)
class WorkerTls:
    """A worker's trusted CA certificates, and its own certificate and key: their file, or their PEM from a secret."""

    ca: bytes
    certificate: Path | None
    pem: bytes | None = field(default=None, repr=False)


def read_pem(path: Path, *, secret: bool = False) -> bytes:
    """Return a PEM file in UTF-8, without a byte order mark. Pass `secret` if it contains a private key.

    Raises:
        Unfit: it is unreadable, not text, or secret and accessible to other users. The message includes no contents.
    """
    try:
        with os.fdopen(os.open(path, os.O_RDONLY | getattr(os, "O_NONBLOCK", 0)), "rb") as file:
            mode = stat.S_IMODE(os.fstat(file.fileno()).st_mode)
            content = file.read(MAX_PEM_BYTES)
    except OSError as error:
        raise Unfit(f"{path} cannot be read ({error.strerror}); copy it from where `fencepost init` ran") from None
    if secret and mode & _OTHERS and os.name == "posix":
        raise Unfit(f"{path} is open to other users (mode {mode:04o}); run: chmod 600 {path}")
    try:
        return decode_text(content).encode()
    except NotText as error:
        raise Unfit(f"{path} is not a PEM file: {error}") from None


def require_https(file: TomlFile, urls: Mapping[Keys, str]) -> None:
    """Raise InputError unless every URL uses HTTPS, as `[tls]` requires."""
    for keys, url in urls.items():
        if not url.startswith("https://"):
            raise file.error_at(keys, f"{quoted(url)}: with [tls] it must begin with https://")


def require_dns_names(file: TomlFile, voters: Mapping[str, str]) -> None:
    """Raise InputError unless every voter name can serve as a DNS name in a certificate."""
    for name in voters:
        if not all(0 < len(label) <= MAX_LABEL_CHARS for label in name.split(".")):
            raise file.error_at(
                ("voters", name),
                f"with [tls] a voter's name must be a host name, with labels of 1 to {MAX_LABEL_CHARS} characters",
            )


def require_encryption(file: TomlFile, name: str, host: str, insecure_network: InsecureNetwork | None) -> None:
    """Raise InputError if a plain HTTP listener is not on loopback, unless `insecure_network` is set."""
    if not is_loopback(host) and insecure_network is None:
        raise file.error_at(
            ("listen", name),
            f"listen.{name} would be exposed to the network in clear text; "
            f"`fencepost init --host …` makes a cluster with TLS, and {cite('docs/operate/tls.md')} shows how to add [tls] to this one. "
            f'If the network itself encrypts, such as WireGuard, add this at the top of the file: insecure_network = "{OWN_ENCRYPTION}"',
        )
