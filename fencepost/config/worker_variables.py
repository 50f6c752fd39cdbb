"""Configures a worker from its secret or its file, and from the environment variables that override either."""

import os
import re
import socket
import stat
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Final

from fencepost.cluster.errors import Unfit
from fencepost.config.address import Address, BadAddress, parse_listen_address
from fencepost.config.files import WorkerConfig, WorkerOverrides, load_worker
from fencepost.config.host_id import choose_host_id
from fencepost.config.layout import SLOTS
from fencepost.config.nearest import quoted
from fencepost.config.secret import WorkerSecret, refuse_secret_as
from fencepost.config.secret_source import SecretSource, find_secret
from fencepost.config.timing import MAX_DURATION_S
from fencepost.config.tls import WorkerTls
from fencepost.config.toml_file import NAME_FORM
from fencepost.duration import parse_duration_ms
from fencepost.errors import InputError
from fencepost.manual import cite
from fencepost.manual.kubernetes import is_in_pod
from fencepost.runner.ids import NAME
from fencepost.worker.protocol.slots import MAX_POOLS, MAX_SLOTS, Places
from fencepost.worker.restart_limits import RestartLimits
from fencepost.worker.timing import Timing

SLOTS_VARIABLE: Final = "FENCEPOST_SLOTS"  # The worker's `slots`, as one number. Default with a secret: 8.
POOLS_VARIABLE: Final = "FENCEPOST_POOLS"  # The pools whose jobs the worker runs, separated by commas. Default: all that its credential allows.
DATA_VARIABLE: Final = "FENCEPOST_DATA_DIR"  # The worker's `data_dir`, which is created if it is missing.
GRACE_VARIABLE: Final = "FENCEPOST_TERMINATION_GRACE"  # The worker's `termination_grace_s`, as a number of seconds or as a duration such as `2m`.
STUCK_VARIABLE: Final = "FENCEPOST_EXIT_WHEN_STUCK"  # The worker's `exit_when_stuck`.
MEMORY_VARIABLE: Final = "FENCEPOST_MAX_MEMORY_MIB"  # The worker's `max_memory_mib`.
PROBES_VARIABLE: Final = "FENCEPOST_LISTEN_PROBES"  # The worker's `listen.probes`, the address for health checks.
OVERRIDES: Final = (
    SLOTS_VARIABLE,
    POOLS_VARIABLE,
    DATA_VARIABLE,
    GRACE_VARIABLE,
    PROBES_VARIABLE,
    STUCK_VARIABLE,
    MEMORY_VARIABLE,
)
_BOOLEANS: Final = {"true": True, "1": True, "false": False, "0": False}


def configure_worker(file: Path | None, environ: Mapping[str, str]) -> WorkerConfig:
    """Load `file`, or without one the worker secret, and create a data directory that no file names.

    Raises:
        InputError: there is neither, or the file, the secret or a variable is invalid.
        Unfit: a credential file or the data directory is unusable.
    """
    overrides = _parse_overrides(environ)
    if file is not None:
        refuse_secret_as("the path of the configuration", str(file))
        config = load_worker(file, overrides)
        if overrides.data_dir is not None:
            _create_folder(overrides.data_dir)
        return replace(config, restart_limits=_override_restart_limits(config.restart_limits, environ))
    if (source := find_secret(WorkerSecret, environ)) is None:
        raise InputError(
            f"a worker needs {WorkerSecret.VARIABLE}, or a worker.toml (--config FILE); get either with `fencepost worker"
            f" add`, as in {cite('docs/jobs/production.md')}"
        )
    config = load_secret_worker(source, environ)
    if overrides.data_dir is None:
        parent = config.data_dir.parent
        _exempt_from_cleanup(parent, _create_private_folder(parent).st_ino)
    _create_private_folder(config.data_dir)
    return config


def restart_variables(config: WorkerConfig) -> dict[str, str]:
    """Return the variables with which another program finds the same data directory and any secret."""
    if not isinstance(config.credential, SecretSource):
        return {DATA_VARIABLE: str(config.data_dir)}
    return {**config.credential.as_variables(), DATA_VARIABLE: str(config.data_dir.parent)}


def load_secret_worker(source: SecretSource, environ: Mapping[str, str]) -> WorkerConfig:
    """Return a worker secret's configuration, without creating its data directory. Raises like `configure_worker`."""
    secret, overrides = source.read(WorkerSecret), _parse_overrides(environ)
    certificate = None if secret.certificate is None else secret.certificate.encode()
    host_id = choose_host_id(None, environ, socket.gethostname())
    name = "-".join(filter(None, (secret.name, (secret.cluster_id or "")[-8:])))
    data_dir = (overrides.data_dir or _default_parent(name, environ)) / name
    return WorkerConfig(
        name=secret.name,
        pools=None if overrides.pools is None else frozenset(overrides.pools),
        slots=Places(overrides.slots or SLOTS),
        data_dir=data_dir,
        admission_urls=secret.urls,
        token=secret.token.encode(),
        credential=source,
        timing=Timing(termination_grace_s=overrides.termination_grace_s),
        secrets=data_dir / "secrets",
        copies=True,
        restart_limits=_override_restart_limits(RestartLimits(), environ),
        host_id=host_id,
        probes=overrides.probes,
        tls=None if secret.ca is None else WorkerTls(secret.ca.encode(), None, certificate),
    )


