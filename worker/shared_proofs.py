"""Passes proofs that a container has ended to the instance whose ledger needs them.

Often only a container's successor can prove its end, but another instance may have locked its ledger first. That one
lists the exited workers in a file in its directory, and the others answer in theirs. A proof stays true, so a stale
file is harmless, and a lost one only leaves an attempt without its proof.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from fencepost.worker.engine.linux.container import Container
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.row import LedgerRow
from fencepost.worker.protocol.kinds import TARGET_KINDS

_FILE: Final = "proofs.json"
_RUNS_ON_HOST: Final = frozenset(kind for kind, row in TARGET_KINDS.items() if row.runs_on_host)


class _Published(msgspec.Struct, frozen=True):
    """The exited workers for which an instance needs a proof, and the proofs that it has for others."""

    wanted: tuple[Host, ...] = ()
    proved: tuple[tuple[Host, str], ...] = ()


class SharedProofs:
    """One instance's side of the exchange.

    Attributes:
        received: for an exited worker, what confirms that all of its processes are gone.
    """

    def __init__(self, folder: Path, host: Host, prove: Callable[[Container, Container], str | None]) -> None:
        """`folder` and `host` are this instance's, and `prove` is `HostEngine.proof_of_container_end`."""
        self._folder, self._host, self._prove = folder, host, prove
        self.received: dict[Host, str] = {}

    def exchange(self, folders: Iterable[Path], lost: Iterable[LedgerRow]) -> None:
        """Collect proofs for this instance's lost rows, and publish its requests and answers if the disk allows."""
        others = [_read(each) for each in folders if each != self._folder]
        unproved = (row.host for row in lost if row.kind in _RUNS_ON_HOST and not (row.quiet or row.outcome))
        wanted = dict.fromkeys(host for host in unproved if host and host.container and host != self._host)
        self.received = {host: proof for each in others for host, proof in each.proved if host in wanted}
        earlier = _read(self._folder)
        known, requested = dict(earlier.proved), dict.fromkeys(host for each in others for host in each.wanted)
        proved = tuple((host, proof) for host in requested if (proof := known.get(host) or self._find_proof(host)))
        if (published := _Published(tuple(wanted), proved)) != earlier:
            with suppress(OSError):
                temporary = self._folder / f"{_FILE}.new"
                temporary.touch(0o600)
                temporary.write_bytes(msgspec.json.encode(published))
                temporary.replace(self._folder / _FILE)

    def _find_proof(self, exited: Host) -> str | None:
        if exited.boot != self._host.boot or exited.container is None or self._host.container is None:
            return None
        return self._prove(exited.container, self._host.container)


def _read(folder: Path) -> _Published:
    try:
        return msgspec.json.decode((folder / _FILE).read_bytes(), type=_Published)
    except OSError, ValueError, msgspec.DecodeError:
        return _Published()
