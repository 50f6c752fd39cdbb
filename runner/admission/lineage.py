"""Checks that a worker's ledger belongs to this cluster, restore generation and history. Pure."""

import hmac
from collections.abc import Callable, Iterable
from typing import Final, Protocol

from fencepost.runner.checkpoint.records import Head
from fencepost.runner.owner.epoch_history import EpochHistory, RollbackEvidence
from fencepost.worker.protocol.history import HistoryMark, Witnessed

_SIGNATURE_BYTES: Final = 16


class LineageRefused(Exception):
    """The worker's ledger belongs to another cluster, or to a later generation than this owner's. Nothing was done."""


class WorkerMessage(Protocol):
    """The lineage fields that every worker message carries."""

    @property
    def cluster_id(self) -> str:
        """The cluster that this ledger first contacted; empty until then."""
        ...

    @property
    def generation(self) -> int:
        """The highest generation that the worker has seen; initially 0."""
        ...


def check_lineage(head: Head, message: WorkerMessage) -> None:
    """Raise `LineageRefused` if the worker's ledger is from another cluster or a later generation.

    An owner of an earlier generation is running on old data that was never declared restored. Its permits could
    contradict the later generation's decisions.
    """
    if message.cluster_id not in {"", head.cluster_id}:
        raise LineageRefused(
            f"this worker's ledger belongs to cluster {message.cluster_id}, and this is cluster {head.cluster_id}:"
            " configure its own cluster's admission URLs, or a separate data directory for this cluster"
        )
    if message.generation > head.generation:
        raise LineageRefused(
            f"this worker has seen generation {message.generation} of the cluster, but this owner is at"
            f" generation {head.generation} and is running on outdated data; stop its voters, and restore the newest backup"
            f" with --generation {message.generation + 1}"
        )


def sign_mark(key: bytes, history: EpochHistory, token: int) -> HistoryMark:
    """Return the signed statement that the fencing token reached `token` by the end of this epoch."""
    position = (history.inherited.generation, history.epoch, history.acquired_ms, token)
    return HistoryMark(*position, _signature(key, history.inherited.cluster_id, position))


def is_authentic(keys: Iterable[bytes], history: EpochHistory, mark: HistoryMark) -> bool:
    """Return whether an owner of this cluster and generation signed the mark with one of `keys`."""
    position = (mark.generation, mark.epoch, mark.acquired_ms, mark.token)
    return mark.generation == history.inherited.generation and any(
        hmac.compare_digest(_signature(key, history.inherited.cluster_id, position).encode(), mark.signature.encode())
        for key in keys
    )


def _signature(key: bytes, cluster_id: str, position: tuple[int, ...]) -> str:
    text = " ".join(("fencepost history mark", cluster_id, *map(str, position)))
    return hmac.digest(key, text.encode(), "sha256")[:_SIGNATURE_BYTES].hex()


def find_rollback(
    history: EpochHistory, seen: Witnessed, verify: Callable[[HistoryMark], bool]
) -> RollbackEvidence | None:
    """Return the strongest evidence that a worker of this generation saw history which this epoch lacks, or None.

    Workers see only committed values. The result is therefore a proof if `history` is current, which requires a
    barrier after the poll arrived: a deposed owner lacks history too.
    """
    if seen.mark is not None and (kind := _mark_evidence(history, seen.mark)) is not None and verify(seen.mark):
        return RollbackEvidence(kind, is_signed=True)
    if seen.token > history.token:
        return RollbackEvidence("token")
    if seen.epoch > history.epoch:
        return RollbackEvidence("epoch")
    if seen.proof is not None:
        return RollbackEvidence(seen.proof.kind if seen.proof.kind in {"claim", "token"} else "reported")
    return None


def _mark_evidence(history: EpochHistory, mark: HistoryMark) -> str | None:
    """Return how a mark contradicts the epoch, or None.

    Another owner's token is compared with the one that this epoch inherited, so later permits do not hide the loss.
    """
    if mark.epoch > history.epoch:
        return "epoch"
    is_own = (mark.epoch, mark.acquired_ms) == (history.epoch, history.acquired_ms)
    return "token" if mark.token > (history.token if is_own else history.inherited_token) else None
