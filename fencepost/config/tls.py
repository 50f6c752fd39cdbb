"""The `[tls]` of a voter's and of a worker's file, and what a voter's listeners may do without it."""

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

OWN_ENCRYPTION: Final = "I have my own encryption"
InsecureNetwork = Literal["I have my own encryption"]
MAX_PEM_BYTES: Final = 1 << 20
LONGEST_LABEL: Final = 63

_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO


class NodeTlsForm(Struct, forbid_unknown_fields=True):
    """`[tls]` of a voter.

    Attributes:
        ca: file of the certificates that the cluster trusts, among them that of its own authority.
        key: file of that authority's key.
        admission: False if a proxy on this host speaks TLS with the workers.
    """

    ca: str
    key: str
    admission: bool = True


class WorkerTlsForm(Struct, forbid_unknown_fields=True):
    """`tls` of a worker.

    Attributes:
        ca: file of the certificates that it trusts.
        certificate: file of its own certificate and key, which it renews; left out behind a proxy that asks for none.
    """

    ca: str
    certificate: str | None = None


@dataclass(frozen=True, slots=True)
class NodeTls:
    """What a voter makes its own certificates with; the key shows in no repr."""

    ca: bytes
    key: bytes = field(repr=False)
    admission: bool


@dataclass(frozen=True, slots=True)
class WorkerTls:
    """Whom a worker trusts, and where its own certificate is."""

    ca: bytes
    certificate: Path | None


def read_pem(path: Path, *, secret: bool = False) -> bytes:
    """Read a file of certificates, or with `secret` one that holds a key.

    Raises:
        Unfit: it cannot be read, or others on this host may read or write a secret one; names the file only.
    """
    try:
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK), "rb") as file:
            mode = stat.S_IMODE(os.fstat(file.fileno()).st_mode)
            content = file.read(MAX_PEM_BYTES)
    except OSError as fault:
        raise Unfit(f"{path} cannot be read ({fault.strerror}); copy it from where `fencepost init` ran") from None
    if secret and mode & _OTHERS:
        raise Unfit(f"{path} is open to other users (mode {mode:04o}); run: chmod 600 {path}")
    return content


def demand_https(file: TomlFile, urls: Mapping[Keys, str]) -> None:
    """Hold addresses that are called against `[tls]`.

    Raises:
        Mistake: one of them is called without TLS, although the file has it.
    """
    for keys, url in urls.items():
        if not url.startswith("https://"):
            raise file.mistake(keys, f"{quoted(url)}: with [tls] it begins with https://")


def demand_names(file: TomlFile, voters: Mapping[str, str]) -> None:
    """Hold the voters' names against what a certificate can prove.

    Raises:
        Mistake: one is no host name.
    """
    for name in voters:
        if not all(0 < len(label) <= LONGEST_LABEL for label in name.split(".")):
            raise file.mistake(
                ("voters", name),
                f"with [tls] a voter's name is one of a host: between its dots stand 1 to {LONGEST_LABEL} characters",
            )


def demand_encryption(file: TomlFile, name: str, host: str, insecure_network: InsecureNetwork | None) -> None:
    """Hold a listener that speaks plain HTTP against where it listens.

    Raises:
        Mistake: others can reach it, and nobody says that their network encrypts.
    """
    if not is_loopback(host) and insecure_network is None:
        raise file.mistake(
            ("listen", name),
            f"listen.{name} leaves this machine in clear text; "
            "`fencepost init --host …` makes a cluster with TLS, and docs/how-to/tls.md shows how to add [tls] to this one. "
            f'If the network itself encrypts, such as WireGuard, say so at the top of the file: insecure_network = "{OWN_ENCRYPTION}"',
        )
