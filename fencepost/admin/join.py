"""`fencepost join`: the folder of a worker or of a person on a new host, whole or not at all.

The host draws a seed, and presents the hash of seed and invitation from then on. So a repeat with the same invitation
presents the same value, wherever the one before it was cut off, and no other host can.
"""

import hashlib
import hmac
import json
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

from fencepost.admin.atomic_files import check_free, create_whole, put_in_place, replace_whole, write_new
from fencepost.cluster.storage.fsync import sync_folder
from fencepost.config.invitation import Invitation
from fencepost.config.layout import CA, SLOTS, certificate_file, tls_line
from fencepost.config.toml_file import TomlFile
from fencepost.errors import Failure

SEED_BYTES: Final = 32

TakeUp = Callable[[str], str | None]
"""Has a voter put the digest of a new value on record; returns the host's certificate with its key, in PEM, if it gets one.

Raises Failure if that is certainly not done, and Uncertain if that is not known.
"""


def join(folder: Path, invitation: Invitation, take_up: TakeUp, token_hex: Callable[[int], str]) -> Path:
    """Take up a credential, and return the configuration that uses it.

    A folder that has joined as this credential before keeps everything but the credential's value.

    Args:
        folder: must not exist, be empty, or have joined as the same credential.
        take_up: as `TakeUp` says.
        token_hex: returns so many random bytes, fit for a secret, as hex.

    Raises:
        Failure: certainly not joined; the folder is as it was.
        Uncertain: not known; a repeat with the same invitation completes it.
    """
    place = Path(os.path.realpath(folder))
    if (place / _seed_of(invitation)).exists():
        _renew(place, invitation, take_up)
        return folder / f"{invitation.role}.toml"
    check_free(place, "join")
    shown = hashlib.sha256(invitation.secret.encode()).hexdigest()[:16]
    draft = place.parent / f".{place.name}.join-{shown}"
    is_new = not draft.exists()
    if is_new:
        create_whole(draft, "join", lambda inner: _fill(inner, invitation, token_hex(SEED_BYTES)), token_hex)
    try:
        certificate = take_up(_digest(_value(draft, invitation)))
    except Failure:
        if is_new:  # one that was there already may stand for a credential that was taken up
            shutil.rmtree(draft, ignore_errors=True)
        raise
    _certify(draft, invitation, certificate)
    put_in_place(draft, place, "join")
    return folder / f"{invitation.role}.toml"


def _renew(place: Path, invitation: Invitation, take_up: TakeUp) -> None:
    """Put a new value in the place of the one before, which goes on for a while: whoever uses it reads it in time."""
    text = None
    if invitation.role == "worker":
        text = _led_to_voters(TomlFile.read(place / "worker.toml"), invitation)
    value = _value(place, invitation)
    _certify(place, invitation, take_up(_digest(value)))
    _replace(place / _token_of(invitation), value + "\n", 0o600)
    if text is not None:
        _replace(place / "worker.toml", text, 0o644)


def _led_to_voters(file: TomlFile, invitation: Invitation) -> str:
    """Return a worker's configuration as it finds the voters by now: there may be more, and they may speak TLS since."""
    lines = dict[tuple[str, ...], str]()
    if file.table["admission_urls"] != invitation.admission_urls:
        lines["admission_urls",] = f"admission_urls = {json.dumps(invitation.admission_urls)}"
    if invitation.ca is not None and "tls" not in file.table:
        own = json.dumps(file.table["credential"], ensure_ascii=False)
        lines["credential",] = f"credential = {own}\n{tls_line(invitation.name)}"
    return file.with_lines(lines)


def _certify(folder: Path, invitation: Invitation, certificate: str | None) -> None:
    """Write whom a worker trusts, and its certificate."""
    if invitation.ca is not None and certificate is not None and invitation.role == "worker":
        _replace(folder / CA, invitation.ca, 0o644)
        _replace(folder / certificate_file(invitation.name), certificate, 0o600)


def _replace(file: Path, text: str, mode: int) -> None:
    try:
        replace_whole(file, text, mode)
    except OSError as fault:
        raise Failure(f"{file}: cannot be written: {fault.strerror}; repeat this with the same invitation") from fault


def _fill(draft: Path, invitation: Invitation, seed: str) -> None:
    (draft / "credentials").mkdir(mode=0o700)
    write_new(draft / _seed_of(invitation), seed + "\n", 0o600)
    write_new(draft / _token_of(invitation), _value(draft, invitation) + "\n", 0o600)
    write_new(draft / f"{invitation.role}.toml", _configuration(invitation), 0o644)
    if invitation.role == "worker":
        (draft / "data" / invitation.name).mkdir(mode=0o700, parents=True)
    for folder, _, _ in os.walk(draft):
        sync_folder(Path(folder))


def _configuration(invitation: Invitation) -> str:
    credential = f"credential = {json.dumps(str(_token_of(invitation)))}"
    if invitation.role != "worker":
        return f"management_urls = {json.dumps(invitation.management_urls)}\n{credential}\n"
    lines = [
        f'name = "{invitation.name}"',
        f"pools = {json.dumps(invitation.pools)}",
        f"slots = {SLOTS}",
        f'data_dir = "data/{invitation.name}"',
        f"admission_urls = {json.dumps(invitation.admission_urls)}",
        credential,
    ]
    if invitation.ca is not None:
        lines.append(tls_line(invitation.name))
    return "\n".join(lines) + "\n"


def _value(folder: Path, invitation: Invitation) -> str:
    try:
        seed = (folder / _seed_of(invitation)).read_bytes()
    except OSError as fault:
        raise Failure(f"{folder / _seed_of(invitation)}: cannot be read: {fault.strerror}") from fault
    return hmac.new(seed, invitation.secret.encode(), hashlib.sha256).hexdigest()


def _digest(value: str) -> str:
    return hashlib.sha256(value.encode()).hexdigest()


def _token_of(invitation: Invitation) -> Path:
    return Path("credentials", f"{invitation.name}.token")


def _seed_of(invitation: Invitation) -> Path:
    return Path("credentials", f"{invitation.name}.seed")
