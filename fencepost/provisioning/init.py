"""`fencepost init`: creates a cluster folder atomically."""

import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from fencepost.cluster.ports import Identity
from fencepost.cluster.storage.disk_identity import create_disk
from fencepost.config.layout import CA, CA_KEY, Layout, certificate_file
from fencepost.fsync import sync_folder
from fencepost.provisioning.atomic_files import create_folder, write_new
from fencepost.provisioning.requirements import require_sqlite

TOKEN_BYTES: Final = 32


def create(folder: Path, layout: Layout, token_hex: Callable[[int], str]) -> None:
    """Create a cluster folder with configuration files, credentials (0600) and initialized data folders.

    Args:
        folder: must be missing or empty.
        token_hex: like `secrets.token_hex`.

    Raises:
        Failure: the folder is in use or unwritable, or SQLite is too old; nothing was changed.
    """
    require_sqlite()
    create_folder(folder, "init", lambda draft: _populate_folder(draft, layout, token_hex), token_hex)


def _populate_folder(draft: Path, layout: Layout, token_hex: Callable[[int], str]) -> None:
    """Write and sync a new cluster's config files, fresh tokens, certificates (with TLS) and voter disks."""
    for name, text in layout.files().items():
        write_new(draft / name, text, 0o644)
    (draft / "credentials").mkdir(mode=0o700)
    for holder in layout.credentials():
        write_new(draft / "credentials" / f"{holder}.token", token_hex(TOKEN_BYTES) + "\n", 0o600)
    if layout.tls_from_ms is not None:
        write_certificates(draft, layout.cluster_id, layout.worker_names(), layout.tls_from_ms)
    (draft / "data").mkdir(mode=0o700)
    for name in layout.data_folders():
        (draft / "data" / name).mkdir(mode=0o700)
    members = {name: token_hex(16) for name in layout.voter_names()}
    for name, disk_id in members.items():
        identity = Identity(cluster_id=layout.cluster_id, generation=1, name=name, disk_id=disk_id, members=members)
        create_disk(draft / "data" / name, identity)
    for folder, _, _ in os.walk(draft):
        sync_folder(Path(folder))


def write_certificates(draft: Path, cluster_id: str, workers: Iterable[str], now_ms: int) -> None:
    """Write a new CA, its key, and a certificate and key for each worker. Voters issue their own."""
    from fencepost.tls.authority import Authority, new_key_and_csr  # noqa: PLC0415 - a cluster on one machine needs none

    ca, ca_key = Authority.create(cluster_id, now_ms=now_ms)
    write_new(draft / CA, ca.decode("ascii"), 0o644)
    write_new(draft / CA_KEY, ca_key.decode("ascii"), 0o600)
    authority = Authority(ca, ca_key)
    for worker in workers:
        key, request = new_key_and_csr()
        certificate = authority.issue(request, name=worker, role="worker", now_ms=now_ms)
        write_new(draft / certificate_file(worker), (certificate + key).decode("ascii"), 0o600)
