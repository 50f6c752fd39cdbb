"""Edits a voter's file and the console.toml beside it, so that the console serves browsers and applications.

Every step is idempotent, and keeps the operator's other settings and comments.
"""

import json
import shlex
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from fencepost.cluster.errors import Unfit
from fencepost.config.address import WILDCARDS, Address, BadAddress, parse_listen_address
from fencepost.config.console_file import load_console
from fencepost.config.files import load_node
from fencepost.config.packaged import CONSOLE_CERTIFICATE, service_of
from fencepost.config.toml_file import TomlFile
from fencepost.errors import Failure, InputError
from fencepost.manual import cite
from fencepost.provisioning.atomic_files import replace_file
from fencepost.provisioning.voter_config import CONSOLE_FILE

LOCAL_CERTIFICATE: Final = "console/issued.pem"
"""The certificate's file without the Debian package."""


def enable(voter_file: Path) -> None:
    """Turn on remote access for a voter and its console. Raises InputError, Failure or Unfit."""
    voter = load_node(voter_file)
    console = TomlFile.read(voter_file.with_name(CONSOLE_FILE))
    listen = _listen_address(console)
    if _has_own_certificate(console, TomlFile.read(voter_file)):
        load_console(console.path)
        _set_keys(console, {"api": True})
        _set_keys(TomlFile.read(voter_file), {"remote_access": {"port": listen.port}})
        return
    manual = cite("docs/operate/remote-access.md")
    if "url" in console.table and "tls" not in console.table:
        raise console.error_at(("url",), f"this console is behind a reverse proxy; remove `url`, or see {manual}")
    if voter.tls is None:
        raise InputError(f"{voter_file} has no [tls], so the console needs your own certificate; see {manual}")
    _use_cluster_ca(voter_file, console, listen.port)


def enable_all(voter_files: Sequence[Path]) -> None:
    """Turn on remote access in a new cluster, whose first voter is this host's. `join` sets up the other consoles."""
    first, *others = voter_files
    enable(first)
    setting = TomlFile.read(first).table["remote_access"]
    for each in others:
        _set_keys(TomlFile.read(each), {"remote_access": setting})


def follow_voter(voter_file: Path, warn: Callable[[str], None]) -> None:
    """Move the console to a voter's new host or address, if the voter issues its certificate.

    A failure is only a warning, because a console must not hold up a voter's replacement or a restore.
    """
    try:
        access = load_node(voter_file).remote_access
        if access is None or access.certificate is None:
            return
        console = TomlFile.read(voter_file.with_name(CONSOLE_FILE))
        if not _has_own_certificate(console, TomlFile.read(voter_file)):
            _use_cluster_ca(voter_file, console, access.port)
    except (Failure, InputError, Unfit) as error:
        command = f"fencepost voter enable-remote-access --config {shlex.quote(str(voter_file))}"
        warn(f"the console is not set up: {error}; fix that and run `{command}`")


def console_of(voter_file: Path) -> Path | None:
    """Return the file of the console that is to start with a voter; None without remote access."""
    console_file = voter_file.with_name(CONSOLE_FILE)
    is_enabled = voter_file.exists() and "remote_access" in TomlFile.read(voter_file).table
    return console_file if is_enabled and console_file.exists() else None


def _use_cluster_ca(voter_file: Path, console: TomlFile, port: int) -> None:
    from fencepost.provisioning.console_certificate import renew_if_due  # noqa: PLC0415 - slow, and only for TLS

    voter = load_node(voter_file)
    path = _configured_path(TomlFile.read(voter_file))
    if path in {None, LOCAL_CERTIFICATE, CONSOLE_CERTIFICATE}:  # the inviting host may be installed differently
        path = CONSOLE_CERTIFICATE if service_of("runner", voter_file) else LOCAL_CERTIFICATE
    renew_if_due(voter, voter_file.parent / str(path), time.time_ns() // 1_000_000)
    host = _listen_address(console).host
    if host not in WILDCARDS:  # the voter's own address keeps the console off the host's other networks
        host = voter.listen.cluster.host
    _set_keys(console, {"listen": str(Address(host, port)), "api": True, "tls": {"certificate": path, "key": path}})
    load_console(console.path)  # the voter must not expect a console that cannot start
    _set_keys(TomlFile.read(voter_file), {"remote_access": {"port": port, "certificate": path}})


def _configured_path(voter: TomlFile) -> str | None:
    path: str | None = voter.table.get("remote_access", {}).get("certificate")
    return path


def _has_own_certificate(console: TomlFile, voter: TomlFile) -> bool:
    issued = (LOCAL_CERTIFICATE, CONSOLE_CERTIFICATE, _configured_path(voter))
    tls = console.table.get("tls")
    return isinstance(tls, dict) and tls.get("certificate") not in issued


def _listen_address(console: TomlFile) -> Address:
    try:
        address = parse_listen_address(str(console.table.get("listen")))
    except BadAddress as error:
        raise console.error_at(("listen",), f"listen: {error}") from None
    if address.port == 0:
        raise console.error_at(("listen",), "listen: applications need a fixed port, such as 7501")
    return address


def _set_keys(file: TomlFile, values: Mapping[str, object]) -> None:
    """Store top-level keys. New ones go first, which is outside any table."""
    lines = {key: f"{key} = {_toml(value)}" for key, value in values.items() if file.table.get(key) != value}
    if not lines:
        return
    added = "".join(f"{line}\n" for key, line in lines.items() if key not in file.table)
    rest = file.with_lines({(key,): line for key, line in lines.items() if key in file.table})
    try:
        replace_file(file.path, added + rest, file.path.stat().st_mode & 0o777)
    except OSError as error:
        raise Failure(f"{file.path}: cannot be written: {error.strerror}") from error


def _toml(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{key} = {_toml(each)}" for key, each in value.items()) + " }"
    return json.dumps(value, ensure_ascii=False)
