"""Sets up a worker beside a voter that has not started, for `init --local-worker` and `join --local-worker`.

A credential cannot be added before the first election. The request therefore waits in the voter's data directory, and
the voter registers it once there is an owner.
"""

import socket
from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec

from fencepost.cluster.errors import Unfit
from fencepost.config.files import NodeConfig
from fencepost.config.invitation import Invitation
from fencepost.errors import Failure
from fencepost.models.access.credentials import Digest
from fencepost.models.common import Name
from fencepost.provisioning import join
from fencepost.provisioning.atomic_files import replace_file

FILE_NAME: Final = "worker-to-register.json"
POOLS: Final = ("default",)


class PendingWorker(msgspec.Struct, frozen=True, omit_defaults=True):
    """A worker whose files exist, but whose credential the cluster may not know yet.

    Attributes:
        secret: the invitation that the voter creates and redeems for it.
        digest: hex SHA-256 of its token.
        error: why the voter gave up; kept for `doctor`.
    """

    name: Name
    secret: Digest
    digest: Digest
    host: str
    error: str | None = None

    def __repr__(self) -> str:
        """Omit the secret."""
        return f"PendingWorker(name={self.name!r})"


def worker_config(voter_folder: Path) -> Path:
    """Return `DIR-worker/worker.toml`. Jobs run as the owner of that directory, so it is outside the voter's."""
    folder = voter_folder.absolute() if voter_folder.name in {"", ".."} else voter_folder
    return folder.with_name(f"{folder.name}-worker") / "worker.toml"


def create_worker(folder: Path, name: str, voter: NodeConfig, now_ms: int, token_hex: Callable[[int], str]) -> None:
    """Write a worker's folder, and leave its credential for `voter` to register. Raises Failure."""
    secret = token_hex(join.SEED_BYTES)

    def register(digest: str) -> str | None:
        try:
            write_request(voter.data_dir, PendingWorker(name, secret, digest, socket.gethostname()))
        except OSError as error:
            raise Failure(f"{voter.data_dir / FILE_NAME}: cannot be written: {error.strerror}") from error
        if voter.tls is None:
            return None
        from fencepost.tls.authority import Authority, new_key_and_csr  # noqa: PLC0415 - slow, and only for TLS

        key, request = new_key_and_csr()
        certificate = Authority(voter.tls.ca, voter.tls.key).issue(request, name=name, role="worker", now_ms=now_ms)
        return (certificate + key).decode("ascii")

    invitation = Invitation(
        name=name,
        role="worker",
        secret=secret,
        admission_urls=list(voter.admission_urls),
        pools=list(POOLS),
        ca=None if voter.tls is None else voter.tls.ca.decode("ascii"),
    )
    join.join(folder, invitation, register, token_hex)


def read_pending(data_dir: Path) -> PendingWorker | None:
    """Return the worker that a voter has yet to register, if any. Raises Unfit if the file is unusable."""
    worker = read_request(data_dir)
    return worker if worker is not None and worker.error is None else None


def write_request(data_dir: Path, worker: PendingWorker) -> None:
    """Store a request durably, readable only by its owner. Raises OSError."""
    replace_file(data_dir / FILE_NAME, msgspec.json.encode(worker).decode() + "\n", 0o600)


def read_request(data_dir: Path) -> PendingWorker | None:
    """Return the pending or failed request, if any. Raises Unfit if the file is unusable."""
    path = data_dir / FILE_NAME
    try:
        return msgspec.json.decode(path.read_bytes(), type=PendingWorker)
    except FileNotFoundError:
        return None
    except OSError, ValueError, RecursionError, msgspec.MsgspecError:
        raise Unfit(f"{path}: cannot be read; delete it, and invite the worker with `fencepost worker add`") from None