def _default_parent(name: str, environ: Mapping[str, str]) -> Path:
    """Return where to keep the data directory `name`: where it already is, or else where it survives a reboot."""
    lasting = _lasting_folder(environ)
    try:
        temporary = Path(tempfile.gettempdir()).absolute() / f"fencepost-{os.geteuid()}"
    except FileNotFoundError:
        if lasting is None:
            raise Unfit(f"no temporary directory is writable; set {DATA_VARIABLE} to a writable directory") from None
        return lasting
    return temporary if lasting is None or (temporary / name).exists() else lasting


def _lasting_folder(environ: Mapping[str, str]) -> Path | None:
    """Return a folder in the service's state directory or the user's own home, or None.

    A pod has none, because its home does not survive a restart of the container, as its volume at `/tmp` does. The
    name has the host's, because hosts can share a home.
    """
    if state := environ.get("STATE_DIRECTORY"):
        return Path(state.partition(":")[0], "fencepost")
    home = Path(environ.get("HOME", ""))
    is_own = home.is_absolute() and os.access(home, os.W_OK) and home.stat().st_uid == os.geteuid()
    return home / ".local/state" / f"fencepost-{socket.gethostname()}" if is_own and not is_in_pod() else None


@cache
def _exempt_from_cleanup(folder: Path, _inode: int) -> None:
    """Share a lock on a temporary folder until this process exits, which makes systemd-tmpfiles skip it.

    It would otherwise delete a running worker's oldest files, such as the lock that keeps others out of its ledger.
    """
    import fcntl  # noqa: PLC0415 - Windows imports this module too

    with suppress(OSError):  # some file systems cannot lock a directory
        fcntl.flock(os.open(folder, os.O_RDONLY | os.O_DIRECTORY), fcntl.LOCK_SH)


def _create_private_folder(folder: Path) -> os.stat_result:
    """Create a folder unless it exists. Its name is predictable, so refuse one that another user could have prepared."""
    status = _create_folder(folder)
    if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.geteuid() or status.st_mode & stat.S_IWOTH:
        raise Unfit(
            f"{folder} is a link, or another user owns it or can write to it; correct that, or set {DATA_VARIABLE} to"
            " another directory"
        )
    return status


def _create_folder(folder: Path) -> os.stat_result:
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        return folder.lstat()
    except OSError as error:
        raise Unfit(
            f"{folder} cannot be created ({error.strerror}); set {DATA_VARIABLE} to a writable directory"
        ) from None


def _parse_overrides(environ: Mapping[str, str]) -> WorkerOverrides:
    """Validate the variables; an empty one counts as unset. Raises InputError."""
    slots, pools, data_dir, grace, probes, *_ = (environ.get(name, "").strip() for name in OVERRIDES)
    for name in OVERRIDES:
        refuse_secret_as(name, environ.get(name, ""))
    return WorkerOverrides(
        slots=_parse_slots(slots) if slots else None,
        pools=_parse_pools(pools) if pools else None,
        data_dir=Path(data_dir).absolute() if data_dir else None,
        termination_grace_s=_parse_grace_s(grace) if grace else None,
        probes=_parse_probes(probes) if probes else None,
    )


def _override_restart_limits(limits: RestartLimits, environ: Mapping[str, str]) -> RestartLimits:
    if text := environ.get(STUCK_VARIABLE, "").strip():
        if text.lower() not in _BOOLEANS:
            raise InputError(f"{STUCK_VARIABLE}={quoted(text)} is neither true nor false")
        limits = replace(limits, exit_when_stuck=_BOOLEANS[text.lower()])
    if text := environ.get(MEMORY_VARIABLE, "").strip():
        if not re.fullmatch(r"[1-9][0-9]{0,8}", text):
            raise InputError(f"{MEMORY_VARIABLE}={quoted(text)} is not a positive number of MiB, such as 512")
        limits = replace(limits, max_memory_mib=int(text))
    return limits


def _parse_slots(text: str) -> int:
    if not (text.isdecimal() and len(text) <= len(str(MAX_SLOTS)) and 1 <= int(text) <= MAX_SLOTS):
        raise InputError(f"{SLOTS_VARIABLE}={quoted(text)} is not an integer from 1 to {MAX_SLOTS}")
    return int(text)


def _parse_pools(text: str) -> list[str]:
    pools = [each.strip() for each in text.split(",")]
    if len(pools) > MAX_POOLS or not all(map(NAME.fullmatch, pools)):
        raise InputError(
            f"{POOLS_VARIABLE}={quoted(text)} is not a list of up to {MAX_POOLS} names, separated by commas: {NAME_FORM}"
        )
    return pools


def _parse_probes(text: str) -> Address:
    try:
        return parse_listen_address(text)
    except BadAddress as error:
        raise InputError(f"{PROBES_VARIABLE}: {error}") from None


def _parse_grace_s(text: str) -> float:
    try:
        seconds = parse_duration_ms(text) / 1000 if text[-1].isalpha() else float(text)
    except ValueError:
        seconds = 0.0
    if not 0 < seconds <= MAX_DURATION_S:
        raise InputError(f"{GRACE_VARIABLE}={quoted(text)} is not a positive duration; examples: 30, 90s or 2m")
    return seconds
