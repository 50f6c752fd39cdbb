"""Chooses and checks what a secret or an invitation will hold, before its credential exists."""

from argparse import Namespace
from collections.abc import Sequence
from pathlib import Path

from fencepost.config.client_file import client_context
from fencepost.config.invitation import MAX_CA_BYTES
from fencepost.config.secret import MAX_BYTES, ClientSecret, only_certificates
from fencepost.config.tls import read_pem
from fencepost.errors import Failure, InputError
from fencepost.models.status.cluster import StatusForm


def require_room_for_ca(ca: str | None) -> None:
    """Raise Failure if `join` could not read an invitation with these CA certificates."""
    if ca is not None and len(ca) > MAX_CA_BYTES:
        raise Failure(
            f"the voter's ca.pem has {len(ca):,} bytes of certificates, and an invitation holds {MAX_CA_BYTES:,};"
            " keep only the cluster's own CA in that file, and restart the voters one at a time"
        )


def default_console_urls(status: StatusForm) -> list[str]:
    """Return the consoles that a client can verify with the cluster's CA. One that is down now may return."""
    return [each.url for each in status.consoles if each.uses_cluster_ca]


def choose_consoles(arguments: Namespace, defaults: list[str], cluster_ca: str | None) -> tuple[list[str], str | None]:
    """Return a client's consoles, if any, and their CA. `--url` and `--ca` replace the cluster's."""
    urls = arguments.url or defaults
    if arguments.ca is not None:
        return urls, _read_ca(arguments.ca)
    if urls and set(urls) <= set(defaults):
        return urls, cluster_ca
    return urls, None


def _read_ca(path: Path) -> str:
    """Return the text of a valid CA file. Raises `InputError` if handing it out would disclose a private key."""
    client_context(path)
    text = read_pem(path).decode("ascii", "ignore")
    if "PRIVATE KEY" in text:
        raise InputError(f"{path} contains a private key; pass a file with certificates only")
    return text


def build_client_secret(name: str, urls: Sequence[str], ca: str | None, token: str) -> ClientSecret:
    """Return a client secret; raise InputError if no application could use it."""
    secret = ClientSecret(name=name, urls=tuple(urls), ca=only_certificates(ca), token=token)
    if not secret.fits():
        raise InputError(
            f"with {len(secret.ca or ''):,} bytes of CA certificates, the secret would exceed {MAX_BYTES:,} bytes;"
            " give --ca only the CA that signed the consoles' certificate, or omit it if that is publicly trusted"
        )
    return secret
