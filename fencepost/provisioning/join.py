"""`fencepost join`: atomically creates the folder of an invited worker or user on a new host.

The host generates a random seed, and its token is the HMAC of the invitation under that seed. A retry with the same
invitation therefore derives the same token, wherever the first try was interrupted, and no other host can derive it.
"""

import hashlib
import hmac
import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

from fencepost.config.invitation import Invitation
from fencepost.config.layout import CA, SLOTS, certificate_file, tls_line
from fencepost.config.toml_file import TomlFile
from fencepost.errors import Failure
from fencepost.fsync import sync_folder
from fencepost.provisioning.atomic_files import (
    create_folder,
    rename_into_place,
    replace_file,
    require_unused_path,
    write_new,
)

SEED_BYTES: Final = 32
APP: Final = "app"
"""Stands for the role when `credential issue` redeems its own invitation, whose `ca` is then the console's."""

RegisterToken = Callable[[str], str | None]
"""Registers a token's digest with a voter. Returns the host's certificate and key in PEM, if one is issued.

Raises Failure if the token was definitely not registered, and Uncertain if the outcome is unknown.
"""


def join(folder: Path, invitation: Invitation, register: RegisterToken, token_hex: Callable[[int], str]) -> Path:
    """Redeem an invitation and return the path of the configuration file that uses the credential.

    If the folder has joined with this credential before, rotate its token and keep its data.

    Args:
        folder: must be missing, empty, or joined with the same credential.
        token_hex: like `secrets.token_hex`.

    Raises:
        Failure: definitely not joined; the folder is unchanged.
        Uncertain: outcome unknown; retry with the same invitation.
    """
    target = Path(os.path.realpath(folder))
    if (target / _seed_path(invitation)).exists():
        _rotate_token(target, invitation, register)
        is_app = (target / f"{APP}.toml").exists()
        return folder / f"{APP if is_app else invitation.role}.toml"
    require_unused_path(target, "join")
    fingerprint = hashlib.sha256(invitation.secret.encode()).hexdigest()[:16]
    draft = target.parent / f".{target.name}.join-{fingerprint}"
    is_new = not draft.exists()
    if is_new:
        create_folder(
            draft, "join", lambda inner: _populate_folder(inner, invitation, token_hex(SEED_BYTES)), token_hex
        )
    try:
        certificate = register(_sha256_hex(_derive_token(draft, invitation)))
    except Failure:
        if is_new:  # an earlier draft may hold the seed of a token that is already registered
            shutil.rmtree(draft, ignore_errors=True)
        raise
    _write_certificates(draft, invitation, certificate)
    rename_into_place(draft, target, "join")
    return folder / f"{invitation.role}.toml"


def new_token(token_hex: Callable[[int], str]) -> tuple[str, str]:
    """Return a random token for a secret, which has no folder to keep a seed in, and the digest to register."""
    token = token_hex(SEED_BYTES)
    return token, _sha256_hex(token)


def _rotate_token(target: Path, invitation: Invitation, register: RegisterToken) -> None:
    """Register and store a new token and a worker's certificate and URLs. The old token has a grace period."""
    text = None
    if invitation.role == "worker":
        text = _updated_worker_config(TomlFile.read(target / "worker.toml"), invitation)
    value = _derive_token(target, invitation)
    _write_certificates(target, invitation, register(_sha256_hex(value)))
    _replace_or_fail(target / _token_path(invitation), value + "\n", 0o600)
    if text is not None:
        _replace_or_fail(target / "worker.toml", text, 0o644)


def _updated_worker_config(file: TomlFile, invitation: Invitation) -> str:
    """Return the text of `worker.toml` with the invitation's voter URLs, and with TLS if the cluster now uses it."""
    lines = dict[tuple[str, ...], str]()
    if file.table["admission_urls"] != invitation.admission_urls:
        lines["admission_urls",] = f"admission_urls = {json.dumps(invitation.admission_urls)}"
    if invitation.ca is not None and "tls" not in file.table:
        own = json.dumps(file.table["credential"], ensure_ascii=False)
        lines["credential",] = f"credential = {own}\n{tls_line(invitation.name)}"
    return file.with_lines(lines)


def _write_certificates(folder: Path, invitation: Invitation, certificate: str | None) -> None:
    """Write the CA and worker certificates; do nothing for other roles or without TLS."""
    if invitation.ca is not None and certificate is not None and invitation.role == "worker":
        _replace_or_fail(folder / CA, invitation.ca, 0o644)
        _replace_or_fail(folder / certificate_file(invitation.name), certificate, 0o600)


def _replace_or_fail(file: Path, text: str, mode: int) -> None:
    """Replace a file atomically. Raises Failure with advice to retry."""
    try:
        replace_file(file, text, mode)
    except OSError as error:
        raise Failure(f"{file}: cannot be written: {error.strerror}; repeat this with the same invitation") from error


def _populate_folder(draft: Path, invitation: Invitation, seed: str) -> None:
    """Write and sync the seed, its token, the config file, an application's CA and a worker's data directory."""
    (draft / "credentials").mkdir(mode=0o700)
    write_new(draft / _seed_path(invitation), seed + "\n", 0o600)
    write_new(draft / _token_path(invitation), _derive_token(draft, invitation) + "\n", 0o600)
    write_new(draft / f"{invitation.role}.toml", _config_text(invitation), 0o644)
    if invitation.role == APP and invitation.ca is not None:
        write_new(draft / CA, invitation.ca, 0o644)
    if invitation.role == "worker":
        (draft / "data" / invitation.name).mkdir(mode=0o700, parents=True)
    for folder, _, _ in os.walk(draft):
        sync_folder(Path(folder))


def _config_text(invitation: Invitation) -> str:
    credential = f"credential = {json.dumps(str(_token_path(invitation)))}"
    if invitation.role != "worker":
        tls = f'tls = {{ ca = "{CA}" }}\n' if invitation.role == APP and invitation.ca is not None else ""
        return f"management_urls = {json.dumps(invitation.management_urls)}\n{credential}\n{tls}"
    lines = [
        f'name = "{invitation.name}"',
        f"slots = {SLOTS}",
        f'data_dir = "data/{invitation.name}"',
        f"admission_urls = {json.dumps(invitation.admission_urls)}",
        credential,
    ]
    if invitation.ca is not None:
        lines.append(tls_line(invitation.name))
    return "\n".join(lines) + "\n"


def _derive_token(folder: Path, invitation: Invitation) -> str:
    """Read the folder's seed and return the token: its HMAC of the invitation's secret. Raises Failure."""
    try:
        seed = (folder / _seed_path(invitation)).read_bytes()
    except OSError as error:
        raise Failure(f"{folder / _seed_path(invitation)}: cannot be read: {error.strerror}") from error
    return hmac.new(seed, invitation.secret.encode(), hashlib.sha256).hexdigest()


def _sha256_hex(value: str) -> str:
    return hashlib.sha256(value.encode()).hexdigest()


def _token_path(invitation: Invitation) -> Path:
    return Path("credentials", f"{invitation.name}.token")


def _seed_path(invitation: Invitation) -> Path:
    return Path("credentials", f"{invitation.name}.seed")
