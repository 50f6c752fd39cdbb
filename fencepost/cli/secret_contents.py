"""Chooses and checks what a secret or an invitation will hold, before its credential exists."""

from collections.abc import Sequence
from pathlib import Path

from fencepost.config.client_file import client_context
from fencepost.config.invitation import MAX_CA_BYTES
from fencepost.config.secret import MAX_BYTES, ClientSecret, only_certificates
from fencepost.config.tls import read_pem
from fencepost.errors import Failure, InputError


def require_room_for_ca(ca: str | None) -> None:
    """Raise Failure if `join` could not read an invitation with these CA certificates."""
    if ca is not None and len(ca) > MAX_CA_BYTES:
        raise Failure(
            f"the voter's ca.pem has {len(ca):,} bytes of certificates, and an invitation holds {MAX_CA_BYTES:,};"
            " keep only the cluster's own CA in that file, and restart the voters one at a time"
        )


def read_ca(path: Path) -> str:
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
